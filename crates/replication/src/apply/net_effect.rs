//! The net effect of a sequence of changes on each table: the first before image and the last after image of every key.
//!
//! Fed by `apply::group`; feeds `peer_mysql::sink::rows::statement`. An insert followed by a delete only consumes an
//! `AUTO_INCREMENT` value. A delete followed by an insert becomes an update. An update that restores the original row has no
//! effect. Deletes must run before inserts.
//!
//! Some changes cannot be folded. Such a change, and all later changes to its table, are applied in source order. This is the
//! case for an update of an existing row's key or unique value, which is valid only in source order, and for every change to
//! a keyless table, whose rows cannot be distinguished. It is also the case for partial images that the target does not
//! accept or that cannot be merged (because of a changed key, a partial JSON update or secondary unique keys).
//!
//! A change that cascades on the target ends folding for all tables, because the target must find the same child rows that
//! the source found.

use std::collections::HashMap;

use peer_schema::row::auto_increment::counter_value;
use peer_schema::row::image::{PartialRow, bitmap};
use peer_schema::row::key::{KeyOrder, compare, key_of};
use peer_schema::row::{Change, Key, Row, RowError};
use peer_schema::sql::name::TableName;
use peer_schema::table::{ColumnRole, SchemaId};
use thiserror::Error;

use crate::apply::group_tables::{GroupTable, GroupTables};

/// The changes cannot be folded. The stream cannot be trusted, and no part of the group may be applied.
#[derive(Debug, Error)]
pub enum FoldError {
    #[error("received a change for table {} before the table's definition", .table.0)]
    UnknownTable { table: SchemaId },
    #[error("row of {table}")]
    BadRow {
        table: TableName,
        #[source]
        reason: RowError,
    },
    /// Two changes of the same key are in an impossible order.
    #[error("{table}: expected {expected}, found {found} for the same key")]
    OutOfOrder {
        table: TableName,
        expected: &'static str,
        found: &'static str,
    },
}

/// The folded changes of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableEffect {
    pub table: SchemaId,
    /// Deleted rows: their first before images.
    pub deletes: Vec<Row>,
    /// Rows that change but keep their key: first before-image, last after-image.
    pub updates: Vec<(Row, Row)>,
    /// A row that was inserted and deleted again, with a higher AUTO_INCREMENT value than any inserted row. The target must also
    /// insert and delete it, between `deletes` and `inserts`, or it would reuse that value. `None` if there is no such row.
    pub passing: Option<Row>,
    /// Inserted rows: their last after images.
    pub inserts: Vec<Row>,
    /// Rows with partial images that are updated in place or deleted (`None`). The before image contains the key. Columns missing
    /// from the after image are unchanged.
    pub partials: Vec<(PartialRow, Option<PartialRow>)>,
    /// Whether some of these updates may leave their row unchanged, because merged updates cancel out or JSON differs only in
    /// its encoding. If so, a SQL statement's affected-row count does not show whether the rows existed.
    pub is_uncountable: bool,
    /// Changes that are applied one by one, in source order, after the folded changes above. These are cascading
    /// changes, and everything from the first unfoldable change onward, such as an update or delete in a keyless table.
    pub in_order: Vec<Change>,
}

impl TableEffect {
    pub fn new(table: SchemaId) -> Self {
        Self {
            table,
            ..Self::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows() == 0 && self.in_order.is_empty() && self.passing.is_none()
    }

    pub(crate) fn has_only_cascades(&self) -> bool {
        self.rows() == 0 && self.passing.is_none() && self.in_order.iter().all(|change| matches!(change, Change::Cascade(_)))
    }

    /// Returns the number of changed rows, excluding `in_order`.
    pub fn rows(&self) -> usize {
        self.deletes.len() + self.updates.len() + self.inserts.len() + self.partials.len()
    }
}

/// The state of a row at one point in time: all of its columns, or only those of a partial image.
#[derive(Debug)]
enum RowState {
    Whole(Row),
    Some(PartialRow),
}

/// The state of one key's row before the group and now.
#[derive(Debug)]
struct KeyChange {
    key: Key,
    before: Option<RowState>,
    after: Option<RowState>,
}

#[derive(Debug)]
struct TableFold {
    id: SchemaId,
    table: std::sync::Arc<GroupTable>,
    changes: Vec<KeyChange>,
    change_of: HashMap<Key, usize>,
    /// For a keyless table, the rows that were inserted before any other change.
    appended: Vec<Row>,
    in_order: Vec<Change>,
    /// Whether partial images are merged.
    is_folded: bool,
    is_uncountable: bool,
    /// Among the rows that were inserted and then deleted, the row with the highest `AUTO_INCREMENT` value, along with that
    /// value and its key.
    passing: Option<(u64, Key, Row)>,
}

/// Folds changes as they arrive. Its size is bounded by the limits of its group.
#[derive(Debug, Default)]
pub struct NetEffect {
    tables: Vec<TableFold>,
    fold_of: HashMap<SchemaId, usize>,
    /// The finished effects, which precede those still being folded.
    done: Vec<TableEffect>,
}

impl NetEffect {
    pub fn push(&mut self, tables: &GroupTables, change: Change) -> Result<(), FoldError> {
        let table = change.table();
        if matches!(change, Change::Cascade(_)) {
            self.cascade(table, change);
            return Ok(());
        }
        let at = match self.fold_of.get(&table) {
            Some(at) => *at,
            None => self.open(tables, table)?,
        };
        self.tables[at].push(change)
    }

