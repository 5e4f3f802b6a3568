//! Merges the stream and the chunks of the copy into one order (docs/algorithms/copy.md).
//!
//! `interleave_stage` drives it with the reader's events and the rows that `chunk_tasks` read.
//! `peer_replication::copy::copy_state` decides what happens to each change. This module assembles transactions, asks the server
//! for the order of keys, and opens and closes chunks between transactions. It holds one part of a transaction, and the open
//! chunks, whose size is bounded.

use std::sync::Arc;

use peer_flow::error::FlowError;
use peer_replication::copy::{CopyState, CopyTable, DiscardReason, RouteError};
use peer_replication::diagnostic::{Action, Remedy};
use peer_replication::job::PreparedWait;
use peer_replication::stream::{
    BinlogPosition, CopyRow, Item, LogDetails, Origin, Position, ReaderEvent, RowLocation, TransactionId, TransactionSet, TxnPart,
};
use peer_schema::row::{Change, Key, RowError, memory_bytes};
use peer_schema::table::{SchemaId, SourceTable};

use crate::connector::Database;
use crate::error::Error;
use crate::error::error_fix::log_full_rows;
use crate::flavor::Flavor;
use crate::source::chunks::chunk_reader::{KeyRange, ReadOutcome};
use crate::source::chunks::key_oracle::KeyOracle;

#[derive(Debug)]
struct OpenTxn {
    gtid: TransactionId,
    commit_us: u64,
    is_begun: bool,
    /// Changes buffered for the next part, until it is known whether that part is the last.
    pending: Vec<Change>,
    pending_bytes: u64,
    /// The prepared XA transaction that this transaction commits or rolls back, if any.
    prepared: Option<TransactionId>,
    /// The servers that this transaction passed through before the source.
    origin: Origin,
    /// Whether the loop guard found that this transaction has already been on the target.
    is_looped_back: bool,
    acknowledged: Option<Arc<TransactionSet>>,
    /// The details of the pending changes; `None` if the reader gives none.
    details: Option<LogDetails>,
    /// The binlog location of the next change, if there are details.
    next_place: RowLocation,
}

impl OpenTxn {
    /// Returns the binlog locations of the next `changes` changes; empty if the reader provides no details.
    fn next_locations(&mut self, changes: usize) -> Vec<RowLocation> {
        let count = if self.details.is_some() { changes } else { 0 };
        let next = || {
            let place = self.next_place.clone();
            self.next_place.row = place.row.saturating_add(1);
            place
        };
        std::iter::repeat_with(next).take(count).collect()
    }
}

/// Size in bytes after which a transaction continues in a new part, so that a large transaction is never entirely in memory. This
/// is a quarter of the size at which the sender splits items.
const PART_BYTES: u64 = 1 << 20;

/// The state between two events. Methods that open or close chunks must be called between two transactions.
#[derive(Debug)]
pub struct Interleaver {
    copy: CopyState,
    /// Changes to resynchronized tables that are not sent, because they came from the target.
    looped_back: Option<TxnPart>,
    oracle: KeyOracle,
    /// All transactions that were merged.
    processed: Position,
    position: BinlogPosition,
    /// Estimated stream position, used until the first event arrives.
    hint: BinlogPosition,
    txn: Option<OpenTxn>,
    /// Prepared XA transactions, in the order of the stream. They count as merged, but not as applied before their XA COMMIT.
    waiting: Vec<PreparedXa>,
    /// `server_uuid` of the target; `None` if the job has no loop guard.
    guarded_target: Option<String>,
    /// Other servers of the target's site, which may appear in origins instead of the target.
    former_targets: Vec<String>,
    /// The value of `TxnPart::acknowledged` for the next transaction.
    acknowledged: Option<Arc<TransactionSet>>,
}

/// A prepared XA transaction that has not ended.
#[derive(Debug)]
struct PreparedXa {
    gtid: TransactionId,
    xid: String,
    prepared_us: u64,
}

impl Interleaver {
    /// Creates an interleaver for a stream that begins after `from`; `copy` is the target's copy progress for each table.
    pub fn new(source: &Database, tables: &[SourceTable], copy: &[CopyRow], from: Position) -> Self {
        Self {
            copy: CopyState::new(tables, copy),
            looped_back: None,
            oracle: KeyOracle::new(source.clone()),
            processed: from,
            position: BinlogPosition::default(),
            hint: BinlogPosition::default(),
            txn: None,
            waiting: Vec::new(),
            guarded_target: None,
            former_targets: Vec::new(),
            acknowledged: None,
        }
    }

    #[must_use]
    pub(crate) fn on_server(mut self, flavor: Flavor) -> Self {
        self.oracle.set_flavor(flavor);
        self
    }

