//! Which rows of a group may be written while earlier groups are still in flight (docs/algorithms/fenced-commit.md#parallel).
//!
//! Used by `peer_mysql::sink::writer::commit_queue`. Rows are identified by a hash of their key, which is safe because a hash
//! collision only makes a row wait unnecessarily.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use peer_schema::row::key::KeyOrder;
use peer_schema::row::{Change, Row, RowError};
use peer_schema::sql::name::TableName;

use crate::apply::group_tables::{GroupTable, GroupTables};
use crate::apply::net_effect::TableEffect;

/// What a group writes.
#[derive(Debug, Default)]
pub struct WriteSet {
    /// The hashed keys that the group writes in each target table. `None` means that the group may affect any row of that table.
    tables: HashMap<TableName, Option<HashSet<u64>>>,
    /// The group may write any row of any table.
    is_barrier: bool,
}

/// The effects of a group, divided by when they may execute.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// Effects that are independent of all groups in flight, and may run immediately.
    pub early: Vec<TableEffect>,
    /// Effects that must wait until the groups in flight are committed.
    pub late: Vec<TableEffect>,
}

/// Splits a group's `effects` into those that may run now and those that must wait for the groups in flight. Also returns the
/// group's own write set.
///
/// # Errors
/// A row cannot be decoded with the layout of its table.
pub fn schedule(
    effects: &[TableEffect],
    tables: &GroupTables,
    in_flight: &[&WriteSet],
) -> Result<(Schedule, WriteSet), RowError> {
    let mut schedule = Schedule::default();
    let mut own = WriteSet::default();
    let is_after_barrier = in_flight.iter().any(|other| other.is_barrier);
    for effect in effects {
        let cascades = effect.in_order.iter().any(|change| matches!(change, Change::Cascade(_)));
        let table = tables.get(effect.table);
        let Some(table) = table.filter(|table| !cascades && !own.tables.contains_key(&table.schema.name)) else {
            let early = Vec::new();
            let late = effects.to_vec();
            own.is_barrier = true;
            return Ok((Schedule { early, late }, own));
        };
        let name = &table.schema.name;
        let earlier = in_flight.iter().filter_map(|other| other.tables.get(name));
        let earlier: Option<Vec<&HashSet<u64>>> = earlier.map(Option::as_ref).collect();
        let is_confined = is_confined_to_keys(effect, table)?;
        let earlier = earlier.filter(|earlier| !is_after_barrier && (is_confined || earlier.is_empty()));
        let mut keys = is_confined.then(|| HashSet::with_capacity(effect.rows()));
        let is_free = |key| {
            earlier
                .as_ref()
                .is_some_and(|all| !all.iter().any(|keys| keys.contains(&key)))
        };
        let [early, late] = match &mut keys {
            Some(keys) if table.schema.key.is_some() => split(effect, table, keys, is_free)?,
            _ if earlier.is_some() => [effect.clone(), TableEffect::new(effect.table)],
            _ => [TableEffect::new(effect.table), effect.clone()],
        };
        schedule.early.extend((!early.is_empty()).then_some(early));
        schedule.late.extend((!late.is_empty()).then_some(late));
        own.tables.insert(name.clone(), keys);
    }
    Ok((schedule, own))
}

/// Returns whether the effect can only conflict with changes to rows that have byte-identical keys. This is false if the
/// effect may free a unique value, or may free a key that equals a different key under the column's collation.
fn is_confined_to_keys(effect: &TableEffect, table: &GroupTable) -> Result<bool, RowError> {
    let schema = &table.schema;
    if !effect.in_order.is_empty() {
        return Ok(false);
    }
    if !schema.has_secondary_unique && KeyOrder::of(schema) == KeyOrder::Rust {
        return Ok(true);
    }
    for (before, after) in &effect.updates {
        if table.changes_unique_value(before, after)? {
            return Ok(false);
        }
    }
    Ok(effect.deletes.is_empty() && effect.passing.is_none() && effect.partials.iter().all(|(_, after)| after.is_some()))
}

