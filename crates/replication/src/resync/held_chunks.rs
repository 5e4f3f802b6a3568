//! The source task's side of a resynchronization: holds chunks while the sink compares their digests, and keeps them current.
//!
//! `peer_mysql::stages::interleave_stage` passes in the chunks and the changes of the stream, both as the target receives them, and the
//! sink's answers. It calls `hold` and `answer` only between transactions, and emits the resulting steps at once.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use bytes::Bytes;
use itertools::Itertools;
use peer_schema::row::cascade::CascadeGraph;
use peer_schema::row::image::{PartialRow, bitmap};
use peer_schema::row::{Change, Key, Row, RowError, is_set};
use peer_schema::table::{SchemaId, SourceTable};

use crate::copy::chunk_size::TARGET_BYTES;
use crate::resync::keyless_pass::KeylessPass;
use crate::resync::row_hasher::{RowHasher, bucket_of};
use crate::stream::item::Chunk;
use crate::stream::progress::CopyRow;
use crate::stream::resync_step::{ComparedChunk, ResyncAnswer, RowHash, StepContent};

/// Rows per bucket. A summary then takes a seventh of a byte per row, and a differing row causes a listing of 1 kB.
const BUCKET_ROWS: usize = 64;

/// No further chunk is read while this many bytes are held. At 100 MB/s, this covers three round trips of 80 ms.
const HELD_BYTES_MAX: u64 = 24 << 20;

/// No further chunk is read while this many are held, because each change is looked up in every chunk of its table.
pub(crate) const HELD_CHUNKS_MAX: usize = 32;

/// Bytes by which changes may enlarge a held chunk. Beyond that, its rows are dropped, and it is read again if it differs.
const GROWTH_BYTES_MAX: u64 = 1 << 20;

/// After this many consecutive rewinds, the next chunk is sent whole, so that frequent changes cannot starve a table.
const REWINDS_MAX: u32 = 2;

/// Memory for one element of `HeldChunk::inserted`.
const IDENTITY_BYTES: u64 = 16;

/// What the source task must do next.
#[derive(Debug, PartialEq, Eq)]
pub enum ResyncAction {
    Send(ComparedChunk, StepContent),
    /// The oldest held chunk of this table has been sent completely.
    Complete(SchemaId),
    /// All held chunks of the table were dropped. It must be read again after this key, or from its first row.
    Rewind(SchemaId, Option<Key>),
    /// The table has no key, and more identical rows than can be compared.
    Refuse(SchemaId),
}

/// What is known about a row on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnTarget {
    Present,
    Unknown,
    Wanted,
}

#[derive(Debug)]
struct HeldRow {
    row: Row,
    state: OnTarget,
    /// Its place in the chunk as it was read, which is in key order.
    position: u32,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Summarized,
    /// Holds the identities in the order of the listing.
    Listed(Vec<u64>),
    /// The wanted rows are known, and are sent when all earlier chunks have been sent.
    Compared,
}

#[derive(Debug)]
struct HeldChunk {
    chunk: ComparedChunk,
    phase: Phase,
    compared: u64,
    /// The current rows for each identity: at most one if the table has a key. The entry of a deleted row stays, because the sink
    /// may combine the delete with a later insert and write neither.
    rows: HashMap<u64, Vec<HeldRow>>,
    /// The identities of other rows that were inserted after the summary, and may be in the range.
    inserted: HashSet<u64>,
    bytes: u64,
    bytes_max: u64,
    /// Whether `rows` may differ from the source, after a change whose result is unknown.
    is_outdated: bool,
}

impl HeldChunk {
    fn mark_outdated(&mut self) {
        self.is_outdated = true;
        self.drop_rows();
    }

    fn drop_rows(&mut self) {
        self.rows = HashMap::new();
        self.inserted = HashSet::new();
        self.bytes = 0;
    }

    fn remove(&mut self, identity: u64) {
        self.inserted.remove(&identity);
        self.take(identity);
    }

