//! How a resynchronization brings a target table's definition up to date (docs/algorithms/resync.md#definition).
//!
//! All definitions here are translated for the target, unless stated otherwise.

use peer_schema::definition::compare::{Likeness, column_likeness, have_same_partitions, index_likeness};
use peer_schema::definition::{ColumnDefault, ColumnDefinition, ForeignKey, Index, TableDefinition};
use peer_schema::sql::name::has_name;
use peer_schema::table::compatibility::{can_store, column_difference};
use peer_schema::table::{Column, TableSchema};

use crate::resync::ownership::{OtherWriters, TableOwnership};
use crate::scope::online_tool::is_helper_table;

/// Whether a target table is known to sort its key as the source does. `table` is the result of `TableSchema::on_target`, and so is
/// still in the source's dialect.
pub fn has_same_order(table: &TableSchema, target: &TableDefinition) -> bool {
    let order = |definition: &TableDefinition, name: &str| {
        let column = Column::all(definition)
            .into_iter()
            .find(|column| column.name.eq_ignore_ascii_case(name))?;
        let data_type = &definition.column(name)?.data_type;
        let name = data_type.name(column.charset.is_none());
        Some(definition.server.sort_order(&name, column.collation.as_deref()))
    };
    let mut columns = table.server_sorted_columns();
    columns.all(|column| order(&table.definition, &column.name) == order(target, &column.name))
}

/// Removes the unique keys from `after` that stale rows could violate, because `current` does not enforce them yet. The key that
/// identifies the rows stays. Returns whether any was removed.
pub fn defer_unique_keys(after: &mut TableDefinition, current: &TableDefinition) -> bool {
    let row_key = after.row_key().map(|index| index.name.clone());
    let count = after.indexes.len();
    after.indexes.retain(|index| {
        !index.is_unique() || Some(&index.name) == row_key.as_ref() || current.indexes.iter().any(|own| is_same(index, own))
    });
    after.indexes.len() < count
}

fn is_same(one: &Index, other: &Index) -> bool {
    index_likeness(one, other) != Likeness::Different
}

