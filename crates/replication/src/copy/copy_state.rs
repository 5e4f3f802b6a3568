//! Tracks which keys of each table have been copied, and routes each change accordingly (docs/algorithms/copy.md steps 3, 7,
//! 8, 10).
//!
//! `peer_mysql::stages::interleaver` passes in transactions in binlog order and the rows of chunks, and gets back the changes to emit and
//! the completed chunks. Invariant: after each emitted item, the target equals the source at that position, restricted to the
//! copied ranges. This module does no I/O. If only the server can order a table's keys, the caller must supply the results of the
//! comparisons.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use peer_schema::row::cascade::{CascadeGraph, may_change_keys};
use peer_schema::row::{Change, Key, RowError};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable};

use crate::copy::fold::RouteError;
use crate::copy::table_copy::{BoundaryOrder, CopyTable, DiscardReason, ReadRows};
use crate::stream::binlog_position::BinlogPosition;
use crate::stream::item::Item;
use crate::stream::progress::{CopyRow, ExistingRowsAction};
use crate::stream::transaction_set::TransactionId;

/// A comparison of a row's key with a chunk boundary. The caller must have the server evaluate it before calling `route`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyComparison {
    pub table: SchemaId,
    pub key: Key,
    pub boundary: Key,
}

#[derive(Debug, Default)]
pub struct CopyState {
    tables: BTreeMap<SchemaId, CopyTable>,
    family: CascadeGraph,
    restarted: Vec<SchemaId>,
    /// The tables for whose chunks the sink is not ready.
    deferred: BTreeSet<SchemaId>,
}

impl CopyState {
    /// Returns the state that a subscription starts from. `copy` is the target's copy progress; a table without an entry is
    /// streamed but not copied.
    pub fn new(schemas: &[SourceTable], copy: &[CopyRow]) -> Self {
        if copy.iter().all(|row| row.is_done) {
            return Self::default();
        }
        let numbers: HashMap<&TableName, (SchemaId, &SourceTable)> =
            (0..).map(SchemaId).zip(schemas).map(|table| (&table.1.name, table)).collect();
        let mut tables = BTreeMap::new();
        let mut deferred = BTreeSet::new();
        for row in copy {
            let Some(&(number, schema)) = numbers.get(&row.table) else {
                continue;
            };
            deferred.extend(row.reconciliation.is_deferred.then_some(number));
            let cursor = if schema.key.is_some() { row.cursor.clone() } else { None };
            tables.insert(
                number,
                CopyTable::new(number, schema.clone(), cursor, row.is_done, row.since.clone()).with_old_rows(row.old_rows),
            );
        }
        Self {
            tables,
            family: CascadeGraph::new(schemas),
            restarted: Vec::new(),
            deferred,
        }
    }

    /// Returns the tables whose copy was restarted by a cascade since the last call. The target must empty these tables
    /// before it applies any change of the current transaction. The transaction's changes to these tables must not be sent.
    pub fn take_restarted(&mut self) -> Vec<SchemaId> {
        std::mem::take(&mut self.restarted)
    }

    /// Whether the table must wait for the sink, or until its parent tables are copied. A parent row must reach the target before the child
    /// rows to which it cascades.
    pub fn is_held(&self, id: SchemaId) -> bool {
        let is_open = |parent: SchemaId| self.tables.get(&parent).is_some_and(|table| !table.is_done());
        self.deferred.contains(&id) || self.family.prerequisites(id).any(is_open)
    }

    /// The copy of one table. `None` if it is not copied.
    pub fn table(&self, id: SchemaId) -> Option<&CopyTable> {
        self.tables.get(&id)
    }

    pub fn table_mut(&mut self, id: SchemaId) -> Option<&mut CopyTable> {
        self.tables.get_mut(&id)
    }

    pub fn tables(&self) -> impl Iterator<Item = (SchemaId, &CopyTable)> {
        self.tables.iter().map(|(id, table)| (*id, table))
    }

    pub fn is_done(&self) -> bool {
        self.tables.values().all(CopyTable::is_done)
    }