    /// Removes a held row and returns it. Among identical rows, one that the target has goes first, because it deletes one too.
    fn take(&mut self, identity: u64) -> Option<HeldRow> {
        let rows = self.rows.get_mut(&identity)?;
        let at = rows
            .iter()
            .position(|held| held.state == OnTarget::Present)
            .or(rows.len().checked_sub(1))?;
        let held = rows.swap_remove(at);
        self.bytes = self.bytes.saturating_sub(held.row.memory_bytes());
        Some(held)
    }

    fn insert(&mut self, identity: u64, row: &Row, has_key: bool) {
        if has_key && !self.rows.contains_key(&identity) {
            if self.phase == Phase::Summarized && self.inserted.insert(identity) {
                self.bytes += IDENTITY_BYTES;
            }
            return;
        }
        let state = match self.phase {
            Phase::Summarized => OnTarget::Unknown,
            _ if has_key => OnTarget::Wanted,
            _ => OnTarget::Present,
        };
        let row = row.detached();
        self.put(
            identity,
            HeldRow {
                row,
                state,
                position: u32::MAX,
            },
        );
    }

    fn put(&mut self, identity: u64, held: HeldRow) {
        self.bytes += held.row.memory_bytes();
        let rows = self.rows.entry(identity).or_insert_with(|| Vec::with_capacity(1));
        rows.push(held);
    }

    fn listing(&mut self, differing: &[u8], hasher: &RowHasher) -> Result<Vec<RowHash>, RowError> {
        let buckets = self.chunk.buckets;
        let differs = |identity: &u64| is_set(differing, bucket_of(*identity, buckets));
        if hasher.has_key() {
            self.rows.retain(|identity, _| differs(identity));
        }
        self.bytes = self.rows.values().flatten().map(|held| held.row.memory_bytes()).sum();
        let rows = self.rows.iter().filter(|(identity, _)| differs(identity));
        let mut listed: Vec<RowHash> = rows
            .flat_map(|(_, rows)| rows)
            .map(|held| hasher.hash(&held.row))
            .collect::<Result<_, _>>()?;
        let inserted = self.inserted.drain().filter(differs);
        listed.extend(inserted.map(|identity| RowHash { identity, digest: 0 }));
        self.phase = Phase::Listed(listed.iter().map(|row| row.identity).collect());
        Ok(listed)
    }

    fn mark_wanted(&mut self, identities: &[u64], marked: &[u8]) {
        for (_, identity) in identities.iter().enumerate().filter(|(at, _)| is_set(marked, *at)) {
            let mut rows = self.rows.get_mut(identity).into_iter().flatten();
            if let Some(held) = rows.find(|held| held.state == OnTarget::Unknown) {
                held.state = OnTarget::Wanted;
            }
        }
    }

    /// `is_final` is false if the same range is compared again.
    fn into_steps(self, has_key: bool, is_final: bool) -> impl Iterator<Item = ResyncAction> {
        let wanted = self
            .rows
            .into_values()
            .flatten()
            .filter(|held| held.state == OnTarget::Wanted)
            .sorted_by_key(|held| held.position);
        let mut pieces = vec![Vec::new()];
        let mut bytes = 0;
        for held in wanted {
            if !has_key && bytes >= 4 * TARGET_BYTES {
                pieces.push(Vec::new());
                bytes = 0;
            }
            bytes += held.row.memory_bytes();
            pieces.last_mut().expect("never empty").push(held.row.detached());
        }
        let last = pieces.len() - 1;
        pieces.into_iter().enumerate().map(move |(at, rows)| {
            let content = StepContent::Rows {
                rows,
                compared: if at == last && is_final { self.compared } else { 0 },
                is_last: at == last && is_final && self.chunk.high.is_none(),
            };
            ResyncAction::Send(self.chunk.clone(), content)
        })
    }
}

