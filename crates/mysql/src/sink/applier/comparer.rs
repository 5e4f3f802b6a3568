//! Compares the steps of a resynchronization with the target's rows (docs/algorithms/resync.md).
//!
//! `applier` passes in each step when everything before it is committed. Rows are read on a connection of their own, one at a
//! time, and a read yields to other users of the table.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use mysql_async::prelude::Queryable;
use peer_replication::apply::mark_deleted;
use peer_replication::contract::SurplusRows;
use peer_replication::planner::ProtectedRows;
use peer_replication::resync::{ListingMatch, RowHasher, SummaryMatch};
use peer_replication::stream::{ComparedChunk, CopyRow, ResyncAnswer, ResyncStep, RowHash, StepContent};
use peer_schema::quote;
use peer_schema::row::key::key_of;
use peer_schema::row::{Change, Key, Row};
use tokio::time::sleep;

use crate::connector::Database;
use crate::error::Error;
use crate::sink::conflicts::local_writes::ChangeKind;
use crate::sink::conflicts::stale_tables::StaleTable;
use crate::sink::rows::statement::{DISJUNCTS_MAX, TableSql};
use crate::sink::start_over::WriteHalt;
use crate::sink::tables::ddl_session::STATEMENT_TIMEOUT;
use crate::sink::target::Target;
use crate::source::chunks::chunk_reader::{ChunkReader, force_index};
use crate::source::chunks::key_range;
use crate::source::session::check_server;
use crate::{schema::canonical, unix_us};

/// Rows per query when a range is read. It exceeds the rows of a chunk, so that one query normally suffices.
const PAGE_ROWS: usize = 60_000;

/// Maximum bytes of the target's rows that are kept in memory for one transaction.
const ROWS_BYTES_MAX: u64 = 4 << 20;

/// Pause before a read is repeated that has yielded to other sessions.
const YIELD_DELAY: Duration = Duration::from_millis(200);

/// Lives as long as one stream.
#[derive(Debug)]
pub(crate) struct Comparer {
    endpoint: Database,
    /// `None` while no table is being resynchronized.
    reader: Option<ChunkReader>,
    /// The number of surplus rows that were left, for each chunk that has been listed but not written yet.
    left_rows: HashMap<u64, u64>,
}

/// The state of reading a range, which is rolled back if a query has to be repeated.
#[derive(Clone)]
struct Page<T> {
    state: T,
    /// The last row that was read. The next page begins after its key.
    last: Option<Row>,
    rows: usize,
    /// Whether the page ended early, because the visitor could take no more rows.
    ended_early: bool,
}

/// A listing, and the surplus rows found for it.
#[derive(Clone)]
struct Surplus<'a> {
    listing: ListingMatch<'a>,
    rows: Vec<Row>,
    bytes: u64,
    left: u64,
}

impl Comparer {
    pub(crate) fn new(endpoint: Database) -> Self {
        Self {
            endpoint,
            reader: None,
            left_rows: HashMap::new(),
        }
    }

    /// Carries out a step, and returns the answer if it has one. Nothing may be in flight.
    pub(crate) async fn apply(&mut self, step: &ResyncStep, target: &mut Target) -> Result<Option<ResyncAnswer>, WriteHalt> {
        let chunk = &step.chunk;
        let stale = target.resolver().stale_table(chunk.table, |stale| match step.content {
            StepContent::Summary(_) => stale.set_summarized(chunk.high.as_ref()),
            StepContent::Listing { .. } => Ok(()),
            StepContent::Rows { .. } => stale.set_written(chunk.high.as_ref()),
        });
        let stale = stale.await?;
        let marked = match &step.content {
            StepContent::Summary(sums) => {
                let marked = self.compare_summary(chunk, sums, &stale, target).await?;
                // A row that both sites have may be an orphan, which the cascade will remove only from the source.
                if !target.committer().committed().table(chunk.table)?.cascades.is_empty() {
                    target
                        .resolver()
                        .require_no_change_in_transit(chunk.table, ChangeKind::Unlogged, step.acknowledged.as_ref())
                        .await?;
                }
                marked
            }
            StepContent::Listing { differing, rows } => {
                let listing = ListingMatch::new(chunk.buckets, differing, rows);
                self.compare_listing(step, listing, &stale, target).await?
            }
            StepContent::Rows { rows, compared, is_last } => {
                let changes = self.changes_for(chunk, rows, &stale, target).await?;
                let left = self.left_rows.remove(&chunk.id).unwrap_or_default();
                let is_exhaustive = stale.is_ordered && stale.overflow.is_none();
                let advance = |row: &mut CopyRow| {
                    row.cursor = chunk.high.clone().or(row.cursor.take());
                    row.rows += compared;
                    row.is_done = *is_last && is_exhaustive;
                    row.resync.written += changes.iter().filter(|change| change.images().1.is_some()).count() as u64;
                    row.resync.left += left;
                };
                target.resolver().write_compared(step, &changes, advance).await?;
                if *is_last && !is_exhaustive {
                    self.finish_unread_rows(step, &stale, target).await?;
                }
                if *is_last && !target.committer().committed().get().copy.iter().any(CopyRow::is_resyncing) {
                    self.reader = None;
                }
                return Ok(None);
            }
        };
        Ok(Some(ResyncAnswer { chunk: chunk.id, marked }))
    }

