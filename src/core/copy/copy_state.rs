//! Where every key of every copied table stands, and what happens to a change because of it (docs/algorithms/copy.md steps 3, 7, 8, 10).
//!
//! Fed by `mysql::stages::merger` with transactions in binlog order and with the rows of chunks; answers which changes go on, and the
//! chunks that are complete. The law: after each emitted item the target equals the source at that position, restricted
//! to the copied ranges. Does not read anything, does not order keys of types that only the server can order.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};

use crate::core::copy::fold::RouteError;
use crate::core::copy::table_copy::{CopyTable, DiscardReason, ReadRows};
use crate::core::row::cascade::Family;
use crate::core::row::change::{Change, Key};
use crate::core::row::layout::RowError;
use crate::core::stream::item::Item;
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::progress::CopyRow;
use crate::core::table::schema::{SchemaId, TableName, TableSchema};

/// Orders a key against a border of the copy, as the source's index orders them.
pub trait BorderOrder {
    /// `key <= border`.
    fn is_at_most(&self, table: &TableSchema, key: &Key, border: &Key) -> bool;
}

/// A comparison that the caller must make before `route` can be called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyComparison {
    pub table: SchemaId,
    pub key: Key,
    pub border: Key,
}

#[derive(Debug, Default)]
pub struct CopyState {
    tables: BTreeMap<SchemaId, CopyTable>,
    family: Family,
    restarted: Vec<SchemaId>,
}

impl CopyState {
    /// The state a subscription starts from: `copy` is what the target has; a table without an entry is not copied, only followed.
    pub fn new(schemas: &[TableSchema], copy: &[CopyRow]) -> Self {
        if copy.iter().all(|row| row.is_done) {
            return Self::default();
        }
        let numbers: HashMap<&TableName, (SchemaId, &TableSchema)> =
            (0..).map(SchemaId).zip(schemas).map(|table| (&table.1.name, table)).collect();
        let mut tables = BTreeMap::new();
        for row in copy {
            let Some(&(number, schema)) = numbers.get(&row.table) else {
                continue;
            };
            let cursor = if schema.key.is_some() { row.cursor.clone() } else { None };
            tables.insert(
                number,
                CopyTable::new(number, schema.clone(), cursor, row.is_done, row.since.clone()),
            );
        }
        Self {
            tables,
            family: Family::of(schemas),
            restarted: Vec::new(),
        }
    }

    /// Returns the tables whose copy a cascade has restarted since the last call. The target must empty them before it applies any
    /// change of the current transaction, and none of their changes in it may be sent.
    pub fn take_restarted(&mut self) -> Vec<SchemaId> {
        std::mem::take(&mut self.restarted)
    }

    /// The table waits until its parents are copied: a row of it must find on the target the row by which the engine changes it.
    pub fn is_held(&self, id: SchemaId) -> bool {
        let is_open = |parent: SchemaId| self.tables.get(&parent).is_some_and(|table| !table.is_done());
        self.family.before(id).any(is_open)
    }

    /// The copy of one table. `None` if it is not copied.
    pub fn table(&self, id: SchemaId) -> Option<&CopyTable> {
        self.tables.get(&id)
    }

    pub fn tables(&self) -> impl Iterator<Item = (SchemaId, &CopyTable)> {
        self.tables.iter().map(|(id, table)| (*id, table))
    }

    pub fn is_done(&self) -> bool {
        self.tables.values().all(CopyTable::is_done)
    }

