//! The copy of one table: the copied range, the open chunk, and the stream's changes to that chunk.
//!
//! Driven by `copy::copy_state`, which knows all tables of a job. Pure: rows, positions and times are passed in as values,
//! and the caller passes a `BoundaryOrder` to order keys. At most one chunk is open, and the size of its rows and its fold is
//! tracked in bytes. Only this module decides when a chunk is complete, why it must be discarded, how large the next chunk is, and
//! whether it is read by a scan (docs/algorithms/copy.md#scan).

use std::time::Duration;

use peer_schema::row::auto_increment::{counter_column, counter_value, with_next_value};
use peer_schema::row::cascade::self_references;
use peer_schema::row::image::PartialRow;
use peer_schema::row::key::{compare, key_of};
use peer_schema::row::{Change, Key, Row, RowError, RowLayout};
use peer_schema::table::{SchemaId, SourceTable, TableSchema};

use crate::copy::chunk_size::ChunkSize;
use crate::copy::fold::{KeyFold, RouteError};
use crate::stream::binlog_position::{BinlogPosition, is_at_or_after};
use crate::stream::item::{Chunk, Item};
use crate::stream::position::Position;
use crate::stream::progress::ExistingRowsAction;
use crate::stream::transaction_set::{TransactionId, TransactionSet};

/// Maximum bytes of one chunk with its fold. A chunk is sent as one frame of at most 16 MiB.
const CHUNK_HELD_MAX: u64 = 12 << 20;
/// After this many restarts, a table is read by a single scan, which no change can restart.
const RESTARTS_BEFORE_SCAN: u32 = 2;
/// After this many consecutive retries, writers are locked out for the moment at which a scan begins.
const RETRIES_BEFORE_LOCK: u32 = 5;
/// The range of a scan is this many times that of a chunk, because a scan takes longer to begin and needs no more memory.
const CHUNKS_PER_SCAN: u64 = 8;

/// The state of a key in the copy of its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyState {
    /// The key's range is on the target, so changes are emitted unchanged.
    Copied,
    /// In the open chunk: changes are folded into it.
    Open,
    /// Not read yet. Changes are dropped, because a later chunk will include their result.
    Unread,
}

/// The rows that were read for the open chunk, and the binlog position that the stream must reach before the chunk can be
/// closed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadRows {
    /// The rows of the range, in key order.
    pub rows: Vec<Row>,
    /// Every change that the rows reflect precedes this binlog position.
    pub high_mark: BinlogPosition,
    /// How long the read took, which determines the size of the next chunk.
    pub took: Duration,
    /// The table's next `AUTO_INCREMENT` value, read after the high mark was taken. `None` if the table has no counter, or if
    /// more chunks follow.
    pub next_number: Option<u64>,
}

/// What the rows of a scan reflect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanView {
    /// The rows include at least these transactions.
    pub visible: TransactionSet,
    /// The rows include no transaction after this position.
    pub high_mark: BinlogPosition,
}

/// Consecutive rows of a scan, in key order. Only the last piece can be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanPiece {
    pub rows: Vec<Row>,
    pub is_last: bool,
    /// See `ReadRows::next_number`.
    pub next_number: Option<u64>,
}

/// Why an open chunk cannot become part of the copy and is read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardReason {
    TooLarge,
    /// A concurrent change has an unknown effect on the rows, as an unlogged cascade or a partial JSON update does.
    Stale,
    /// The read ended early, for example because another session needed the table.
    Interrupted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum CopiedRange {
    Nothing,
    UpTo(Key),
    All,
}

#[derive(Debug)]
enum ScanPhase {
    /// The stream waits until the view is known.
    Opening,
    /// The stream advances to the view's high mark.
    Opened {
        view: ScanView,
        /// Whether the rows are known to include the stream's current transaction.
        includes_transaction: bool,
    },
    /// The stream waits until the last piece is emitted.
    Sending { piece: Option<ScanPiece>, has_emitted: bool },
}

/// How the rows of the open chunk are brought to the stream's position.
#[derive(Debug)]
enum Fold {
    ByKey(KeyFold),
    /// The stream stops at a position at which the rows need no change.
    Scan(ScanPhase),
}