    /// Ends a table whose ranges did not show every row. The source's rows have all been written, so any that still overflows is
    /// surplus. If the order differs, the other surplus rows can only be counted.
    async fn finish_unread_rows(&mut self, step: &ResyncStep, stale: &StaleTable, target: &mut Target) -> Result<(), WriteHalt> {
        let owned = format!("({})", stale.owned_rows);
        let name = &stale.table.name;
        let rows_where = |condition: &str| format!("{} WHERE {condition}", quote::base_table(name));
        let overflowing = format!("{owned} AND NOT ({})", stale.encodable_rows());
        let mut left = self.count(&rows_where(&overflowing), target).await?;
        let mut deleted = 0;
        if left > 0 && stale.on_surplus == SurplusRows::Unconfirmed {
            return Err(Error::refused(ProtectedRows::Unconfirmed.diagnostic(&stale.table.name)).into());
        }
        if left > 0 && stale.on_surplus == SurplusRows::Deleted && !target.committer().owner().has_loop_guard() {
            stale.require_replaceable_rows()?;
            target.resolver().require_ownership(step.chunk.table).await?;
            let next = target.committer().committed().next();
            target.committer().commit_deleting(name, &overflowing, next).await?;
            deleted = std::mem::take(&mut left);
        }
        let total = if stale.is_ordered {
            None
        } else {
            Some(self.count(&rows_where(&owned), target).await?)
        };
        let finish = |row: &mut CopyRow| {
            row.is_done = true;
            row.resync.deleted += deleted;
            row.resync.left += total.map_or(left, |total| total.saturating_sub(row.rows));
        };
        target.resolver().write_compared(step, &[], finish).await.map(drop)
    }

    /// Runs `SELECT COUNT(*) FROM rest`.
    async fn count(&mut self, rest: &str, target: &mut Target) -> Result<u64, Error> {
        let sql = format!("SELECT COUNT(*) FROM {rest}");
        let session = self.reader(target).await?.session();
        let counting = session.with_timeout(STATEMENT_TIMEOUT, "a count of rows", async |conn| conn.query_first(sql).await);
        Ok(target.committer().with_heartbeats(counting).await??.unwrap_or_default())
    }

    async fn compare_summary(
        &mut self,
        chunk: &ComparedChunk,
        sums: &[u64],
        stale: &StaleTable,
        target: &mut Target,
    ) -> Result<Bytes, Error> {
        let mut summary = SummaryMatch::new(sums);
        let mut low = Some(chunk.low.clone());
        let visit = |summary: &mut SummaryMatch, _: &Row, hash| {
            summary.add(hash);
            true
        };
        while let Some(from) = low {
            (summary, low) = self.read_page(chunk, from, stale, target, summary, visit).await?;
        }
        Ok(summary.answer())
    }

