//! Merges the stream and the chunks of the copy into one order (docs/algorithms/copy.md).
//!
//! Driven by `merge_stage`, with the events of the reader and the rows that `chunk_tasks` read. `core::copy::copy_state` decides what happens to
//! a change. Here transactions are put together, the server is asked for the order of keys, and chunks open and close between two transactions.
//! Holds one part of a transaction, and the open chunks, whose bytes are bounded.

use std::collections::HashSet;
use std::sync::Arc;

use crate::core::copy::copy_state::CopyState;
use crate::core::copy::fold::RouteError;
use crate::core::copy::table_copy::DiscardReason;
use crate::core::job::spec::DatabaseSpec;
use crate::core::job::status::PreparedWait;
use crate::core::row::change::{Change, Key, memory_bytes};
use crate::core::row::layout::RowError;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::item::{Item, TxnPart};
use crate::core::stream::log_details::{LogDetails, RowPlace};
use crate::core::stream::origin::Origin;
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::stream::progress::{CopyRow, OldRows};
use crate::core::stream::reader_event::ReaderEvent;
use crate::core::table::schema::{SchemaId, TableSchema};
use crate::flow::error::FlowError;
use crate::mysql::error::Error;
use crate::mysql::error_fix::COPY_AGAIN;
use crate::mysql::source::chunks::chunk_reader::{KeyRange, ReadOutcome};
use crate::mysql::source::chunks::key_oracle::KeyOracle;
use crate::mysql::stages::chunk_errors;
use crate::mysql::stages::source_start::schema_id;

#[derive(Debug)]
struct OpenTxn {
    gtid: Gtid,
    last_committed: i64,
    sequence_number: i64,
    commit_us: u64,
    is_begun: bool,
    /// Changes of the next part. They wait, because it is not known yet whether that part is the last.
    pending: Vec<Change>,
    pending_bytes: u64,
    /// The prepared XA transaction that it commits or rolls back. `None` if there is none.
    prepared: Option<Gtid>,
    /// Where it was before it came to the source.
    origin: Origin,
    /// The job has a loop guard, and the target has had this transaction.
    is_returning: bool,
    acknowledged: Option<Arc<GtidSet>>,
    /// The details of the pending changes; `None` if the reader gives none.
    details: Option<LogDetails>,
    /// Where the next change stands, if there are details.
    next_place: RowPlace,
}

impl OpenTxn {
    /// Returns the places of the next `changes`; none if the reader gives no details.
    fn next_places(&mut self, changes: usize) -> Vec<RowPlace> {
        let count = if self.details.is_some() { changes } else { 0 };
        let next = || {
            let place = self.next_place.clone();
            self.next_place.row = place.row.saturating_add(1);
            place
        };
        std::iter::repeat_with(next).take(count).collect()
    }
}

/// Bytes of changes after which a transaction continues in a new part, so that a large one is never in memory as a whole. This is
/// a quarter of the size at which the sender splits.
const PART_BYTES: u64 = 1 << 20;

/// The state between two events. Methods that open or close chunks must be called between two transactions.
#[derive(Debug)]
pub struct Merger {
    copy: CopyState,
    /// Tables with [`OldRows::Published`].
    published: HashSet<SchemaId>,
    oracle: KeyOracle,
    /// All transactions that were merged.
    merged: Position,
    position: BinlogPosition,
    /// Where the stream probably is until the first event arrives.
    hint: BinlogPosition,
    txn: Option<OpenTxn>,
    /// Prepared XA transactions, in the order of the stream. They count as merged, but not as applied before their XA COMMIT.
    waiting: Vec<Waiting>,
    /// `server_uuid` of the target; `None` if the job has no loop guard.
    guarded_target: Option<String>,
    /// Other servers by which origins name the target's site.
    former_targets: Vec<String>,
    /// `TxnPart::acknowledged` of the next transaction.
    acknowledged: Option<Arc<GtidSet>>,
}