#[derive(Debug)]
struct OpenChunk {
    high: Option<Key>,
    fold: Fold,
    read: Option<ReadRows>,
    bytes: u64,
    /// The reason passed to `CopyTable::mark_unusable`, if any. Even without one, the chunk is discarded if it is too large or
    /// its fold is invalid.
    unusable: Option<DiscardReason>,
}

#[derive(Debug)]
pub struct CopyTable {
    id: SchemaId,
    schema: SourceTable,
    layout: RowLayout,
    /// Transactions whose changes to the table are omitted from the stream, because the copy already includes them.
    since: TransactionSet,
    copied: CopiedRange,
    open: Option<OpenChunk>,
    /// The size of the next chunk.
    size: ChunkSize,
    /// The number of consecutive chunks that were discarded because of concurrent changes to their rows.
    retries: u32,
    /// Whether any earlier chunk of this table was stale.
    was_stale: bool,
    /// Whether any earlier chunk of this table was discarded for being too large.
    was_too_large: bool,
    /// The columns of each self-referencing foreign key. `None` if a copied row may refer to a row with a greater key.
    backward_references: Option<Vec<Vec<usize>>>,
    /// Number of times that a foreign key cascade has restarted the copy.
    restarts: u32,
    old_rows: ExistingRowsAction,
    /// The number of closed chunks that are still being compared with the target.
    held_chunks: usize,
}

impl CopyTable {
    /// Returns a table that is copied up to `cursor`, which is `None` if nothing is copied. Every chunk must reflect the
    /// transactions in `since`.
    pub(crate) fn new(id: SchemaId, schema: SourceTable, cursor: Option<Key>, is_done: bool, since: TransactionSet) -> Self {
        let copied = match cursor {
            _ if is_done => CopiedRange::All,
            Some(key) => CopiedRange::UpTo(key),
            None => CopiedRange::Nothing,
        };
        let layout = RowLayout::new(&schema);
        Self {
            backward_references: self_references(&schema).filter(|_| copied == CopiedRange::Nothing),
            restarts: 0,
            old_rows: ExistingRowsAction::None,
            held_chunks: 0,
            id,
            schema,
            layout,
            since,
            copied,
            open: None,
            size: ChunkSize::default(),
            retries: 0,
            was_stale: false,
            was_too_large: false,
        }
    }

    #[must_use]
    pub(crate) fn with_old_rows(self, old_rows: ExistingRowsAction) -> Self {
        Self { old_rows, ..self }
    }

    pub fn old_rows(&self) -> ExistingRowsAction {
        self.old_rows
    }

    /// Records that the oldest chunk of a resynchronization has been sent completely.
    pub fn complete_chunk(&mut self) {
        self.held_chunks = self.held_chunks.saturating_sub(1);
    }

    /// Forgets the chunks after `cursor`, which a resynchronization could not use.
    pub fn rewind(&mut self, cursor: Option<Key>) {
        self.copied = cursor.map_or(CopiedRange::Nothing, CopiedRange::UpTo);
        self.held_chunks = 0;
        self.size = self.size.halved();
        self.discard();
    }

    /// Whether a range of the table has yet to be read.
    pub fn has_unread_rows(&self) -> bool {
        self.copied != CopiedRange::All
    }

    pub fn schema(&self) -> &SourceTable {
        &self.schema
    }

    /// Returns the transactions that must be visible on a server before a chunk is read from it. `processed` is the stream's
    /// current position. This is needed because the chunk may be read from a server that lags behind the server that supplied
    /// the table definition.
    pub fn required_position(&self, processed: &Position) -> Position {
        let mut visible = processed.clone();
        visible.union(&self.since);
        visible
    }