#[derive(Debug)]
struct HeldTable {
    hasher: RowHasher,
    /// In key order.
    chunks: VecDeque<HeldChunk>,
    /// Unused if the table has a key.
    pass: KeylessPass,
    /// The rewinds since a chunk was last completed.
    rewinds: u32,
    is_unfinished: bool,
}

impl HeldTable {
    fn apply(&mut self, change: &mut Change) -> Result<(), RowError> {
        let has_key = self.hasher.has_key();
        let (before, after) = change.images();
        let old = before.map(|row| self.hasher.identity(row)).transpose()?;
        if let (
            Some(old),
            Change::Partial {
                table,
                before,
                after: Some(after),
            },
        ) = (old, change.plain())
        {
            let table = *table;
            if let Some((before, after)) = self.patch(old, &before.row, after)? {
                let whole = Change::Update { table, before, after };
                *change = match change {
                    Change::Cascade(_) => Change::Cascade(Box::new(whole)),
                    _ => whole,
                };
            }
            return Ok(());
        }
        let new = after.map(|row| Ok((self.hasher.identity(row)?, row))).transpose()?;
        for chunk in self.chunks.iter_mut().filter(|chunk| !chunk.is_outdated) {
            match (old, new) {
                (Some(old), Some((new, row))) if has_key && old == new => {
                    if let Some(held) = chunk.take(old) {
                        let row = row.detached();
                        chunk.put(old, HeldRow { row, ..held });
                    }
                }
                _ => {
                    old.into_iter().for_each(|old| chunk.remove(old));
                    new.into_iter().for_each(|(new, row)| chunk.insert(new, row, has_key));
                }
            }
        }
        Ok(())
    }

    /// Applies a partial update. If it moves a held row to another key, returns the full images, with which the update must be
    /// sent so that the row is not stale at its new key.
    fn patch(&mut self, old: u64, before: &Row, image: &PartialRow) -> Result<Option<(Row, Row)>, RowError> {
        let layout = self.hasher.layout();
        let is_known = self.hasher.has_key() && !image.has_json_changes(layout)?;
        let new = self.hasher.identity(&image.overlay(before, layout)?)?;
        let mut images = None;
        for chunk in &mut self.chunks {
            if !is_known && (new != old || chunk.rows.contains_key(&old)) {
                chunk.mark_outdated();
            } else if let Some(held) = chunk.take(old) {
                let after = image.overlay(&held.row, layout)?;
                if new == old {
                    chunk.put(old, HeldRow { row: after, ..held });
                } else {
                    images = Some((held.row.detached(), after));
                }
            }
        }
        if new != old {
            // If the row may have come from an outdated chunk, it may now be stale at any key.
            for chunk in self.chunks.iter_mut().filter(|chunk| chunk.is_outdated && images.is_none()) {
                chunk.chunk.low = None;
            }
            for chunk in self.chunks.iter_mut().filter(|chunk| !chunk.is_outdated) {
                chunk.remove(old);
                match &images {
                    Some((_, after)) => chunk.insert(new, after, true),
                    None => chunk.mark_outdated(),
                }
            }
        }
        Ok(images)
    }

    /// Takes the chunks that are due from the front.
    fn take_due(&mut self, id: SchemaId) -> Vec<ResyncAction> {
        let mut actions = Vec::new();
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.phase == Phase::Compared) {
            if chunk.is_outdated {
                self.chunks.clear();
                self.pass = KeylessPass::default();
                self.rewinds += 1;
                actions.push(ResyncAction::Rewind(id, chunk.chunk.low));
            } else {
                self.rewinds = 0;
                let is_final = self.pass.finish();
                self.is_unfinished = chunk.chunk.high.is_some() || !is_final;
                actions.extend(chunk.into_steps(self.hasher.has_key(), is_final));
                actions.push(if is_final {
                    ResyncAction::Complete(id)
                } else {
                    ResyncAction::Rewind(id, None)
                });
            }
        }
        actions
    }
}