    /// Every comparison that `route` will need for tables whose keys are ordered by the server.
    ///
    /// # Errors
    /// A row does not fit its table.
    pub fn questions(
        &self,
        changes: &[Change],
        is_needed: impl Fn(&TableSchema) -> bool,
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
                let ask = |border: &Key| KeyComparison {
                    table: change.table(),
                    key: key.clone(),
                    border: border.clone(),
                };
                questions.extend(table.borders().map(ask));
            }
        }
        Ok(questions)
    }

    /// Folds changes of open chunks, and drops those of unread ranges. Returns the changes that must be emitted now.
    ///
    /// # Errors
    /// A row does not fit its table, or a change cannot be placed because its image lacks columns.
    pub fn route(&mut self, changes: Vec<Change>, order: &impl BorderOrder) -> Result<Vec<Change>, RouteError> {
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
                Some(table) => kept.extend(table.route(change, order)?),
                None => kept.push(change),
            }
        }
        // Counted by its own bytes from here on: it must not keep the rows that were dropped beside it.
        if kept.len() < all {
            kept = kept.into_iter().map(Change::detached).collect();
        }
        Ok(kept)
    }

    /// The target's engine repeats a cascade correctly unless the path to a copied row leads through a row that is not copied yet.
    /// Children are copied after their parents, so that happens only in a cycle of foreign keys. The copies of the tables that such
    /// a path reaches are restarted (docs/algorithms/copy.md#cascades).
    fn route_cascade(&mut self, change: Change, order: &impl BorderOrder) -> Result<Option<Change>, RouteError> {
        let parent = change.table();
        let is_incomplete = |id: &SchemaId| self.tables.get(id).is_some_and(|table| !table.is_done());
        let mut stale = BTreeMap::new();
        for gap in self.family.children(parent).chain([parent]).filter(is_incomplete) {
            let is_closed = self.tables[&gap].has_its_ancestors() && self.family.is_only_own_cycle(gap);
            let has_rows = |id: &SchemaId| self.tables.get(id).is_none_or(CopyTable::has_begun);
            stale.extend(
                self.family
                    .children(gap)
                    .filter(|child| !(is_closed && *child == gap))
                    .filter(has_rows)
                    .map(|child| (child, gap)),
            );
        }
        for (id, gap) in stale {
            if !self.tables.get_mut(&id).is_some_and(CopyTable::restart) {
                return Err(RouteError::Cascade {
                    table: self.tables[&gap].schema().name.clone(),
                });
            }
            self.restarted.push(id);
        }
        let routed = match self.tables.get_mut(&parent) {
            Some(table) => table.route(change.clone(), order)?,
            None => Some(change.clone()),
        };
        for child in self.family.children(parent) {
            if let Some(table) = self.tables.get_mut(&child) {
                table.mark_unusable(DiscardReason::Cascaded);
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

    pub fn commit(&mut self, end: &BinlogPosition) {
        self.tables.values_mut().for_each(|table| table.commit(end));
    }

    /// Registers the next chunk of a table, up to `high`, or to the end if that is `None`. Only between two transactions.
    pub fn open(&mut self, id: SchemaId, high: Option<Key>) {
        if let Some(table) = self.tables.get_mut(&id) {
            table.open(high);
        }
    }

    /// Takes the rows of the open chunk.
    pub fn put_rows(&mut self, id: SchemaId, read: ReadRows) {
        if let Some(table) = self.tables.get_mut(&id) {
            table.put_rows(read);
        }
    }

    /// Drops rows and fold of the open chunk; its range is read again later.
    pub fn discard(&mut self, id: SchemaId) {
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

    /// Closes every chunk that may be closed with the stream at `at`, and returns what is to be emitted. Only between two transactions.
    ///
    /// # Errors
    /// A row does not fit its table.
    pub fn close(&mut self, at: &BinlogPosition) -> Result<Vec<Item>, RowError> {
        let mut items = Vec::new();
        for table in self.tables.values_mut() {
            items.extend(table.close(at)?);
        }
        Ok(items)
    }
}

/// `a` is at or after `b` in the binlog. File numbers compare as numbers: `binlog.1000000` comes after `binlog.999999`.
pub fn is_at_or_after(a: &BinlogPosition, b: &BinlogPosition) -> bool {
    let by_file = file_number(&a.file).cmp(&file_number(&b.file));
    by_file.then(a.offset.cmp(&b.offset)) != Ordering::Less
}

/// `None`, which is before every number, if no file is known yet.
fn file_number(file: &str) -> Option<u64> {
    file.rsplit('.').next().and_then(|digits| digits.parse().ok())
}

#[cfg(test)]
#[path = "copy_state_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "copy_state_laws.rs"]
mod laws;