/// A prepared XA transaction that has not ended.
#[derive(Debug)]
struct Waiting {
    gtid: Gtid,
    xid: String,
    prepared_us: u64,
}

impl Merger {
    /// A merger for a stream that begins behind `from`; `copy` is what the target has of the tables to be copied.
    pub fn new(source: &DatabaseSpec, tables: &[TableSchema], copy: &[CopyRow], from: Position) -> Self {
        let published = copy.iter().filter(|row| row.old_rows == OldRows::Published);
        let id_of = |row: &CopyRow| tables.iter().position(|table| table.name == row.table).map(schema_id);
        Self {
            copy: CopyState::new(tables, copy),
            published: published.filter_map(id_of).collect(),
            oracle: KeyOracle::new(source.clone()),
            merged: from,
            position: BinlogPosition::default(),
            hint: BinlogPosition::default(),
            txn: None,
            waiting: Vec::new(),
            guarded_target: None,
            former_targets: Vec::new(),
            acknowledged: None,
        }
    }

    /// Adds a loop guard: changes of transactions that have already been on this server are left out, or two jobs in opposite
    /// directions would pass them back and forth for ever (docs/algorithms/two-way.md). They are still folded into open chunks.
    #[must_use]
    pub fn guarding(mut self, server_uuid: Option<String>) -> Self {
        self.guarded_target = server_uuid;
        self
    }

    /// Lets the loop guard treat these servers as the target, because they belong to its site.
    #[must_use]
    pub(crate) fn with_former_targets(self, former_targets: Vec<String>) -> Self {
        Self { former_targets, ..self }
    }

    /// Completes an origin for the loop guard: adds the server of the GTID, and the target if the change has been in its site.
    fn guarded(&self, origin: Origin, gtid: &Gtid) -> Origin {
        let Some(target) = &self.guarded_target else { return origin };
        let origin = origin.with_gtid_server(gtid);
        match self.former_targets.iter().any(|server| origin.contains(server)) {
            true => origin.through(target),
            false => origin,
        }
    }

    /// Sets the transactions that the job's `reverse_job` had applied at the point where the stream begins.
    #[must_use]
    pub fn acknowledging(mut self, acknowledged: Option<GtidSet>) -> Self {
        self.acknowledged = acknowledged.map(Arc::new);
        self
    }

    #[must_use]
    pub(crate) fn starting_near(self, hint: BinlogPosition) -> Self {
        Self { hint, ..self }
    }

    /// Returns `position`, or before the first event a hint that may be empty or refer to another server.
    pub(crate) fn probable_position(&self) -> &BinlogPosition {
        if self.position.file.is_empty() {
            &self.hint
        } else {
            &self.position
        }
    }

    pub fn copy(&self) -> &CopyState {
        &self.copy
    }

    /// `W` of docs/algorithms/copy.md: all transactions that were merged, whether they were emitted, folded into a chunk or dropped.
    pub fn merged(&self) -> &Position {
        &self.merged
    }

    /// Prepared transactions that were merged and wait for their XA COMMIT.
    pub fn waiting(&self) -> GtidSet {
        let mut set = GtidSet::default();
        for waiting in &self.waiting {
            set.add(&waiting.gtid);
        }
        set
    }

    /// A prepared transaction waits for its XA COMMIT.
    pub const fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The prepared transactions as an operator sees them. `None` if none waits.
    pub fn waiting_view(&self) -> Option<PreparedWait> {
        self.waiting.first().map(|oldest| PreparedWait {
            transactions: self.waiting.len() as u64,
            xid: oldest.xid.clone(),
            gtid: oldest.gtid.to_string(),
            prepared_us: oldest.prepared_us,
        })
    }

    pub fn position(&self) -> &BinlogPosition {
        &self.position
    }

    /// No transaction is open: chunks may open and close.
    pub fn is_between(&self) -> bool {
        self.txn.is_none()
    }