    /// Enables the loop guard. Changes from transactions that have already passed through the server `server_uuid` are not sent.
    /// Otherwise two jobs in opposite directions would replicate them back and forth forever (docs/algorithms/two-way.md). Such
    /// changes are still folded into open chunks.
    #[must_use]
    pub(crate) fn with_loop_guard(mut self, server_uuid: Option<String>) -> Self {
        self.guarded_target = server_uuid;
        self
    }

    /// Lets the loop guard treat these servers as the target, because they belong to its site.
    #[must_use]
    pub(crate) fn with_former_targets(self, former_targets: Vec<String>) -> Self {
        Self { former_targets, ..self }
    }

    /// Completes an origin for the loop guard by adding the server named in the GTID. Also adds the target if the change has
    /// passed through another server of the target's site.
    fn guarded(&self, origin: Origin, gtid: &TransactionId) -> Origin {
        let Some(target) = &self.guarded_target else { return origin };
        let origin = origin.with_gtid_server(gtid);
        if self.former_targets.iter().any(|server| origin.contains(server)) {
            origin.through(target)
        } else {
            origin
        }
    }

    /// Sets the transactions that the job's `reverse_job` had applied at the point where the stream begins.
    #[must_use]
    pub(crate) fn with_acknowledged(mut self, acknowledged: Option<TransactionSet>) -> Self {
        self.acknowledged = acknowledged.map(Arc::new);
        self
    }

    #[must_use]
    pub(crate) fn with_position_hint(self, hint: BinlogPosition) -> Self {
        Self { hint, ..self }
    }

    /// Returns the stream's position. Before the first event, returns a hint instead, which may be empty or refer to another
    /// server.
    pub(crate) fn probable_position(&self) -> &BinlogPosition {
        if self.position.file.is_empty() {
            &self.hint
        } else {
            &self.position
        }
    }

    /// Returns the value of `TxnPart::acknowledged` at this point in the stream.
    pub(crate) fn acknowledged(&self) -> Option<&TransactionSet> {
        self.acknowledged.as_deref()
    }

    pub(crate) fn copy_table_mut(&mut self, id: SchemaId) -> Option<&mut CopyTable> {
        self.copy.table_mut(id)
    }

    pub fn copy(&self) -> &CopyState {
        &self.copy
    }

    /// Returns all transactions merged so far, whether they were emitted, folded into a chunk or dropped. This is `W` in
    /// docs/algorithms/copy.md.
    pub fn processed(&self) -> &Position {
        &self.processed
    }

    /// Prepared transactions that were merged and wait for their XA COMMIT.
    pub(crate) fn waiting(&self) -> TransactionSet {
        self.waiting.iter().map(|waiting| waiting.gtid.clone()).collect()
    }