    fn cascade(&mut self, table: SchemaId, change: Change) {
        self.fold_of.clear();
        self.done.extend(self.tables.drain(..).map(TableFold::finish));
        match self.done.last_mut() {
            Some(last) if last.table == table => last.in_order.push(change),
            _ => self.done.push(TableEffect {
                in_order: vec![change],
                ..TableEffect::new(table)
            }),
        }
    }

    fn open(&mut self, tables: &GroupTables, id: SchemaId) -> Result<usize, FoldError> {
        let table = tables.get(id).ok_or(FoldError::UnknownTable { table: id })?;
        self.tables.push(TableFold {
            id,
            table: std::sync::Arc::clone(table),
            changes: Vec::new(),
            change_of: HashMap::new(),
            appended: Vec::new(),
            in_order: Vec::new(),
            is_folded: tables.is_folded(id),
            is_uncountable: false,
            passing: None,
        });
        self.fold_of.insert(id, self.tables.len() - 1);
        Ok(self.tables.len() - 1)
    }

    /// Returns the effect on each table. Rows are in key order if keys can be ordered without the server, and otherwise in order
    /// of first change. A table appears again after each cascading change.
    pub fn finish(mut self) -> Vec<TableEffect> {
        self.done.extend(self.tables.into_iter().map(TableFold::finish));
        self.done
    }
}

impl TableFold {
    fn push(&mut self, change: Change) -> Result<(), FoldError> {
        if self.table.schema.key.is_none() || !self.in_order.is_empty() {
            match change {
                Change::Insert { after, .. } if self.in_order.is_empty() => self.appended.push(after),
                change => self.in_order.push(change),
            }
            return Ok(());
        }
        match change {
            Change::Cascade(_) => {
                self.in_order.push(change);
                Ok(())
            }
            Change::Insert { after, .. } => self.insert(self.key(&after)?, after),
            Change::Delete { before, .. } => self.delete(self.key(&before)?, RowState::Whole(before)),
            Change::Update { before, after, .. } => {
                let old = self.key(&before)?;
                let new = self.key(&after)?;
                let is_inserted = self.change_of.get(&old).is_some_and(|at| self.changes[*at].before.is_none());
                let changes_unique_value = self.table.changes_unique_value(&before, &after);
                if !is_inserted && (old != new || changes_unique_value.map_err(|reason| self.bad_row(reason))?) {
                    let table = self.id;
                    self.in_order.push(Change::Update { table, before, after });
                    Ok(())
                } else if old == new {
                    self.update(old, RowState::Whole(before), RowState::Whole(after))
                } else {
                    self.delete(old, RowState::Whole(before))?;
                    self.insert(new, after)
                }
            }
            Change::Partial {
                ref before, ref after, ..
            } => {
                if !self.is_foldable(before, after.as_ref())? {
                    self.in_order.push(change);
                    return Ok(());
                }
                let key = self.key(&before.row)?;
                match after {
                    None => self.delete(key, RowState::Some(before.clone())),
                    Some(after) => {
                        let layout = &self.table.layout;
                        self.is_uncountable |= (0..layout.columns()).any(|at| after.has(at) && layout.is_json(at));
                        self.update(key, RowState::Some(before.clone()), RowState::Some(after.clone()))
                    }
                }
            }
        }
    }