/// Partitions the rows by whether `is_free` accepts their hashed key. Adds the keys of all rows to `keys`.
fn split<'a>(
    effect: &'a TableEffect,
    table: &GroupTable,
    keys: &mut HashSet<u64>,
    is_free: impl Fn(u64) -> bool,
) -> Result<[TableEffect; 2], RowError> {
    let mut values = Vec::new();
    let mut part_of = |row: &'a Row| {
        table.layout.split(&row.0, &mut values)?;
        let mut hasher = DefaultHasher::new();
        for at in table.schema.key.iter().flat_map(|key| &key.columns) {
            values[*at].hash(&mut hasher);
        }
        let key = hasher.finish();
        keys.insert(key);
        Ok::<_, RowError>(usize::from(!is_free(key)))
    };
    let mut parts = [(); 2].map(|()| TableEffect {
        is_uncountable: effect.is_uncountable,
        ..TableEffect::new(effect.table)
    });
    for row in &effect.deletes {
        parts[part_of(row)?].deletes.push(row.clone());
    }
    // The `passing` row is inserted and deleted again, which must happen after any delete of the same key. So always schedule it
    // late.
    if let Some(row) = &effect.passing {
        part_of(row)?;
        parts[1].passing = Some(row.clone());
    }
    for partial in &effect.partials {
        parts[part_of(&partial.0.row)?].partials.push(partial.clone());
    }
    for update in &effect.updates {
        parts[part_of(&update.0)?].updates.push(update.clone());
    }
    for row in &effect.inserts {
        parts[part_of(row)?].inserts.push(row.clone());
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::{row, table_with_key};
    use peer_schema::table::{SchemaId, TableSchema, TargetTable};

    use super::*;

    fn effect(deletes: &[i32], updates: &[i32], inserts: &[i32]) -> TableEffect {
        let rows = |ids: &[i32]| ids.iter().map(|id| row(*id, 0)).collect();
        TableEffect {
            deletes: rows(deletes),
            updates: updates.iter().map(|id| (row(*id, 0), row(*id, 1))).collect(),
            inserts: rows(inserts),
            ..TableEffect::new(SchemaId(0))
        }
    }

    fn in_order(change: Change) -> TableEffect {
        TableEffect {
            in_order: vec![change],
            ..TableEffect::new(SchemaId(0))
        }
    }

    fn delete(id: i32) -> Change {
        let table = SchemaId(0);
        let before = row(id, 0);
        Change::Delete { table, before }
    }

    fn after(table: &TargetTable, earlier: TableEffect, later: &TableEffect) -> Schedule {
        let mut tables = GroupTables::default();
        tables.set(SchemaId(0), table.clone());
        let name = TableName::new("s", "other");
        tables.set(
            SchemaId(1),
            TargetTable::from(TableSchema {
                name,
                ..TableSchema::clone(table)
            }),
        );
        let (_, in_flight) = schedule(&[earlier], &tables, &[]).unwrap();
        schedule(std::slice::from_ref(later), &tables, &[&in_flight]).unwrap().0
    }

    #[test]
    fn only_overlapping_rows_wait() {
        let found = after(
            &table_with_key().into(),
            effect(&[1], &[2], &[3]),
            &effect(&[2, 4], &[3, 5], &[1, 6]),
        );
        assert_eq!(found.early, [effect(&[4], &[5], &[6])]);
        assert_eq!(found.late, [effect(&[2], &[3], &[1])]);
    }

    #[test]
    fn insert_waits_for_possible_unique_conflict() {
        let table = TargetTable::from(TableSchema {
            has_secondary_unique: true,
            ..table_with_key()
        });
        let inserting = effect(&[], &[], &[9]);
        assert!(after(&table, effect(&[1], &[], &[]), &inserting).early.is_empty());
        assert!(after(&table, effect(&[], &[1], &[]), &inserting).early.is_empty());
        assert!(after(&table, effect(&[], &[], &[1]), &inserting).late.is_empty());
        assert!(after(&table, inserting, &effect(&[1], &[], &[])).early.is_empty());
    }

    #[test]
    fn without_a_key_only_inserts_are_independent() {
        let table = TargetTable::from(TableSchema {
            key: None,
            ..table_with_key()
        });
        let inserting = effect(&[], &[], &[1]);
        assert!(after(&table, inserting.clone(), &inserting).late.is_empty());
        assert!(after(&table, in_order(delete(1)), &inserting).early.is_empty());
        assert!(after(&table, inserting, &in_order(delete(1))).early.is_empty());
    }

    #[test]
    fn cascade_is_barrier_for_all_tables() {
        let table = TargetTable::from(table_with_key());
        let cascade = in_order(Change::Cascade(Box::new(delete(1))));
        let other = TableEffect {
            table: SchemaId(1),
            ..effect(&[], &[], &[7])
        };
        assert!(after(&table, cascade.clone(), &other).early.is_empty());
        assert!(after(&table, other.clone(), &cascade).early.is_empty());
        assert!(after(&table, in_order(delete(1)), &other).late.is_empty());
    }
}