fn bucket_sums(rows: &[(RowHash, Row)]) -> Vec<u64> {
    let buckets = rows.len().div_ceil(BUCKET_ROWS).max(1);
    let mut sums = vec![0_u64; buckets];
    for (hash, _) in rows {
        let sum = &mut sums[bucket_of(hash.identity, buckets as u32)];
        *sum = sum.wrapping_add(hash.digest);
    }
    sums
}

/// The held chunks of all tables of one stream.
#[derive(Debug, Default)]
pub struct HeldChunks {
    tables: BTreeMap<SchemaId, HeldTable>,
    cascades: CascadeGraph,
    salt: u64,
    next_id: u64,
}

impl HeldChunks {
    /// `copy` says which tables are resynchronized. `salt` must be random, because it also distinguishes the answers for this stream
    /// from late answers for an earlier one.
    pub fn new(schemas: &[SourceTable], copy: &[CopyRow], salt: u64) -> Self {
        // A cascade can restart a finished table as long as any table is unfinished.
        if copy.iter().all(|row| row.is_done) || !copy.iter().any(CopyRow::is_compared) {
            return Self::default();
        }
        let compared = copy.iter().filter(|row| row.is_compared());
        let rows: HashMap<_, _> = compared.map(|row| (&row.table, row)).collect();
        let held = |(id, table): (SchemaId, &SourceTable)| {
            let table = HeldTable {
                is_unfinished: !rows.get(&table.name)?.is_done,
                hasher: RowHasher::new(&table.on_target(), salt),
                chunks: VecDeque::new(),
                pass: KeylessPass::default(),
                rewinds: 0,
            };
            Some((id, table))
        };
        Self {
            tables: (0..).map(SchemaId).zip(schemas).filter_map(held).collect(),
            cascades: CascadeGraph::new(schemas),
            salt,
            next_id: salt,
        }
    }

    /// Whether the chunks of this table are compared instead of sent.
    pub fn is_compared(&self, table: SchemaId) -> bool {
        self.tables.contains_key(&table)
    }

    /// Whether a table has yet to be compared completely.
    pub fn is_active(&self) -> bool {
        self.tables.values().any(|table| table.is_unfinished)
    }

    /// Whether no further chunk should be read for now.
    pub fn is_full(&self) -> bool {
        let chunks = || self.tables.values().flat_map(|table| &table.chunks);
        chunks().count() >= HELD_CHUNKS_MAX || chunks().map(|chunk| chunk.bytes).sum::<u64>() >= HELD_BYTES_MAX
    }

    /// Takes a chunk of a table that `is_compared`. Normally returns its summary, and nothing if more pieces of a keyless
    /// table follow.
    ///
    /// # Errors
    /// A row does not match its table's layout.
    pub fn hold(&mut self, chunk: Chunk) -> Result<Vec<ResyncAction>, RowError> {
        let Some(table) = self.tables.get_mut(&chunk.table) else {
            return Ok(Vec::new());
        };
        let hashed = chunk.rows.into_iter().map(|row| Ok((table.hasher.hash(&row)?, row)));
        let mut rows: Vec<(RowHash, Row)> = hashed.collect::<Result<_, RowError>>()?;
        let mut of_all_rows = None;
        if !table.hasher.has_key() {
            table.pass.add(rows);
            if table.pass.is_overfull() {
                return Ok(vec![ResyncAction::Refuse(chunk.table)]);
            }
            if !chunk.is_last {
                return Ok(Vec::new());
            }
            (rows, of_all_rows) = table.pass.take();
        }
        let (compared, sums) = of_all_rows.unwrap_or_else(|| (rows.len() as u64, bucket_sums(&rows)));
        self.next_id = self.next_id.wrapping_add(1);
        let mut held = HeldChunk {
            chunk: ComparedChunk {
                table: chunk.table,
                id: self.next_id,
                salt: self.salt,
                low: chunk.low,
                high: chunk.high,
                buckets: sums.len() as u32,
            },
            phase: Phase::Summarized,
            compared,
            rows: HashMap::with_capacity(rows.len()),
            inserted: HashSet::new(),
            bytes: 0,
            bytes_max: 0,
            is_outdated: false,
        };
        for (position, (hash, row)) in (0..).zip(rows) {
            let state = OnTarget::Unknown;
            held.put(hash.identity, HeldRow { row, state, position });
        }
        held.bytes_max = held.bytes + held.bytes / 2 + GROWTH_BYTES_MAX;
        let content = if table.rewinds >= REWINDS_MAX && table.hasher.has_key() && table.chunks.is_empty() {
            let differing = bitmap(sums.len(), |_| true).to_vec();
            let rows = held.listing(&differing, &table.hasher)?;
            held.rows.values_mut().flatten().for_each(|row| row.state = OnTarget::Wanted);
            held.phase = Phase::Compared;
            StepContent::Listing { differing, rows }
        } else {
            StepContent::Summary(sums)
        };
        let mut actions = vec![ResyncAction::Send(held.chunk.clone(), content)];
        table.chunks.push_back(held);
        actions.extend(table.take_due(chunk.table));
        Ok(actions)
    }