    /// The whole table is on the target.
    pub(crate) fn is_done(&self) -> bool {
        self.copied == CopiedRange::All && self.held_chunks == 0
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether any rows of the table are on the target.
    pub(crate) fn has_begun(&self) -> bool {
        self.copied != CopiedRange::Nothing
    }

    /// Whether the copied rows refer only to other copied rows of this table. This is true of a tree in which children have
    /// greater keys than their parents.
    pub(crate) fn has_all_parents(&self) -> bool {
        self.backward_references.is_some()
    }

    /// Resets the copy progress, so that the table is copied again.
    pub(crate) fn restart(&mut self) {
        self.restarts += 1;
        self.held_chunks = 0;
        (self.copied, self.backward_references) = (CopiedRange::Nothing, self_references(&self.schema));
        self.mark_unusable(DiscardReason::Interrupted);
    }

    /// Whether cascades have restarted the copy so often that the table is now read by a single scan.
    pub fn keeps_restarting(&self) -> bool {
        self.restarts >= RESTARTS_BEFORE_SCAN
    }

    /// Has the rest of the table read by a new scan, at about the same time as another table of its foreign key cycle.
    pub(crate) fn rescan_with_cycle(&mut self) {
        self.restarts = self.restarts.max(RESTARTS_BEFORE_SCAN);
        self.mark_unusable(DiscardReason::Interrupted);
    }

    /// Whether the next chunk has no upper key, however many rows remain.
    pub fn is_read_whole(&self) -> bool {
        self.schema.key.is_none() || self.keeps_restarting()
    }

    /// Whether the next chunk is read by a scan.
    pub fn needs_scan(&self) -> bool {
        self.is_read_whole() || self.was_stale
    }

    fn scan_phase(&self) -> Option<&ScanPhase> {
        match &self.open.as_ref()?.fold {
            Fold::Scan(phase) => Some(phase),
            Fold::ByKey(_) => None,
        }
    }

    pub fn needs_view(&self) -> bool {
        matches!(self.scan_phase(), Some(ScanPhase::Opening))
    }

    pub fn needs_piece(&self) -> bool {
        matches!(self.scan_phase(), Some(ScanPhase::Sending { .. }))
    }

    /// Whether the stream must not advance for now. That includes the comparison of a table that was read whole, because a cascade
    /// would make it begin again.
    pub(crate) fn holds_stream(&self) -> bool {
        self.needs_view() || self.needs_piece() || self.is_read_whole() && self.held_chunks > 0
    }

    /// Whether some rows of the open chunk were emitted, and no cursor says which.
    pub fn is_partly_emitted(&self) -> bool {
        self.schema.key.is_none() && matches!(self.scan_phase(), Some(ScanPhase::Sending { has_emitted: true, .. }))
    }

    /// Clears `backward_references` if this row has a foreign key to a row with a greater key in the same table, because that
    /// parent row may not be copied yet.
    fn record_references(&mut self, row: &Row) -> Result<(), RowError> {
        let Some(references) = self.backward_references.as_ref().filter(|references| !references.is_empty()) else {
            return Ok(());
        };
        let own = self.require_key(row)?;
        let values = self.layout.values(row)?;
        let referenced = |columns: &Vec<usize>| {
            columns
                .iter()
                .map(|at| values[*at].map(<[u8]>::to_vec))
                .collect::<Option<_>>()
                .map(Key)
        };
        if references
            .iter()
            .filter_map(referenced)
            .any(|key| compare(&self.schema, &key, &own).is_gt())
        {
            self.backward_references = None;
        }
        Ok(())
    }

    /// Returns the row count for the next chunk. `wanted` is the job's `chunk_rows` setting, where 0 selects the adaptive size.
    /// Once a chunk has been too large, the adaptive size also caps `wanted`.
    pub fn chunk_rows(&self, wanted: u64) -> u64 {
        match wanted {
            0 if self.needs_scan() => self.size.rows() * CHUNKS_PER_SCAN,
            0 => self.size.rows(),
            rows if self.was_too_large => rows.min(self.size.rows()),
            rows => rows,
        }
    }

    /// Returns the number of consecutive chunks that were discarded because of concurrent changes to their rows.
    pub fn retries(&self) -> u32 {
        self.retries
    }

    /// Whether changes are so frequent that the next scan should begin under a lock.
    pub fn needs_lock(&self) -> bool {
        self.retries >= RETRIES_BEFORE_LOCK
    }

    /// Marks the open chunk as unusable. Does nothing if no chunk is open.
    pub(crate) fn mark_unusable(&mut self, reason: DiscardReason) {
        if let Some(open) = &mut self.open {
            open.unusable = Some(reason);
        }
    }

    /// Records a change in the current transaction that may affect any row of the table.
    pub(crate) fn record_unknown_change(&mut self) {
        if self.open.as_ref().is_some_and(|open| open.unusable.is_none()) && !self.includes_transaction() {
            self.mark_unusable(DiscardReason::Stale);
        }
    }

    fn includes_transaction(&self) -> bool {
        matches!(
            self.scan_phase(),
            Some(ScanPhase::Opened {
                includes_transaction: true,
                ..
            })
        )
    }

    /// Why the open chunk must be discarded. `None` if it may still become part of the copy.
    pub(crate) fn discard_reason(&self) -> Option<DiscardReason> {
        let open = self.open.as_ref()?;
        match &open.fold {
            Fold::ByKey(fold) if open.bytes + fold.bytes() > CHUNK_HELD_MAX && !self.holds_one_row() => {
                Some(DiscardReason::TooLarge)
            }
            Fold::ByKey(fold) if fold.is_invalid() => Some(DiscardReason::Stale),
            Fold::ByKey(_) | Fold::Scan(_) => open.unusable,
        }
    }

    /// Discards the open chunk if it is unusable, and returns the reason.
    pub(crate) fn discard_unusable(&mut self) -> Option<DiscardReason> {
        let reason = self.discard_reason()?;
        self.discard();
        match reason {
            DiscardReason::TooLarge => {
                self.size = self.size.halved();
                self.was_too_large = true;
            }
            DiscardReason::Stale => {
                // If the server sorts the range before it sends a row, the lock may end too early.
                if self.needs_lock() {
                    self.size = self.size.halved();
                }
                self.retries += 1;
                self.was_stale = true;
            }
            DiscardReason::Interrupted => {}
        }
        Some(reason)
    }

    /// The last copied key. `None` if the copy has not started, or is complete.
    pub fn cursor(&self) -> Option<&Key> {
        match &self.copied {
            CopiedRange::UpTo(key) => Some(key),
            CopiedRange::Nothing | CopiedRange::All => None,
        }
    }

    /// Returns the boundary keys with which a key must be compared to determine its state.
    pub(crate) fn boundaries(&self) -> impl Iterator<Item = &Key> {
        self.cursor()
            .into_iter()
            .chain(self.open.as_ref().and_then(|open| open.high.as_ref()))
    }

    /// Whether the open chunk cannot be made smaller: it holds at most one row, and all its folded changes are to that row.
    pub(crate) fn holds_one_row(&self) -> bool {
        let Some(open) = &self.open else { return true };
        let rows = open.read.as_ref().map_or(&[][..], |read| &read.rows);
        let Fold::ByKey(fold) = &open.fold else { return false };
        match (rows, fold.keys().len()) {
            ([], 0 | 1) | ([_], 0) => true,
            ([row], 1) => self
                .key(row)
                .is_ok_and(|key| key.is_some_and(|key| fold.keys().any(|folded| *folded == key))),
            _ => false,
        }
    }

    /// The key of a row. `None` for a table without a key.
    ///
    /// # Errors
    /// The row does not match the table's layout.
    pub(crate) fn key(&self, row: &Row) -> Result<Option<Key>, RowError> {
        key_of(&self.schema, &self.layout, row)
    }

    /// Returns the keys that a change touches: the old key, then the new key if it differs. Empty for a keyless table.
    ///
    /// # Errors
    /// A row does not match the table's layout.
    pub(crate) fn keys(&self, change: &Change) -> Result<Vec<Key>, RowError> {
        let (first, second) = match change.plain() {
            Change::Insert { after: row, .. } | Change::Delete { before: row, .. } => (self.key(row)?, None),
            Change::Update { before, after, .. } => (self.key(before)?, self.key(after)?),
            Change::Partial { before, after, .. } => {
                let after = after
                    .as_ref()
                    .map(|after| after.overlay(&before.row, &self.layout))
                    .transpose()?;
                let second = after.map(|row| self.key(&row)).transpose()?.flatten();
                (self.key(&before.row)?, second)
            }
            Change::Cascade(change) => return self.keys(change),
        };
        let second = if second == first { None } else { second };
        Ok(first.into_iter().chain(second).collect())
    }

    /// Opens the chunk from the cursor up to `high`, or to the end if that is `None`. Call only between transactions.
    pub(crate) fn open(&mut self, high: Option<Key>) {
        debug_assert!(
            self.open.is_none() && !self.is_done(),
            "one chunk at a time, of a table that is not done"
        );
        let fold = if self.needs_scan() {
            Fold::Scan(ScanPhase::Opening)
        } else {
            Fold::ByKey(KeyFold::default())
        };
        self.open = Some(OpenChunk {
            high,
            fold,
            read: None,
            bytes: 0,
            unusable: None,
        });
    }

    /// Forgets the open chunk: its range is unread again.
    pub(crate) fn discard(&mut self) {
        self.open = None;
    }

    /// Stores the rows that were read for the open chunk. Does nothing if the chunk was discarded in the meantime.
    pub(crate) fn put_rows(&mut self, read: ReadRows) {
        if let Some(open) = &mut self.open {
            let bytes = read.rows.iter().map(Row::memory_bytes).sum();
            self.size = self.size.after(read.rows.len() as u64, bytes, read.took);
            open.bytes += bytes;
            open.read = Some(read);
        }
    }

    /// Stores the view of the open scan. The stream must not have advanced since the chunk was opened.
    pub fn put_view(&mut self, view: ScanView) {
        if let Some(open) = &mut self.open {
            open.fold = Fold::Scan(ScanPhase::Opened {
                view,
                includes_transaction: false,
            });
        }
    }

    /// Stores the next piece of the scan, which `close` emits. Call it only while `needs_piece`.
    pub fn put_piece(&mut self, next: ScanPiece) {
        if let Some(Fold::Scan(ScanPhase::Sending { piece, .. })) = self.open.as_mut().map(|open| &mut open.fold) {
            *piece = Some(next);
        }
    }

    /// Records that the stream begins this transaction.
    pub(crate) fn begin(&mut self, gtid: &TransactionId) {
        if let Some(Fold::Scan(ScanPhase::Opened {
            view,
            includes_transaction,
        })) = self.open.as_mut().map(|open| &mut open.fold)
        {
            *includes_transaction = view.visible.contains(gtid);
        }
    }

    /// Folds a change into the open chunk, or drops it. Returns the part of the change that must be emitted now.
    ///
    /// # Errors
    /// A row does not match the table's layout, or it moved out of a range that is not yet copied and its image lacks columns.
    pub(crate) fn route(&mut self, change: Change, order: &impl BoundaryOrder) -> Result<Option<Change>, RouteError> {
        if self.is_done() {
            return Ok(Some(change));
        }
        if self.old_rows.receives_all_changes() {
            self.route_by_key(change.clone(), order)?;
            return Ok(Some(change));
        }
        self.route_by_key(change, order)
    }

    fn route_by_key(&mut self, change: Change, order: &impl BoundaryOrder) -> Result<Option<Change>, RouteError> {
        if self.schema.key.is_none() {
            self.record_unknown_change();
            return Ok(None);
        }
        match &change {
            Change::Insert { after, .. } | Change::Update { after, .. } => self.record_references(after)?,
            Change::Partial { after: Some(_), .. } => {
                self.backward_references = self.backward_references.take().filter(Vec::is_empty)
            }
            _ => {}
        }
        match change {
            Change::Insert { table, after } => {
                let key = self.require_key(&after)?;
                let kept = self.fold_if_open(self.key_state(&key, order), key, Some(&after));
                Ok(kept.then_some(Change::Insert { table, after }))
            }
            Change::Delete { table, before } => {
                let key = self.require_key(&before)?;
                let kept = self.fold_if_open(self.key_state(&key, order), key, None);
                Ok(kept.then_some(Change::Delete { table, before }))
            }
            Change::Update { table, before, after } => Ok(self.route_update(table, before, after, order)?),
            Change::Partial { table, before, after } => self.route_partial(table, before, after, order),
            Change::Cascade(change) => self.route_by_key(*change, order),
        }
    }

    /// A key update is treated as a DELETE of the old row and an INSERT of the new row, which are routed separately.
    fn route_update(
        &mut self,
        table: SchemaId,
        before: Row,
        after: Row,
        order: &impl BoundaryOrder,
    ) -> Result<Option<Change>, RowError> {
        let old = self.require_key(&before)?;
        let new = self.require_key(&after)?;
        let old_place = self.key_state(&old, order);
        if old == new {
            let kept = self.fold_if_open(old_place, old, Some(&after));
            return Ok(kept.then_some(Change::Update { table, before, after }));
        }
        let new_place = self.key_state(&new, order);
        let old_kept = self.fold_if_open(old_place, old, None);
        let new_kept = self.fold_if_open(new_place, new, Some(&after));
        Ok(match (old_kept, new_kept) {
            (true, true) => Some(Change::Update { table, before, after }),
            (true, false) => Some(Change::Delete { table, before }),
            (false, true) => Some(Change::Insert { table, after }),
            (false, false) => None,
        })
    }

    /// Routes a change with partial images. If the row moves into the open chunk, the chunk is read again to get the whole
    /// row. A move from an uncopied range into a copied range is an error, because the whole row would be needed immediately.
    fn route_partial(
        &mut self,
        table: SchemaId,
        before: PartialRow,
        after: Option<PartialRow>,
        order: &impl BoundaryOrder,
    ) -> Result<Option<Change>, RouteError> {
        let old = self.require_key(&before.row)?;
        let old_place = self.key_state(&old, order);
        let Some(image) = &after else {
            let kept = self.fold_if_open(old_place, old, None);
            return Ok(kept.then_some(Change::Partial { table, before, after }));
        };
        let new = self.require_key(&image.overlay(&before.row, &self.layout)?)?;
        if new == old {
            match self
                .open
                .as_mut()
                .filter(|_| old_place == KeyState::Open)
                .map(|open| &mut open.fold)
            {
                Some(Fold::ByKey(fold)) => fold.patch(old, image, &self.layout)?,
                Some(Fold::Scan(_)) => self.record_unknown_change(),
                None => {}
            }
            return Ok((old_place == KeyState::Copied).then_some(Change::Partial { table, before, after }));
        }
        let new_place = self.key_state(&new, order);
        let is_kept = self.fold_if_open(old_place, old, None);
        match new_place {
            KeyState::Copied if is_kept => return Ok(Some(Change::Partial { table, before, after })),
            KeyState::Copied => {
                return Err(RouteError::Moved {
                    table: self.schema.name.clone(),
                });
            }
            KeyState::Open => self.record_unknown_change(),
            KeyState::Unread => {}
        }
        Ok(is_kept.then_some(Change::Partial {
            table,
            before,
            after: None,
        }))
    }

    pub(crate) fn key_state(&self, key: &Key, order: &impl BoundaryOrder) -> KeyState {
        match &self.copied {
            CopiedRange::All => return KeyState::Copied,
            CopiedRange::UpTo(cursor) if order.is_at_most(&self.schema, key, cursor) => return KeyState::Copied,
            CopiedRange::UpTo(_) | CopiedRange::Nothing => {}
        }
        match &self.open {
            Some(OpenChunk { high: None, .. }) => KeyState::Open,
            Some(OpenChunk { high: Some(high), .. }) if order.is_at_most(&self.schema, key, high) => KeyState::Open,
            Some(_) | None => KeyState::Unread,
        }
    }

    /// Records the key's new row (`None` for a delete) in the fold if the key is in the open chunk. Returns true if the key is
    /// already copied, in which case the change must be emitted.
    fn fold_if_open(&mut self, place: KeyState, key: Key, image: Option<&Row>) -> bool {
        match self
            .open
            .as_mut()
            .filter(|_| place == KeyState::Open)
            .map(|open| &mut open.fold)
        {
            Some(Fold::ByKey(fold)) => fold.set(key, image),
            Some(Fold::Scan(_)) => self.record_unknown_change(),
            None => {}
        }
        place == KeyState::Copied
    }

    fn require_key(&self, row: &Row) -> Result<Key, RowError> {
        Ok(self.key(row)?.expect("the table has a key: asked before"))
    }

    /// Returns the rows of the open chunk that are due now that the stream is at `at`: all of them, or the next piece of a scan. Call
    /// only between transactions.
    ///
    /// # Errors
    /// A row does not match the table's layout.
    pub(crate) fn close(&mut self, at: &BinlogPosition) -> Result<Vec<Item>, RowError> {
        if self.open.is_none() || self.discard_reason().is_some() {
            return Ok(Vec::new());
        }
        let open = self.open.as_mut().expect("a chunk is open");
        let piece = match &mut open.fold {
            Fold::ByKey(fold) => {
                let Some(read) = open.read.take_if(|read| is_at_or_after(at, &read.high_mark)) else {
                    return Ok(Vec::new());
                };
                let fold = std::mem::take(fold);
                ScanPiece {
                    rows: fold.replay(read.rows, &self.layout, |row| self.require_key(row))?,
                    is_last: true,
                    next_number: read.next_number,
                }
            }
            Fold::Scan(ScanPhase::Sending { piece, has_emitted }) => {
                let Some(piece) = piece.take() else { return Ok(Vec::new()) };
                *has_emitted = true;
                let bytes = piece.rows.iter().map(Row::memory_bytes).sum();
                self.size = self.size.after(piece.rows.len() as u64, bytes, Duration::ZERO);
                piece
            }
            Fold::Scan(phase) => {
                if matches!(phase, ScanPhase::Opened { view, .. } if is_at_or_after(at, &view.high_mark)) {
                    *phase = ScanPhase::Sending {
                        piece: None,
                        has_emitted: false,
                    };
                }
                return Ok(Vec::new());
            }
        };
        self.emit(piece)
    }

    /// Counts the rows as copied, and returns their items.
    fn emit(&mut self, piece: ScanPiece) -> Result<Vec<Item>, RowError> {
        let high = match piece.rows.last().filter(|_| !piece.is_last) {
            Some(row) => self.key(row)?,
            None => self.open.take().and_then(|open| open.high),
        };
        let chunk = Chunk {
            table: self.id,
            low: self.cursor().cloned(),
            is_last: piece.is_last && high.is_none(),
            high,
            rows: piece.rows,
        };
        for row in &chunk.rows {
            self.record_references(row)?;
        }
        if chunk.is_last || chunk.high.is_some() {
            self.copied = chunk.high.clone().map_or(CopiedRange::All, CopiedRange::UpTo);
            self.held_chunks += usize::from(self.old_rows == ExistingRowsAction::Compared);
        }
        self.retries = 0;
        let moved = piece.next_number.and_then(|next| self.updated_counter(&chunk, next));
        let definition = moved.map(|table| Item::Table { id: self.id, table });
        Ok(definition.into_iter().chain([Item::Chunk(chunk)]).collect())
    }

    /// Returns the table's definition with an updated `AUTO_INCREMENT` counter, if the target needs it. This is the case when
    /// deletes have left the source's counter higher than both the initial definition and the last chunk's rows imply. The
    /// definition is emitted before the chunk, so that the counter is already set when the copy completes.
    fn updated_counter(&self, last: &Chunk, next: u64) -> Option<SourceTable> {
        let column = counter_column(&self.schema)?;
        let number = |row| counter_value(row, column, &self.schema, &self.layout).unwrap_or(0);
        let highest = last.rows.iter().map(number).max().unwrap_or(0);
        let known = self.schema.definition.counter.unwrap_or(1).max(highest.saturating_add(1));
        (next > known).then(|| with_next_value(&self.schema, Some(next)))
    }
}

/// Compares a key with a chunk boundary, in the order of the source's index.
pub trait BoundaryOrder {
    /// `key <= boundary`.
    fn is_at_most(&self, table: &TableSchema, key: &Key, boundary: &Key) -> bool;
}