    /// Returns the key comparisons that `route` will need for these changes. `is_needed` selects the tables whose keys only the
    /// server can order.
    ///
    /// # Errors
    /// A row does not match its table's layout.
    pub fn needed_comparisons(
        &self,
        changes: &[Change],
        is_needed: impl Fn(&SourceTable) -> bool,
    ) -> Result<Vec<KeyComparison>, RowError> {
        let mut questions = Vec::new();
        for change in changes {
            let Some(table) = self.tables.get(&change.table()) else {
                continue;
            };
            if table.is_done() || !is_needed(table.schema()) {
                continue;
            }
            for key in table.keys(change)? {
                let ask = |boundary: &Key| KeyComparison {
                    table: change.table(),
                    key: key.clone(),
                    boundary: boundary.clone(),
                };
                questions.extend(table.boundaries().map(ask));
            }
        }
        Ok(questions)
    }

    /// Routes each change by its key. A change inside an open chunk is folded into that chunk, and a change to a range that has
    /// not been read yet is dropped. Returns the remaining changes, which must be emitted now.
    ///
    /// # Errors
    /// A row does not match its table's layout, or a change cannot be routed because its image lacks columns.
    pub fn route(&mut self, changes: Vec<Change>, order: &impl BoundaryOrder) -> Result<Vec<Change>, RouteError> {
        if self.is_done() {
            return Ok(changes);
        }
        let all = changes.len();
        let mut kept = Vec::with_capacity(all);
        for change in changes {
            if let Change::Cascade(change) = change {
                kept.extend(self.route_cascade(*change, order)?);
                continue;
            }
            match self.tables.get_mut(&change.table()) {
                Some(table) if table.old_rows() == ExistingRowsAction::Compared => {
                    match table.route(change.clone(), order) {
                        // A row that may be stale has moved to a key that is already compared.
                        Err(RouteError::Moved { .. }) => {
                            table.restart();
                            self.restarted.push(change.table());
                        }
                        routed => drop(routed?),
                    }
                    kept.push(change);
                }
                Some(table) => kept.extend(table.route(change, order)?),
                None => kept.push(change),
            }
        }
        // The remaining changes share a buffer with the dropped rows, but later stages count only each change's own size. Copy
        // the remaining changes so that the buffer can be freed.
        if kept.len() < all {
            kept = kept.into_iter().map(Change::detached).collect();
        }
        Ok(kept)
    }

    /// Routes a cascading change. The sink repeats the cascade, which goes wrong only if the cascade must pass through a
    /// row that is not copied yet to reach a row that is. Child tables are copied after their parents, so this can only happen if
    /// foreign keys form a cycle. A cascade that changes a child's key can also move rows across its cursor. In both cases, the copy of
    /// each affected table is restarted (docs/algorithms/copy.md#cascades).
    fn route_cascade(&mut self, change: Change, order: &impl BoundaryOrder) -> Result<Option<Change>, RouteError> {
        let parent = change.table();
        let is_incomplete = |id: &SchemaId| self.tables.get(id).is_some_and(|table| !table.is_done());
        let mut stale = BTreeMap::new();
        for gap in self.family.children(parent).chain([parent]).filter(is_incomplete) {
            let is_closed = self.tables[&gap].has_all_parents() && self.family.cycle(gap).next().is_none();
            let has_rows = |id: &SchemaId| self.tables.get(id).is_none_or(CopyTable::has_begun);
            stale.extend(
                self.family
                    .children(gap)
                    .filter(|child| !(is_closed && *child == gap))
                    .filter(has_rows)
                    .map(|child| (child, gap)),
            );
            let is_child = self.family.children(parent).any(|child| child == gap);
            if is_child && has_rows(&gap) && may_change_keys(&change, self.tables[&gap].schema()) {
                stale.insert(gap, gap);
            }
        }
        for (id, gap) in stale {
            let Some(table) = self.tables.get_mut(&id) else {
                return Err(RouteError::Cascade {
                    table: self.tables[&gap].schema().name.clone(),
                });
            };
            table.restart();
            self.restarted.push(id);
            if table.keeps_restarting() {
                for other in self.family.cycle(id) {
                    self.tables.get_mut(&other).into_iter().for_each(CopyTable::rescan_with_cycle);
                }
            }
        }
        let routed = match self.tables.get_mut(&parent) {
            Some(table) => table.route(change.clone(), order)?,
            None => Some(change.clone()),
        };
        for child in self.family.children(parent) {
            if let Some(table) = self.tables.get_mut(&child) {
                table.record_unknown_change();
            }
        }
        Ok(routed.map(|routed| {
            if routed == change {
                Change::Cascade(Box::new(routed))
            } else {
                routed
            }
        }))
    }