    /// Takes one event of the stream and appends what is to be emitted because of it.
    ///
    /// # Errors
    /// The server could not be asked for an order, a row does not fit its table, or the events do not make transactions.
    pub async fn take(&mut self, event: ReaderEvent, out: &mut Vec<Item>) -> Result<(), FlowError> {
        match event {
            ReaderEvent::Begin {
                gtid,
                last_committed,
                sequence_number,
                commit_us,
            } => {
                if self.txn.is_some() {
                    return Err(out_of_order("the begin of a transaction inside another"));
                }
                self.txn = Some(OpenTxn {
                    gtid,
                    last_committed,
                    sequence_number,
                    commit_us,
                    is_begun: false,
                    pending: Vec::new(),
                    pending_bytes: 0,
                    prepared: None,
                    origin: Origin::default(),
                    is_returning: false,
                    acknowledged: self.acknowledged.clone(),
                    details: None,
                    next_place: RowPlace::default(),
                });
                self.set_origin(Origin::default())
            }
            ReaderEvent::Origin(origin) => self.set_origin(origin),
            ReaderEvent::Acknowledged(acknowledged) => {
                self.acknowledged = Some(Arc::new(acknowledged));
                self.txn
                    .iter_mut()
                    .for_each(|txn| txn.acknowledged.clone_from(&self.acknowledged));
                Ok(())
            }
            ReaderEvent::RowsAt(author, place) => {
                let txn = open_txn(&mut self.txn)?;
                txn.details.get_or_insert_default().author = author;
                txn.next_place = place;
                Ok(())
            }
            ReaderEvent::Xid(xid) => {
                open_txn(&mut self.txn)?
                    .details
                    .iter_mut()
                    .for_each(|details| details.xid = Some(xid));
                Ok(())
            }
            ReaderEvent::Changes { changes, bytes } => self.take_changes(changes, bytes, out).await,
            ReaderEvent::Held { .. } | ReaderEvent::Release { .. } => {
                Err(out_of_order("rows of an XA transaction before its end"))
            }
            ReaderEvent::Commit { position } => self.commit(position, None, out),
            ReaderEvent::Resolved { position, prepared } => self.commit(position, Some(prepared), out),
            ReaderEvent::Prepared { position, xid } => {
                let txn = self
                    .txn
                    .take()
                    .ok_or_else(|| out_of_order("the preparation of what did not begin"))?;
                self.position = position;
                self.merged.add(&txn.gtid);
                self.waiting.push(Waiting {
                    gtid: txn.gtid,
                    xid,
                    prepared_us: txn.commit_us,
                });
                Ok(())
            }
            ReaderEvent::Ddl(mut ddl) => {
                let is_alone = |txn: &OpenTxn| !txn.is_begun && txn.pending.is_empty();
                if !self.txn.take().is_some_and(|txn| is_alone(&txn)) {
                    return Err(out_of_order("a schema change that is not alone in its transaction"));
                }
                ddl.origin = self.guarded(std::mem::take(&mut ddl.origin), &ddl.gtid);
                self.position.clone_from(&ddl.position);
                out.push(Item::Ddl(ddl));
                Ok(())
            }
            ReaderEvent::Position { position } => {
                self.position = position;
                Ok(())
            }
        }
    }

    fn set_origin(&mut self, origin: Origin) -> Result<(), FlowError> {
        let txn = self
            .txn
            .as_ref()
            .ok_or_else(|| out_of_order("the origin of no transaction"))?;
        let origin = self.guarded(origin, &txn.gtid);
        let txn = open_txn(&mut self.txn)?;
        txn.is_returning = self.guarded_target.as_ref().is_some_and(|target| origin.contains(target));
        txn.origin = origin;
        Ok(())
    }