    /// Whether a change with partial images can be folded. The before image must contain the key, and the change must not modify
    /// the key or contain a partial JSON update. The table must have no secondary unique key, which would make the order of its
    /// rows matter.
    fn is_foldable(&self, before: &PartialRow, after: Option<&PartialRow>) -> Result<bool, FoldError> {
        let schema = &self.table.schema;
        let key = schema.key.iter().flat_map(|key| &key.columns);
        let is_known = |at: &usize| before.has(*at) && after.is_none_or(|after| !after.has(*at));
        if !self.is_folded || schema.has_secondary_unique || !key.clone().all(is_known) || key.count() == 0 {
            return Ok(false);
        }
        let Some(after) = after else { return Ok(true) };
        let layout = &self.table.layout;
        let has_changes = after.has_json_changes(layout).map_err(|reason| self.bad_row(reason))?;
        Ok(!has_changes && !after.has_extra_columns(layout))
    }

    fn insert(&mut self, key: Key, row: Row) -> Result<(), FoldError> {
        match self.change_of.get(&key) {
            None => self.begin(key, None, Some(RowState::Whole(row))),
            // After a soft delete, which is an update, an insert revives the row.
            Some(at) if self.changes[*at].after.is_none() || self.table.schema.column_with(ColumnRole::DeletedAt).is_some() => {
                self.changes[*at].after = Some(RowState::Whole(row));
            }
            Some(_) => return Err(self.out_of_order("an update or delete", "a second insert")),
        }
        Ok(())
    }

    fn update(&mut self, key: Key, before: RowState, after: RowState) -> Result<(), FoldError> {
        let Some(at) = self.change_of.get(&key).copied() else {
            self.begin(key, Some(before), Some(after));
            return Ok(());
        };
        self.is_uncountable |= matches!(&self.changes[at].after, Some(RowState::Some(_)));
        let Some(last) = self.changes[at].after.take() else {
            return Err(self.out_of_order("an insert", "an update after the delete"));
        };
        self.changes[at].after = Some(self.overlay(after, last)?);
        Ok(())
    }

    /// Returns the newer state of a row, with missing columns filled in from the older state.
    fn overlay(&self, upper: RowState, below: RowState) -> Result<RowState, FoldError> {
        let layout = &self.table.layout;
        let laid = match (upper, below) {
            (RowState::Whole(row), _) => Ok(RowState::Whole(row)),
            (RowState::Some(image), RowState::Whole(row)) => image.overlay(&row, layout).map(RowState::Whole),
            (RowState::Some(image), RowState::Some(below)) => image.combine(&below, layout).map(RowState::Some),
        };
        laid.map_err(|reason| self.bad_row(reason))
    }

    fn delete(&mut self, key: Key, before: RowState) -> Result<(), FoldError> {
        match self.change_of.get(&key) {
            None => self.begin(key, Some(before), None),
            Some(at) => match self.changes[*at].after.take() {
                Some(RowState::Whole(row)) => self.record_transient(key, row)?,
                Some(RowState::Some(_)) => {}
                None => return Err(self.out_of_order("an insert", "a second delete")),
            },
        }
        Ok(())
    }

    /// Records that a row written earlier in this group was deleted again, and remembers the row if it has the highest
    /// `AUTO_INCREMENT` value so far. The source has used up that value, so the target must not reuse it.
    fn record_transient(&mut self, key: Key, row: Row) -> Result<(), FoldError> {
        let number = self.auto_increment(&row)?;
        let highest = self.passing.as_ref().map_or(0, |(highest, ..)| *highest);
        if number > highest {
            self.passing = Some((number, key, row));
        }
        Ok(())
    }

    /// Returns the row's AUTO_INCREMENT value; 0 if the table has no such column.
    fn auto_increment(&self, row: &Row) -> Result<u64, FoldError> {
        let Some(column) = self.table.counted else { return Ok(0) };
        let number = counter_value(row, column, &self.table.schema, &self.table.layout);
        number.map_err(|reason| self.bad_row(reason))
    }

    /// Returns the row that the target must also insert and delete to advance its `AUTO_INCREMENT` counter. Returns `None` if the
    /// row's key is in use again at the end of the group. Also returns `None` if another row of the group has a value at least as
    /// high on the target, which advances the counter anyway.
    fn transient_row(&mut self) -> Option<Row> {
        let (highest, key, row) = self.passing.take()?;
        let is_used = |known: &Option<RowState>| match known {
            Some(RowState::Whole(row)) => self.auto_increment(row).is_ok_and(|number| number >= highest),
            Some(RowState::Some(_)) | None => false,
        };
        let exists = self
            .changes
            .iter()
            .any(|change| is_used(&change.before) || is_used(&change.after));
        let is_taken = self.change_of.get(&key).is_some_and(|at| self.changes[*at].after.is_some());
        (!exists && !is_taken).then_some(row)
    }

