//! How a resynchronization brings a target table's definition up to date (docs/algorithms/resync.md#definition).
//!
//! All definitions here are translated for the target, unless stated otherwise.

use peer_schema::definition::compare::{Likeness, index_likeness};
use peer_schema::definition::{Index, TableDefinition};
use peer_schema::sql::name::{has_name, is_helper_table};
use peer_schema::table::{Column, SourceTable, TargetTable};

use crate::ddl::policy::{DdlAction, DdlPolicy};
use crate::diagnostic::Diagnostic;
use crate::scope::{TableSelector, with_map};
use crate::stream::DdlKind;

/// Whether a target table is known to sort its key as the source does. `table` is still in the source's dialect.
pub fn has_same_order(table: &TargetTable, target: &TableDefinition) -> bool {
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
pub(crate) fn defer_unique_keys(after: &mut TableDefinition, current: &TableDefinition) -> bool {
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

/// Returns the source table without the columns whose addition `on_ddl` skips. `known` is its recorded definition.
///
/// # Errors
/// The table's rule needs such a column.
pub(crate) fn without_skipped_columns(
    known: &SourceTable,
    table: SourceTable,
    policy: &DdlPolicy,
    wanted: &TableSelector,
) -> Result<SourceTable, Vec<Diagnostic>> {
    if policy.action(DdlKind::AlterTable) != DdlAction::Skip {
        return Ok(table);
    }
    let was_left_out = |name: &str| known.map.as_ref().is_some_and(|map| has_name(&map.left_out, name));
    let names = table.columns.iter().map(|column| column.name.clone());
    let left_out: Vec<String> = names
        .filter(|name| known.definition.column(name).is_none() || was_left_out(name))
        .collect();
    with_map(table, wanted, &left_out)
}

/// Returns the target's names of the columns that the source has lost since `known`, and that `on_ddl` does not let the job drop.
pub(crate) fn protected_columns(known: &SourceTable, table: &SourceTable, policy: &DdlPolicy) -> Vec<String> {
    if policy.action(DdlKind::DropColumn) == DdlAction::Apply {
        return Vec::new();
    }
    let mapped = known.map.as_ref().map_or(&[][..], |map| &map.columns);
    let lost = known
        .columns
        .iter()
        .enumerate()
        .filter(|(_, column)| table.definition.column(&column.name).is_none());
    lost.map(|(at, column)| {
        mapped
            .iter()
            .find(|own| own.at == at)
            .map_or(&column.name, |own| &own.name)
            .clone()
    })
    .collect()
}

/// Adjusts the two definitions of a source table to what a resynchronization may change in the table `current`.
pub(crate) fn restrict_to_policy(
    recorded: &mut TableDefinition,
    wanted: &mut TableDefinition,
    current: &TableDefinition,
    policy: &DdlPolicy,
) {
    let skips = |kind| {
        [kind, DdlKind::AlterTable]
            .iter()
            .any(|kind| policy.action(*kind) == DdlAction::Skip)
    };
    if skips(DdlKind::DropIndex) {
        recorded
            .indexes
            .retain(|index| index.is_unique() || wanted.index(&index.name).is_some());
    }
    if skips(DdlKind::CreateIndex) {
        let row_key = wanted.row_key().cloned();
        wanted
            .indexes
            .retain(|index| current.index(&index.name).is_some() || row_key.as_ref() == Some(index));
    }
    // A job that was interrupted during an online schema change may have left a foreign key on the tool's old table.
    let left = current.foreign_keys.iter().filter(|key| is_helper_table(&key.parent.table));
    recorded.foreign_keys.extend(left.cloned());
}