    fn commit(&mut self, position: BinlogPosition, prepared: Option<Gtid>, out: &mut Vec<Item>) -> Result<(), FlowError> {
        let mut txn = self
            .txn
            .take()
            .ok_or_else(|| out_of_order("the end of a transaction that did not begin"))?;
        if txn.is_returning {
            if txn.is_begun {
                return Err(unmarked_large_transaction(&txn.gtid).into());
            }
            txn.pending.clear();
        }
        self.copy.commit(&position);
        self.position = position;
        self.waiting.retain(|waiting| Some(&waiting.gtid) != prepared.as_ref());
        txn.prepared = prepared;
        out.push(part(&mut txn, &self.position, true));
        self.merged.add(&txn.gtid);
        Ok(())
    }

    async fn take_changes(&mut self, mut changes: Vec<Change>, mut bytes: u64, out: &mut Vec<Item>) -> Result<(), FlowError> {
        let mut places = open_txn(&mut self.txn)?.next_places(changes.len());
        if !self.copy.is_done() {
            self.ask_key_order(&changes).await?;
            (changes, places) = if open_txn(&mut self.txn)?.details.is_none() {
                (self.route(changes)?, places)
            } else {
                self.route_each(changes, places)?
            };
            self.reset_restarted(&mut changes, out)?;
            bytes = memory_bytes(&changes);
        }
        let txn = open_txn(&mut self.txn)?;
        if txn.is_returning || changes.is_empty() {
            return Ok(());
        }
        if txn.pending_bytes >= PART_BYTES {
            out.push(part(txn, &self.position, false));
        }
        txn.pending_bytes += bytes + txn.next_place.query_bytes() as u64;
        txn.pending.extend(changes);
        if let Some(details) = &mut txn.details {
            details.places.extend(places);
        }
        Ok(())
    }

    /// Has the target empty the tables whose copy a cascade restarted, before the open transaction, which loses their changes.
    fn reset_restarted(&mut self, changes: &mut Vec<Change>, out: &mut Vec<Item>) -> Result<(), FlowError> {
        for table in self.copy.take_restarted() {
            if open_txn(&mut self.txn)?.is_begun {
                let table = self.copy.table(table).expect("its copy was restarted").schema().name.clone();
                return Err(self.not_cascaded(&RouteError::Cascade { table }).into());
            }
            open_txn(&mut self.txn)?.pending.retain(|change| change.table() != table);
            changes.retain(|change| change.table() != table);
            out.push(Item::Reset { table });
        }
        Ok(())
    }

    /// Asks the server how the keys of these changes compare with the borders of the copy, where only the server knows that.
    async fn ask_key_order(&mut self, changes: &[Change]) -> Result<(), Error> {
        let questions = self.copy.questions(changes, KeyOracle::is_needed).map_err(bad_row)?;
        if !questions.is_empty() {
            let copy = &self.copy;
            let schema_of = |table| copy.table(table).expect("questions are about tables of the copy").schema();
            self.oracle.ask(&questions, |question| schema_of(question.table)).await?;
        }
        Ok(())
    }

    /// Folds changes into the chunks they belong to. Returns those that travel as changes.
    fn route(&mut self, changes: Vec<Change>) -> Result<Vec<Change>, Error> {
        let routed = self.copy.route(changes, self.oracle.answers());
        routed.map_err(|error| match error {
            RouteError::Row(error) => bad_row(error),
            RouteError::Moved { .. } => self.not_whole(&error),
            RouteError::Cascade { .. } => self.not_cascaded(&error),
        })
    }

    /// Does the same one change at a time, so that each keeps its place.
    fn route_each(&mut self, changes: Vec<Change>, places: Vec<RowPlace>) -> Result<(Vec<Change>, Vec<RowPlace>), Error> {
        let mut kept = (Vec::new(), Vec::new());
        for (change, place) in changes.into_iter().zip(places) {
            let published = self.published.contains(&change.table()).then(|| change.clone());
            let routed = self.route(vec![change])?.pop();
            kept.extend(published.or(routed).map(|change| (change.detached(), place)));
        }
        Ok(kept)
    }