    /// Whether any prepared transaction is waiting for its XA COMMIT.
    pub(crate) const fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns a summary of the prepared transactions for status output; `None` if no transaction is waiting for its commit.
    pub(crate) fn waiting_view(&self) -> Option<PreparedWait> {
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

    pub(crate) fn close_idle_session(&mut self) {
        self.oracle.close_idle();
    }

    /// Whether no transaction is open, so that chunks may open and close.
    pub fn is_at_boundary(&self) -> bool {
        self.txn.is_none()
    }

    /// Takes one event of the stream, and appends the resulting items.
    ///
    /// # Errors
    /// The server could not be asked for the order of keys, a row does not match its table, or the events do not form
    /// transactions.
    pub async fn push(&mut self, event: ReaderEvent, out: &mut Vec<Item>) -> Result<(), FlowError> {
        match event {
            ReaderEvent::Begin { gtid, commit_us } => {
                if self.txn.is_some() {
                    return Err(out_of_order("the beginning of a transaction inside another transaction"));
                }
                self.copy.begin(&gtid);
                self.txn = Some(OpenTxn {
                    gtid,
                    commit_us,
                    is_begun: false,
                    pending: Vec::new(),
                    pending_bytes: 0,
                    prepared: None,
                    origin: Origin::default(),
                    is_looped_back: false,
                    acknowledged: self.acknowledged.clone(),
                    details: None,
                    next_place: RowLocation::default(),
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
                if let Some(details) = &mut open_txn(&mut self.txn)?.details {
                    details.xid = Some(xid);
                }
                Ok(())
            }
            ReaderEvent::Changes { changes, bytes } => self.push_changes(changes, bytes, out).await,
            ReaderEvent::Held { .. } | ReaderEvent::Release { .. } => {
                Err(out_of_order("rows of an XA transaction before its end"))
            }
            ReaderEvent::Statement { .. } => Err(out_of_order("a statement that was only observed")),
            ReaderEvent::Commit { position } => self.commit(position, None, out),
            ReaderEvent::Resolved { position, prepared } => self.commit(position, Some(prepared), out),
            ReaderEvent::Prepared { position, xid } => {
                let mut txn = self
                    .txn
                    .take()
                    .ok_or_else(|| out_of_order("an XA PREPARE outside of a transaction"))?;
                txn.gtid.end_at(&position);
                self.position = position;
                self.processed.add(&txn.gtid);
                self.waiting.push(PreparedXa {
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
            .ok_or_else(|| out_of_order("an origin mark outside of a transaction"))?;
        let origin = self.guarded(origin, &txn.gtid);
        let txn = open_txn(&mut self.txn)?;
        txn.is_looped_back = self.guarded_target.as_ref().is_some_and(|target| origin.contains(target));
        txn.origin = origin;
        Ok(())
    }

    fn commit(
        &mut self,
        position: BinlogPosition,
        prepared: Option<TransactionId>,
        out: &mut Vec<Item>,
    ) -> Result<(), FlowError> {
        let mut txn = self
            .txn
            .take()
            .ok_or_else(|| out_of_order("the end of a transaction without its beginning"))?;
        if txn.is_looped_back {
            if txn.is_begun {
                return Err(unmarked_large_transaction(&txn.gtid).into());
            }
            self.divert(txn.gtid.clone(), std::mem::take(&mut txn.pending));
        }
        txn.gtid.end_at(&position);
        self.position = position;
        // Use the stored GTID of the prepared transaction, because it already includes the padding that keeps the position's
        // intervals contiguous.
        let ended = self
            .waiting
            .extract_if(.., |waiting| Some(&waiting.gtid) == prepared.as_ref())
            .next();
        txn.prepared = ended.map(|waiting| waiting.gtid).or(prepared);
        out.push(part(&mut txn, &self.position, true));
        self.processed.add(&txn.gtid);
        Ok(())
    }

    async fn push_changes(&mut self, mut changes: Vec<Change>, mut bytes: u64, out: &mut Vec<Item>) -> Result<(), FlowError> {
        let mut places = open_txn(&mut self.txn)?.next_locations(changes.len());
        if !self.copy.is_done() {
            self.query_key_order(&changes).await?;
            (changes, places) = if open_txn(&mut self.txn)?.details.is_none() {
                (self.route(changes)?, places)
            } else {
                self.route_each(changes, places)?
            };
            self.reset_restarted(&mut changes, out)?;
            bytes = memory_bytes(&changes);
        }
        let txn = open_txn(&mut self.txn)?;
        if txn.is_looped_back {
            let earlier = std::mem::take(&mut txn.pending);
            let gtid = txn.gtid.clone();
            self.divert(gtid, earlier.into_iter().chain(changes).collect());
            return Ok(());
        }
        if changes.is_empty() {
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

    /// Takes changes that must not be sent back to the target.
    fn divert(&mut self, gtid: TransactionId, changes: Vec<Change>) {
        if !self.copy.is_done() && !changes.is_empty() {
            self.looped_back = Some(TxnPart::whole(gtid, changes));
        }
    }

    /// Returns the changes of the last event that came from the target, while a copy is unfinished. A resynchronization must apply
    /// them to the rows that it holds.
    pub(crate) fn take_looped_back(&mut self) -> Option<TxnPart> {
        self.looped_back.take()
    }

    /// Emits a reset for each table whose copy was restarted. The resets are sent before the open transaction. That transaction's
    /// changes are dropped if the target empties the table. If parts of it were sent already, the sink discards them, and
    /// subscribes again after the reset.
    fn reset_restarted(&mut self, changes: &mut Vec<Change>, out: &mut Vec<Item>) -> Result<(), FlowError> {
        for table in self.copy.take_restarted() {
            if !self
                .copy
                .table(table)
                .is_some_and(|table| table.old_rows().receives_all_changes())
            {
                open_txn(&mut self.txn)?.pending.retain(|change| change.table() != table);
                changes.retain(|change| change.table() != table);
            }
            out.push(Item::Reset { table });
        }
        Ok(())
    }

    /// If these changes' keys cannot be compared locally, asks the server how they sort relative to the copy's chunk boundaries.
    async fn query_key_order(&mut self, changes: &[Change]) -> Result<(), Error> {
        let questions = self
            .copy
            .needed_comparisons(changes, |table| self.oracle.is_needed(table))
            .map_err(bad_row)?;
        if !questions.is_empty() {
            let copy = &self.copy;
            let schema_of = |table| copy.table(table).expect("questions are about tables of the copy").schema();
            Box::pin(self.oracle.compare(&questions, |question| schema_of(question.table))).await?;
        }
        Ok(())
    }

    /// Folds changes into the open chunks that they belong to. Returns the changes that must be sent to the sink
    /// individually.
    fn route(&mut self, changes: Vec<Change>) -> Result<Vec<Change>, Error> {
        let routed = self.copy.route(changes, self.oracle.answers());
        routed.map_err(|error| match error {
            RouteError::Row(error) => bad_row(error),
            RouteError::Moved { .. } => self.partial_image_error(&error),
            RouteError::Cascade { .. } => self.cascade_error(&error),
        })
    }

    /// Like `route`, but handles one change at a time, so that each change keeps its binlog location.
    fn route_each(&mut self, changes: Vec<Change>, places: Vec<RowLocation>) -> Result<(Vec<Change>, Vec<RowLocation>), Error> {
        let mut kept = (Vec::new(), Vec::new());
        for (change, place) in changes.into_iter().zip(places) {
            let routed = self.route(vec![change])?.pop();
            kept.extend(routed.map(|change| (change.detached(), place)));
        }
        Ok(kept)
    }

    fn partial_image_error(&self, error: &RouteError) -> Error {
        Error::not_replicable(
            self.txn.as_ref().map_or_else(|| "none".into(), |txn| txn.gtid.to_string()),
            error.to_string(),
            "binlog_row_image = FULL during the copy of a table whose key values change",
            log_full_rows(),
        )
    }

    fn cascade_error(&self, error: &RouteError) -> Error {
        Error::not_replicable(
            self.txn.as_ref().map_or_else(|| "none".into(), |txn| txn.gtid.to_string()),
            error.to_string(),
            "child tables that are copied after their parent",
            Remedy::Resync,
        )
    }

    /// Opens a chunk up to `high` and returns its range. `processed()` becomes the chunk's `W0` (docs/algorithms/copy.md).
    pub fn open(&mut self, id: SchemaId, high: Option<Key>) -> KeyRange {
        debug_assert!(self.is_at_boundary(), "chunks open between two transactions");
        let low = self.copy.table(id).and_then(|table| table.cursor().cloned());
        self.copy.open(id, high.clone());
        KeyRange { low, high }
    }

    /// Takes the result of reading a table's open chunk. It is ignored if the chunk was discarded meanwhile.
    pub fn accept_read_outcome(&mut self, id: SchemaId, outcome: ReadOutcome) {
        match outcome {
            ReadOutcome::Rows(read) => self.copy.put_rows(id, read),
            ReadOutcome::TooLarge => self.copy.mark_unusable(id, DiscardReason::TooLarge),
            ReadOutcome::Discarded => self.copy.mark_unusable(id, DiscardReason::Interrupted),
            ReadOutcome::View(view) => self.copy.table_mut(id).map_or((), |table| table.put_view(view)),
            ReadOutcome::Piece(piece) => self.copy.table_mut(id).map_or((), |table| table.put_piece(piece)),
        }
    }

    /// Closes the chunks that are due: complete ones are appended to `out`, and invalid ones are discarded and read again later.
    ///
    /// # Errors
    /// A row does not match its table.
    pub fn end_chunks(&mut self, out: &mut Vec<Item>) -> Result<(), Error> {
        self.copy.discard_unusable();
        if self.is_at_boundary() {
            out.extend(self.copy.close(&self.position).map_err(bad_row)?);
        }
        Ok(())
    }
}

fn open_txn(txn: &mut Option<OpenTxn>) -> Result<&mut OpenTxn, FlowError> {
    txn.as_mut().ok_or_else(|| out_of_order("changes outside of a transaction"))
}

/// Returns the pending changes as a transaction part. Every part except the last carries the previous transaction's position,
/// which is only a hint.
fn part(txn: &mut OpenTxn, position: &BinlogPosition, is_last: bool) -> Item {
    let is_first = !std::mem::replace(&mut txn.is_begun, true);
    txn.pending_bytes = 0;
    Item::Txn(TxnPart {
        gtid: txn.gtid.clone(),
        is_first,
        is_last,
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

/// Returns the error for a large transaction that originated on the target, when this is discovered only after its first parts
/// have been sent.
fn unmarked_large_transaction(gtid: &TransactionId) -> Error {
    Error::not_replicable(
        gtid.to_string(),
        "a large transaction that originated on the target and was replicated to the source by a job without a loop \
            guard",
        "loop = \"guard\" in every job of a ring",
        Action::manual("set the loop guard in the job that replicated this transaction to the source")
            .then(Remedy::Skip)
            .note("The target already has it."),
    )
}

fn out_of_order(found: &str) -> FlowError {
    FlowError::out_of_order(found, "begin, changes, commit")
}

pub(super) fn bad_row(error: RowError) -> Error {
    Error::bad_row("a table of the copy", error)
}