/// Returns the two sides of the change that gives the table `current` everything in `wanted`. `known` is the definition that the job
/// gave the table earlier, if any. What only `known` has is dropped, unless it may hold the values of rows that the job does not own.
/// `shards` are the definitions that other source tables give the same table.
pub fn alignment(
    known: Option<&TableDefinition>,
    wanted: &TableDefinition,
    current: &TableDefinition,
    ownership: &TableOwnership,
    shards: &[TableDefinition],
) -> (TableDefinition, TableDefinition) {
    let is_shared = matches!(ownership.writers, OtherWriters::DisjointShards | OtherWriters::Unknown);
    let droppable = known.filter(|_| ownership.has_all_rows());
    let mut before = droppable.unwrap_or(wanted).clone();
    let mut after = wanted.clone();

    let found = Column::all(current);
    let key_columns: Vec<String> = wanted
        .row_key()
        .into_iter()
        .flat_map(Index::columns)
        .map(str::to_owned)
        .collect();
    for (column, needed) in after.columns.iter_mut().zip(Column::all(wanted)) {
        let Some(at) = found.iter().position(|own| own.name.eq_ignore_ascii_case(&needed.name)) else {
            if shards.iter().any(|shard| shard.column(&column.name).is_none()) && !has_name(&key_columns, &column.name) {
                *column = column.omissible(current.server.family);
            }
            continue;
        };
        let own = &current.columns[at];
        let old = known.and_then(|known| known.column(&column.name));
        let is_changed_on_source = old.is_some_and(|old| column_likeness(old, column) == Likeness::Different);
        let is_usable = column_difference(&needed, &found[at]).is_none();
        let is_kept = if ownership.has_all_rows() {
            // A column that was widened on the target stays so.
            is_usable && !is_changed_on_source
        } else {
            // Values that the source cannot restore are converted only as its own statement would have converted them.
            let is_lossless = can_store(&needed.kind, &found[at].kind);
            is_usable || !is_lossless && (ownership.writers != OtherWriters::None || !is_changed_on_source)
        };
        if is_kept || column_likeness(own, column) != Likeness::Different {
            column.clone_from(own);
        } else if own.is_nullable && !ownership.has_all_rows() {
            column.allow_null();
        }
        if has_name(&key_columns, &column.name) {
            column.is_nullable = false;
            column.default.take_if(|default| *default == ColumnDefault::Null);
        }
    }
    // A column that keeps the values of other rows must let this table's new rows omit it.
    for name in current.required_columns().iter().filter(|_| droppable.is_none()) {
        let is_replicated = known.into_iter().chain(shards).any(|table| table.column(name).is_some());
        let own = current
            .column(name)
            .filter(|_| is_replicated && wanted.column(name).is_none());
        after.columns.extend(own.map(|own| ColumnDefinition {
            is_nullable: true,
            ..own.clone()
        }));
    }
    let is_own = |name: &str| after.column(name).is_some() || before.column(name).is_some();
    before.columns = current.columns.iter().filter(|own| is_own(&own.name)).cloned().collect();

    // Other writers may still need a plain index that the source has dropped, but a unique key would reject the source's rows.
    let was_given = |index: &Index| known.is_some_and(|known| known.index(&index.name).is_some());
    let is_own = |own: &&Index| wanted.index(&own.name).is_some() || was_given(own) && (own.is_unique() || !is_shared);
    before.indexes = current.indexes.iter().filter(is_own).cloned().collect();
    if is_shared {
        // Unique keys are built together, and only if every writer is known to have them.
        let mut missing = (wanted.indexes.iter()).filter(|index| index.is_unique() && current.index(&index.name).is_none());
        let knows_writers = !shards.is_empty() || ownership.writers == OtherWriters::DisjointShards;
        let adds_unique = knows_writers && missing.all(|index| shards.iter().all(|shard| shard.index(&index.name).is_some()));
        let is_agreed = |index: &Index| adds_unique || !index.is_unique();
        let shared = |index: &Index| current.index(&index.name).or(is_agreed(index).then_some(index)).cloned();
        after.indexes = wanted.indexes.iter().filter_map(shared).collect();
    }
    let row_key = wanted.row_key().map(|index| &index.name);
    let has_alias = |index: &Index| {
        Some(&index.name) != row_key
            && current.index(&index.name).is_none()
            && current
                .indexes
                .iter()
                .any(|own| !is_own_name(&before, own) && is_same(index, own))
    };
    after.indexes.retain(|index| !has_alias(index));
    for index in &mut after.indexes {
        if let Some(own) = current.index(&index.name).filter(|own| is_same(index, own)) {
            index.clone_from(own);
        }
    }

    // The target needs a cascading foreign key to repeat unlogged cascades. It may have been created without the others.
    let is_present = |key: &_| current.foreign_keys.iter().any(|own| own.is_equivalent(key));
    before.foreign_keys.retain(|key| {
        if wanted.foreign_keys.contains(key) {
            is_present(key) || !wanted.cascading_keys().any(|other| other == key)
        } else {
            is_present(key) || current.foreign_keys.iter().any(|own| own.name == key.name)
        }
    });
    for key in &mut after.foreign_keys {
        // An online schema change renames the foreign keys.
        if let Some(old) = before.foreign_keys.iter().find(|old| old.is_equivalent(key)) {
            key.clone_from(old);
        }
    }
    after
        .foreign_keys
        .retain(|key| before.foreign_keys.contains(key) || !is_present(key));
    // A job that was interrupted during an online schema change may have left a foreign key on the tool's old table.
    let is_listed = |table: &TableDefinition, own: &ForeignKey| table.foreign_keys.iter().any(|key| key.parent == own.parent);
    let is_left = |own: &&ForeignKey| is_helper_table(&own.parent.table) && !is_listed(&before, own) && !is_listed(wanted, own);
    let left: Vec<ForeignKey> = current.foreign_keys.iter().filter(is_left).cloned().collect();
    before.foreign_keys.extend(left);
    after
        .checks
        .retain(|check| before.checks.contains(check) || current.checks.iter().all(|own| own.name != check.name));
    if have_same_partitions(&after, current) {
        before.partitioning.clone_from(&after.partitioning);
    }
    (before, after)
}

fn is_own_name(before: &TableDefinition, index: &Index) -> bool {
    before.index(&index.name).is_some()
}