    fn not_whole(&self, error: &RouteError) -> Error {
        Error::NotReplicable {
            gtid: self.txn.as_ref().map_or_else(|| "none".into(), |txn| txn.gtid.to_string()),
            found: error.to_string().into(),
            expected: "binlog_row_image = FULL while a table is copied in which keys change".into(),
            fix: format!("set binlog_row_image = FULL on the source for all sessions until the copy has ended, and {COPY_AGAIN}"),
        }
    }

    fn not_cascaded(&self, error: &RouteError) -> Error {
        Error::NotReplicable {
            gtid: self.txn.as_ref().map_or_else(|| "none".into(), |txn| txn.gtid.to_string()),
            found: error.to_string().into(),
            expected: "a pause in such changes while tables whose foreign keys form a cycle are copied".into(),
            fix: "pause those writers and `peer restart` the job, or start from a backup by `start` with its GTID set".into(),
        }
    }

    /// Opens a chunk up to `high` and returns its range. Its `W0` is `merged()`.
    pub fn open(&mut self, id: SchemaId, high: Option<Key>) -> KeyRange {
        debug_assert!(self.is_between(), "chunks open between two transactions");
        let low = self.copy.table(id).and_then(|table| table.cursor().cloned());
        self.copy.open(id, high.clone());
        KeyRange { low, high }
    }

    /// Takes what came of reading the open chunk of a table; ignored if that was discarded meanwhile.
    pub fn put_read(&mut self, id: SchemaId, outcome: ReadOutcome) {
        match outcome {
            ReadOutcome::Rows(read) => self.copy.put_rows(id, read),
            ReadOutcome::TooLarge => self.copy.mark_unusable(id, DiscardReason::TooLarge),
            ReadOutcome::Discarded => self.copy.discard(id),
        }
    }

    /// Closes the chunks that are due: complete ones are appended to `out`, and invalid ones are discarded and read again later.
    ///
    /// # Errors
    /// A row does not fit its table, or another read of a table would be of no use either.
    pub fn end_chunks(&mut self, out: &mut Vec<Item>) -> Result<(), Error> {
        if self.is_between() {
            out.extend(self.copy.close(&self.position).map_err(bad_row)?);
        }
        for (id, reason) in self.copy.discard_unusable() {
            let table = self.copy.table(id).expect("a chunk of it was open");
            chunk_errors::check(table, reason)?;
        }
        Ok(())
    }
}

fn open_txn(txn: &mut Option<OpenTxn>) -> Result<&mut OpenTxn, FlowError> {
    txn.as_mut().ok_or_else(|| out_of_order("changes outside of a transaction"))
}

/// Returns the pending changes as a part. Any part but the last carries the position of the previous transaction, as a hint only.
fn part(txn: &mut OpenTxn, position: &BinlogPosition, is_last: bool) -> Item {
    let is_first = !std::mem::replace(&mut txn.is_begun, true);
    txn.pending_bytes = 0;
    Item::Txn(TxnPart {
        gtid: txn.gtid.clone(),
        is_first,
        is_last,
        last_committed: txn.last_committed,
        sequence_number: txn.sequence_number,
        commit_us: txn.commit_us,
        position: position.clone(),
        changes: std::mem::take(&mut txn.pending),
        prepared: txn.prepared.clone(),
        origin: txn.origin.clone(),
        acknowledged: txn.acknowledged.clone(),
        details: txn
            .details
            .as_mut()
            .map(|details| Box::new(details.take_front(details.places.len()))),
    })
}

/// Returns the error for a transaction that turns out to come from the target only after its first parts were sent there.
fn unmarked_large_transaction(gtid: &Gtid) -> Error {
    Error::NotReplicable {
        gtid: gtid.to_string(),
        found: "a large transaction that a job without a loop guard brought here from the target".into(),
        expected: "loop = \"guard\" in every job of a ring".into(),
        fix: "set it in that job, then `peer skip` this transaction: the target has it".into(),
    }
}

fn out_of_order(found: &str) -> FlowError {
    FlowError::out_of_order(found, "begin, changes, commit")
}

fn bad_row(error: RowError) -> Error {
    Error::bad_row("a table of the copy", error)
}