    pub fn begin(&mut self, gtid: &TransactionId) {
        self.tables.values_mut().for_each(|table| table.begin(gtid));
    }

    /// Whether a scan requires the stream to stay at its position.
    pub fn holds_stream(&self) -> bool {
        self.tables.values().any(CopyTable::holds_stream)
    }

    /// Returns the unfinished tables whose scans must begin at the same moment as this table's. Otherwise, a cascade between the two
    /// moments would restart them again.
    pub fn scanned_together(&self, id: SchemaId) -> Vec<SchemaId> {
        let is_rescanned = |id: &SchemaId| {
            let table = self.tables.get(id);
            table.is_some_and(|table| table.keeps_restarting() && table.has_unread_rows())
        };
        self.family.cycle(id).filter(is_rescanned).collect()
    }

    /// Returns the table, and the tables of the copy from which a change may cascade to it.
    pub fn with_ancestors(&self, id: SchemaId) -> Vec<TableName> {
        let is_related = |other: SchemaId| other == id || self.family.children(other).any(|child| child == id);
        let related = self.tables().filter(|(other, _)| is_related(*other));
        related.map(|(_, table)| table.schema().name.clone()).collect()
    }

    /// Registers the next chunk of a table, up to `high`, or to the end if that is `None`. Call only between transactions.
    pub fn open(&mut self, id: SchemaId, high: Option<Key>) {
        if let Some(table) = self.tables.get_mut(&id) {
            table.open(high);
        }
    }

    /// Stores the rows that were read for the open chunk.
    pub fn put_rows(&mut self, id: SchemaId, read: ReadRows) {
        if let Some(table) = self.tables.get_mut(&id) {
            table.put_rows(read);
        }
    }

    /// Discards the rows and the fold of the open chunk. Its range is read again later.
    #[cfg(test)]
    pub(crate) fn discard(&mut self, id: SchemaId) {
        if let Some(table) = self.tables.get_mut(&id) {
            table.discard();
        }
    }

    pub fn mark_unusable(&mut self, id: SchemaId, reason: DiscardReason) {
        if let Some(table) = self.tables.get_mut(&id) {
            table.mark_unusable(reason);
        }
    }

    pub fn discard_unusable(&mut self) -> Vec<(SchemaId, DiscardReason)> {
        let discard = |(id, table): (&SchemaId, &mut CopyTable)| Some((*id, table.discard_unusable()?));
        self.tables.iter_mut().filter_map(discard).collect()
    }

    /// Closes every chunk that is ready now that the stream has reached `at`, and returns the items to emit. Call only
    /// between transactions.
    ///
    /// # Errors
    /// A row does not match its table's layout.
    pub fn close(&mut self, at: &BinlogPosition) -> Result<Vec<Item>, RowError> {
        // The pieces of a scan are emitted consecutively, because a sink may have to commit them together.
        let mut items = Vec::new();
        if let Some(table) = self.tables.values_mut().find(|table| table.needs_piece()) {
            items = table.close(at)?;
            if table.needs_piece() {
                return Ok(items);
            }
        }
        for table in self.tables.values_mut() {
            items.extend(table.close(at)?);
            if table.needs_piece() {
                break;
            }
        }
        Ok(items)
    }
}

#[cfg(test)]
#[path = "copy_state_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "copy_state_property_tests.rs"]
mod laws;