    /// Deletes the surplus rows that the job owns, and returns the answer.
    async fn compare_listing(
        &mut self,
        step: &ResyncStep,
        listing: ListingMatch<'_>,
        stale: &StaleTable,
        target: &mut Target,
    ) -> Result<Bytes, WriteHalt> {
        let chunk = &step.chunk;
        let may_delete = matches!(stale.on_surplus, SurplusRows::Deleted | SurplusRows::Marked);
        let visit = |found: &mut Surplus<'_>, row: &Row, hash| {
            if !found.listing.is_surplus(hash) {
                return true;
            }
            if may_delete {
                found.bytes += row.memory_bytes();
                found.rows.push(row.clone());
            } else {
                found.left += 1;
            }
            found.bytes < ROWS_BYTES_MAX
        };
        let mut found = Surplus {
            listing,
            rows: Vec::new(),
            bytes: 0,
            left: 0,
        };
        // A keyless table has no pages, and is read again from the start after each batch of deletes.
        let unread = stale.table.key.is_none().then(|| found.clone());
        let mut low = Some(chunk.low.clone());
        while let Some(from) = low {
            (found, low) = self.read_page(chunk, from, stale, target, found, visit).await?;
            let table = chunk.table;
            let mut deletes: Vec<Change> = found.rows.drain(..).map(|before| Change::Delete { table, before }).collect();
            let written = target.tables().get(table)?.sql.table();
            for delete in &mut deletes {
                mark_deleted(delete, written, unix_us()).map_err(|error| Error::bad_row(&stale.table.name, error))?;
            }
            found.bytes = 0;
            if unread.is_some() {
                let acknowledged = step.acknowledged.as_ref();
                target
                    .resolver()
                    .require_no_change_in_transit(table, ChangeKind::Any, acknowledged)
                    .await?;
            }
            if !deletes.is_empty() {
                stale.require_replaceable_rows()?;
                target.resolver().require_ownership(table).await?;
                let count = |row: &mut CopyRow| row.resync.deleted += deletes.len() as u64;
                target.resolver().write_compared(step, &deletes, count).await?;
            }
            if let (Some(unread), Some(_)) = (&unread, &low) {
                found = unread.clone();
            }
        }
        if found.left > 0 && stale.on_surplus == SurplusRows::Unconfirmed {
            return Err(Error::refused(ProtectedRows::Unconfirmed.diagnostic(&stale.table.name)).into());
        }
        if found.left > 0 {
            self.left_rows.insert(chunk.id, found.left);
        }
        Ok(found.listing.answer())
    }

    /// Passes the target's rows in the chunk's range after `low` to `visit`, until it returns false or the page is full. Returns the
    /// new state, and the lower bound of the next page if there is one.
    async fn read_page<T: Clone>(
        &mut self,
        chunk: &ComparedChunk,
        low: Option<Key>,
        stale: &StaleTable,
        target: &mut Target,
        state: T,
        visit: impl Fn(&mut T, &Row, RowHash) -> bool,
    ) -> Result<(T, Option<Option<Key>>), Error> {
        // If the range may select other rows than on the source, it counts as empty. All rows are then sent and looked up by key.
        if !stale.is_ordered {
            return Ok((state, None));
        }
        let table = &stale.table;
        let selected = format!("({}) AND {}", stale.owned_rows, stale.encodable_rows());
        let rest = match &table.key {
            None => format!("{} WHERE {selected}", quote::base_table(&table.name)),
            Some(key) => format!(
                "{} WHERE {} AND {selected} ORDER BY {} LIMIT {PAGE_ROWS}",
                force_index(table, key),
                key_range::condition(table, key, low.as_ref(), chunk.high.as_ref())?,
                key_range::columns(table, key).join(", ")
            ),
        };
        let hasher = RowHasher::new(table, chunk.salt);
        let page = Page {
            state,
            last: None,
            rows: 0,
            ended_early: false,
        };
        let page = self
            .read(stale, &rest, target, page, |page, row| {
                page.ended_early = !visit(
                    &mut page.state,
                    &row,
                    hasher.hash(&row).expect("the row was built from this layout"),
                );
                page.rows += 1;
                page.last = Some(row);
                !page.ended_early
            })
            .await?;
        let has_more = page.ended_early || table.key.is_some() && page.rows == PAGE_ROWS;
        let next = page.last.filter(|_| has_more).map(|row| key_of(table, hasher.layout(), &row));
        let next = next.transpose().map_err(|error| Error::bad_row(&table.name, error))?;
        Ok((page.state, next))
    }

    /// Returns the changes that give the target these rows.
    async fn changes_for(
        &mut self,
        chunk: &ComparedChunk,
        rows: &[Row],
        stale: &StaleTable,
        target: &mut Target,
    ) -> Result<Vec<Change>, Error> {
        let table = chunk.table;
        let insert = |after: &Row| Change::Insert {
            table,
            after: after.clone(),
        };
        let Some(key) = &stale.table.key else {
            return Ok(rows.iter().map(insert).collect());
        };
        let sql = TableSql::clone(&target.tables().get(table)?.sql);
        let hasher = RowHasher::new(&stale.table, chunk.salt);
        let bad_row = |error| Error::bad_row(&stale.table.name, error);
        let mut deletes = Vec::new();
        let mut writes = Vec::new();
        let mut bytes = 0;
        for rows in rows.chunks(DISJUNCTS_MAX) {
            let keys: Vec<String> = rows.iter().map(|row| sql.key_condition(row)).collect::<Result<_, _>>()?;
            let same_keys = format!("{} WHERE ({})", force_index(&stale.table, key), keys.join(" OR "));
            if let Some(protected) = &stale.protected_rows
                && self.count(&format!("{same_keys} AND {protected}"), target).await? > 0
            {
                return Err(Error::refused(ProtectedRows::Outside.diagnostic(&stale.table.name)));
            }
            let rest = format!("{same_keys} AND {}", stale.encodable_rows());
            // A row that is not read for lack of memory is overwritten when its insert fails.
            let (found, total) = self
                .read(stale, &rest, target, (Vec::new(), bytes), |(found, total), row| {
                    *total += row.memory_bytes();
                    found.push(row);
                    *total < 4 * ROWS_BYTES_MAX
                })
                .await?;
            bytes = total.min(3 * ROWS_BYTES_MAX);
            let identified = found.into_iter().map(|row| Ok((hasher.identity(&row)?, row)));
            let mut found: HashMap<u64, Row> = identified.collect::<Result<_, _>>().map_err(bad_row)?;
            for after in rows {
                let hash = hasher.hash(after).map_err(bad_row)?;
                match found.remove(&hash.identity) {
                    Some(before) if hasher.hash(&before).map_err(bad_row)? == hash => {}
                    // Rows may have exchanged their unique values, so remove them all before any is written. A generated value is
                    // computed again only if its row is inserted.
                    Some(before)
                        if sql.table().changes_unique_value(&before, after).map_err(bad_row)?
                            || hasher.has_same_input(&before, after).map_err(bad_row)? =>
                    {
                        if !stale.has_foreign_columns {
                            deletes.push(Change::Delete { table, before });
                        }
                        writes.push(insert(after));
                    }
                    Some(before) => writes.push(Change::Update {
                        table,
                        before,
                        after: after.clone(),
                    }),
                    None => writes.push(insert(after)),
                }
            }
        }
        deletes.extend(writes);
        Ok(deletes)
    }

    async fn reader(&mut self, target: &mut Target) -> Result<&mut ChunkReader, Error> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            none => none.insert(ChunkReader::open(&self.endpoint).await?),
        };
        check_server(
            reader.address(),
            reader.server_uuid(),
            target.committer().owner().server_uuid(),
        )?;
        Ok(reader)
    }

    /// Runs `SELECT … FROM rest`, and passes each row to `visit` until it returns false.
    async fn read<T: Clone>(
        &mut self,
        stale: &StaleTable,
        rest: &str,
        target: &mut Target,
        initial: T,
        visit: impl Fn(&mut T, Row) -> bool,
    ) -> Result<T, Error> {
        let reader = self.reader(target).await?;
        let table = &stale.table;
        let sql = format!(
            "SELECT {} FROM {rest}",
            canonical::select_stored(table, reader.session().flavor())
        );
        loop {
            let mut state = initial.clone();
            let reading = reader.scan(table, sql.clone(), |row, _| visit(&mut state, row));
            if target.committer().with_heartbeats(reading).await?? {
                return Ok(state);
            }
            sleep(YIELD_DELAY).await;
        }
    }
}