    /// Applies changes of the stream to the held rows. May replace the partial images of a change with full ones.
    ///
    /// # Errors
    /// A row does not match its table's layout.
    pub fn apply(&mut self, changes: &mut [Change]) -> Result<(), RowError> {
        if self.tables.is_empty() {
            return Ok(());
        }
        for change in changes {
            if let Some(table) = self.tables.get_mut(&change.table()).filter(|table| !table.chunks.is_empty()) {
                table.apply(change)?;
                let oversized = table.chunks.iter_mut().filter(|chunk| chunk.bytes > chunk.bytes_max);
                oversized.for_each(HeldChunk::mark_outdated);
            }
            if let (Change::Partial { .. }, Some(table)) = (change.plain(), self.tables.get_mut(&change.table())) {
                table.pass.record_unknown_change();
            }
            if matches!(change, Change::Cascade(_)) {
                for child in self.cascades.children(change.table()) {
                    if let Some(table) = self.tables.get_mut(&child) {
                        table.chunks.iter_mut().for_each(HeldChunk::mark_outdated);
                        table.pass.record_unknown_change();
                    }
                }
            }
        }
        Ok(())
    }

    /// Drops the chunks of a table whose resynchronization begins again.
    pub fn reset(&mut self, id: SchemaId) {
        if let Some(table) = self.tables.get_mut(&id) {
            table.is_unfinished = true;
            table.chunks.clear();
            table.pass = KeylessPass::default();
        }
    }

    /// Takes an answer of the sink. An answer for a chunk that has been dropped is ignored.
    ///
    /// # Errors
    /// A row does not match its table's layout.
    pub fn answer(&mut self, answer: &ResyncAnswer) -> Result<Vec<ResyncAction>, RowError> {
        for (id, table) in &mut self.tables {
            let Some(held) = table.chunks.iter_mut().find(|held| held.chunk.id == answer.chunk) else {
                continue;
            };
            let marked = match held.phase {
                Phase::Summarized => table.pass.narrow(&answer.marked),
                _ => Bytes::clone(&answer.marked),
            };
            match std::mem::replace(&mut held.phase, Phase::Compared) {
                // Equal rows stay equal, even through changes whose result is unknown here.
                Phase::Summarized if marked.iter().all(|bits| *bits == 0) => {
                    held.is_outdated = false;
                    held.drop_rows();
                }
                Phase::Summarized if !held.is_outdated => {
                    let rows = held.listing(&marked, &table.hasher)?;
                    let listing = StepContent::Listing {
                        differing: marked.to_vec(),
                        rows,
                    };
                    return Ok(vec![ResyncAction::Send(held.chunk.clone(), listing)]);
                }
                Phase::Listed(identities) => held.mark_wanted(&identities, &marked),
                Phase::Summarized | Phase::Compared => {}
            }
            return Ok(table.take_due(*id));
        }
        Ok(Vec::new())
    }
}