    fn begin(&mut self, key: Key, before: Option<RowState>, after: Option<RowState>) {
        self.change_of.insert(key.clone(), self.changes.len());
        self.changes.push(KeyChange { key, before, after });
    }

    fn key(&self, row: &Row) -> Result<Key, FoldError> {
        let found = key_of(&self.table.schema, &self.table.layout, row);
        let key = found.map_err(|reason| self.bad_row(reason))?;
        Ok(key.expect("push asked for the key of a table that has one"))
    }

    fn bad_row(&self, reason: RowError) -> FoldError {
        FoldError::BadRow {
            table: self.table.schema.name.clone(),
            reason,
        }
    }

    fn out_of_order(&self, expected: &'static str, found: &'static str) -> FoldError {
        FoldError::OutOfOrder {
            table: self.table.schema.name.clone(),
            expected,
            found,
        }
    }

    fn finish(mut self) -> TableEffect {
        let mut effect = TableEffect::new(self.id);
        effect.passing = self.transient_row();
        let schema = &self.table.schema;
        if KeyOrder::of(schema) == KeyOrder::Rust {
            self.changes.sort_by(|a, b| compare(schema, &a.key, &b.key));
        }
        effect.inserts = self.appended;
        effect.in_order = self.in_order;
        effect.is_uncountable = self.is_uncountable;
        let columns = self.table.layout.columns();
        let image = |known| match known {
            RowState::Some(image) => image,
            RowState::Whole(row) => PartialRow {
                row,
                present: bitmap(columns, |_| true),
            },
        };
        for change in self.changes {
            match (change.before, change.after) {
                (None, None) => {}
                (Some(RowState::Whole(before)), None) => effect.deletes.push(before),
                (Some(before), None) => effect.partials.push((image(before), None)),
                (None, Some(RowState::Whole(after))) => effect.inserts.push(after),
                (Some(RowState::Whole(before)), Some(RowState::Whole(after))) if before == after => {}
                (Some(RowState::Whole(before)), Some(RowState::Whole(after))) => effect.updates.push((before, after)),
                (Some(before), Some(after)) => {
                    effect.is_uncountable |= matches!(after, RowState::Whole(_));
                    effect.partials.push((image(before), Some(image(after))));
                }
                (None, Some(RowState::Some(_))) => unreachable!("what is laid over an insert is whole"),
            }
        }
        effect
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use peer_schema::fixtures::{row, table_with_key};
    use peer_schema::table::{TableSchema, TargetTable};
    use proptest::prelude::*;

    use super::*;

    fn fold(changes: &[Change]) -> TableEffect {
        fold_of(&tables_of(table_with_key().into()), changes)
    }

    fn tables_of(table: TargetTable) -> GroupTables {
        let mut tables = GroupTables::default();
        tables.set(SchemaId(0), table);
        tables
    }

    fn fold_of(tables: &GroupTables, changes: &[Change]) -> TableEffect {
        let mut effect = NetEffect::default();
        for change in changes {
            effect.push(tables, change.clone()).unwrap();
        }
        let folded = effect.finish().pop();
        folded.unwrap_or_else(|| TableEffect::new(SchemaId(0)))
    }

    pub(crate) fn insert(id: i32, value: i32) -> Change {
        Change::Insert {
            table: SchemaId(0),
            after: row(id, value),
        }
    }

    fn delete(id: i32, value: i32) -> Change {
        Change::Delete {
            table: SchemaId(0),
            before: row(id, value),
        }
    }

    fn update(before: (i32, i32), after: (i32, i32)) -> Change {
        Change::Update {
            table: SchemaId(0),
            before: row(before.0, before.1),
            after: row(after.0, after.1),
        }
    }

    #[test]
    fn insert_then_delete_cancels_out() {
        assert!(fold(&[insert(1, 1), update((1, 1), (1, 2)), delete(1, 2)]).is_empty());
    }

    #[test]
    fn transient_row_still_advances_auto_increment() {
        let passing = |changes: &[Change]| {
            let table = TargetTable::from(TableSchema {
                definition: peer_schema::fixtures::parsed(
                    "CREATE TABLE `t` (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `v` int NOT NULL\n) ENGINE=InnoDB",
                ),
                ..table_with_key()
            });
            fold_of(&tables_of(table), changes).passing
        };
        let came_and_went = [
            insert(7, 1),
            insert(9, 1),
            insert(8, 1),
            delete(8, 1),
            delete(9, 1),
            delete(7, 1),
        ];
        assert_eq!(passing(&came_and_went), Some(row(9, 1)));
        assert_eq!(passing(&[&came_and_went[..], &[insert(10, 1)]].concat()), None);
        assert_eq!(passing(&[&came_and_went[..], &[insert(9, 2)]].concat()), None);
        assert_eq!(passing(&[&came_and_went[..], &[insert(3, 1)]].concat()), Some(row(9, 1)));
        assert_eq!(passing(&[update((5, 1), (5, 2)), delete(5, 2)]), None);
    }

    #[test]
    fn delete_then_insert_becomes_update() {
        assert_eq!(fold(&[delete(1, 1), insert(1, 2)]).updates, [(row(1, 1), row(1, 2))]);
    }

    #[test]
    fn reverted_update_cancels_out() {
        assert!(fold(&[update((1, 1), (1, 2)), update((1, 2), (1, 1))]).is_empty());
    }

    #[test]
    fn changed_key_stays_an_update_unless_the_row_is_new() {
        let changes = [update((1, 1), (2, 1)), insert(1, 5)];
        assert_eq!(fold(&changes).in_order, changes);
        assert_eq!(fold(&[insert(1, 1), update((1, 1), (2, 1))]).inserts, [row(2, 1)]);
    }

    #[test]
    fn two_inserts_of_one_key_are_refused() {
        let tables = tables_of(table_with_key().into());
        let mut effect = NetEffect::default();
        effect.push(&tables, insert(1, 1)).unwrap();
        assert!(matches!(
            effect.push(&tables, insert(1, 2)),
            Err(FoldError::OutOfOrder { .. })
        ));
    }

    #[test]
    fn keyless_table_keeps_source_order() {
        let tables = tables_of(TargetTable::from(TableSchema {
            key: None,
            ..table_with_key()
        }));
        let changes = [insert(1, 1), insert(1, 1), delete(1, 1), insert(2, 1)];
        let effect = fold_of(&tables, &changes);
        assert_eq!(effect.inserts, [row(1, 1), row(1, 1)]);
        assert_eq!(effect.in_order, changes[2..]);
    }

    #[test]
    fn cascading_change_is_folding_barrier() {
        let mut tables = tables_of(table_with_key().into());
        let child = TableName::new("s", "child");
        let of_child = TargetTable::from(TableSchema {
            name: child,
            ..table_with_key()
        });
        tables.set(SchemaId(1), of_child);
        let in_child = |id| Change::Insert {
            table: SchemaId(1),
            after: row(id, 1),
        };
        let cascade = |change| Change::Cascade(Box::new(change));
        let mut effect = NetEffect::default();
        // The cascade deletes the child row, which is then inserted again. Without a barrier at the cascade, this would look
        // like two inserts of the same key.
        for change in [
            insert(1, 1),
            in_child(7),
            cascade(delete(1, 1)),
            cascade(delete(2, 2)),
            in_child(7),
            insert(1, 1),
        ] {
            effect.push(&tables, change).unwrap();
        }
        let found: Vec<_> = effect
            .finish()
            .iter()
            .map(|effect| (effect.table.0, effect.inserts.len(), effect.in_order.len()))
            .collect();
        assert_eq!(found, [(0, 1, 0), (1, 1, 0), (0, 0, 2), (1, 1, 0), (0, 1, 0)]);
    }

    #[test]
    fn partial_image_stops_folding() {
        let partial = partial(None);
        let effect = fold(&[insert(1, 1), update((1, 1), (1, 2)), partial.clone(), insert(1, 3)]);
        assert_eq!(effect.inserts, [row(1, 2)]);
        assert_eq!(effect.in_order, [partial, insert(1, 3)]);
    }

    /// Returns a partial image of row 1 that contains the key and, if `value` is given, column `v`.
    fn image(value: Option<i32>) -> PartialRow {
        PartialRow {
            row: row(1, value.unwrap_or_default()),
            present: vec![if value.is_some() { 0b10 } else { 0b01 }].into(),
        }
    }

    fn partial(after: Option<i32>) -> Change {
        Change::Partial {
            table: SchemaId(0),
            before: image(None),
            after: after.map(|value| image(Some(value))),
        }
    }

    fn fold_images(table: TargetTable, changes: &[Change]) -> TableEffect {
        let mut tables = tables_of(table);
        tables.set_folded(&[SchemaId(0)]);
        fold_of(&tables, changes)
    }

    #[test]
    fn partial_images_are_overlaid() {
        let folded = |changes: &[Change]| fold_images(table_with_key().into(), changes);
        assert_eq!(folded(&[insert(1, 1), partial(Some(2))]).inserts, [row(1, 2)]);
        assert!(folded(&[insert(1, 1), partial(Some(2)), partial(None)]).is_empty());
        assert_eq!(folded(&[partial(Some(1)), partial(None)]).partials, [(image(None), None)]);
        let twice = folded(&[partial(Some(1)), partial(Some(2))]);
        assert_eq!(twice.partials, [(image(None), Some(image(Some(2))))]);
        assert!(twice.is_uncountable && !folded(&[partial(Some(1))]).is_uncountable);
        let reinserted = folded(&[partial(None), insert(1, 3)]);
        let whole = PartialRow {
            row: row(1, 3),
            present: vec![0b11].into(),
        };
        assert_eq!(reinserted.partials, [(image(None), Some(whole))]);
        assert_eq!(
            folded(&[update((1, 1), (1, 2)), partial(Some(3))]).updates,
            [(row(1, 1), row(1, 3))]
        );
    }

    #[test]
    fn partial_images_with_unique_key_keep_source_order() {
        let table = TargetTable::from(TableSchema {
            has_secondary_unique: true,
            ..table_with_key()
        });
        assert_eq!(fold_images(table, &[partial(Some(1))]).in_order, [partial(Some(1))]);
    }

    type Model = BTreeMap<i32, i32>;

    /// Turns arbitrary requested operations into changes that are valid for the model, and applies them to the model.
    fn execute(model: &mut Model, wishes: &[(u8, i32, i32)]) -> Vec<Change> {
        let mut changes = Vec::new();
        for &(wish, id, value) in wishes {
            match (wish % 4, model.get(&id).copied()) {
                (_, None) => changes.push(insert(id, value)),
                (0, Some(old)) => changes.push(delete(id, old)),
                (1, Some(old)) if !model.contains_key(&(id + 1)) => {
                    changes.push(update((id, old), (id + 1, value)));
                    model.insert(id + 1, value);
                }
                (_, Some(old)) => changes.push(update((id, old), (id, value))),
            }
            match changes.last().unwrap() {
                Change::Insert { .. } => drop(model.insert(id, value)),
                Change::Delete { .. } => drop(model.remove(&id)),
                Change::Update { after, .. } if *after == row(id, value) => drop(model.insert(id, value)),
                Change::Update { .. } | Change::Partial { .. } | Change::Cascade(_) => drop(model.remove(&id)),
            }
        }
        changes
    }

    fn read(row: &Row) -> (i32, i32) {
        let number = |at: usize| i32::from_le_bytes(row.0[at..at + 4].try_into().unwrap());
        (number(1), number(5))
    }

    fn apply(model: &mut Model, effect: &TableEffect) {
        for before in &effect.deletes {
            let (id, value) = read(before);
            assert_eq!(model.remove(&id), Some(value), "a delete finds its row");
        }
        for (before, after) in &effect.updates {
            let (id, value) = read(after);
            assert_eq!(model.insert(id, value), Some(read(before).1), "an update finds its row");
            assert_ne!(before, after);
        }
        for after in &effect.inserts {
            let (id, value) = read(after);
            assert_eq!(model.insert(id, value), None, "an insert finds no row");
        }
        for (before, after) in effect.in_order.iter().map(Change::images) {
            if let Some((id, value)) = before.map(read) {
                assert_eq!(model.remove(&id), Some(value), "an ordered change finds its row");
            }
            if let Some((id, value)) = after.map(read) {
                assert_eq!(model.insert(id, value), None, "an ordered change finds its key free");
            }
        }
    }

    proptest! {
        #[test]
        fn net_effect_equals_serial_application(
            start in proptest::collection::btree_map(0..8, 0..4, 0..8),
            wishes in proptest::collection::vec((any::<u8>(), 0..8, 0..4), 0..60),
        ) {
            let mut expected = start.clone();
            let changes = execute(&mut expected, &wishes);
            let mut found = start;
            apply(&mut found, &fold(&changes));
            prop_assert_eq!(found, expected);
        }
    }
}
