//! The list of the alterations that leave every published row as it is (docs/algorithms/reconciliation.md#events).

use std::mem::discriminant;

use peer_replication::contract::changed_filter;
use peer_replication::ddl::mask_guard::changed_mask;
use peer_replication::stream::RowEffect;
use peer_schema::definition::{ChangeIntent, ColumnDefault, ColumnDefinition, DataType, TableChange};
use peer_schema::table::compatibility::can_store;
use peer_schema::table::{Column, TableSchema};

use crate::format::form::{ColumnForm, TableForm};

/// Returns what an `ALTER TABLE` may have done to the source's published values; `None` if it is known to have changed none.
pub(super) fn of_alteration(old: &TableSchema, new: &TableSchema, intent: &ChangeIntent) -> Option<RowEffect> {
    let change = TableChange {
        before: &old.definition,
        after: &new.definition,
        intent,
    };
    let partitions = change.before.partitioning.as_ref().zip(change.after.partitioning.as_ref());
    let keeps_rows = !intent.removes_rows()
        && !partitions.is_some_and(|(old, new)| old.lists_more_than(new))
        && !intent.ignores_errors
        && change.before.engine == change.after.engine
        && changed_filter(old, new, intent).is_none()
        && changed_mask(old, new, intent).is_none();
    if !keeps_rows {
        return Some(RowEffect::Rows);
    }
    let is_published = |column: &ColumnDefinition| new.is_replicated(&column.name);
    // A generated column may read the columns that the job omits.
    let needs_all = change
        .after
        .columns
        .iter()
        .any(|column| column.generated.is_some() && is_published(column));
    let effect = |column: &ColumnDefinition| {
        let is_zoned = change.after.zoned_columns().any(|zoned| zoned.name == column.name);
        let is_kept = match change.origin(&column.name) {
            Some(old) => keeps_values(old, column) && !is_zoned,
            // The records still have the values of a column that the statement has dropped and added again.
            None => is_null_everywhere(column) && change.before.column(&column.name).is_none(),
        };
        let mut unique = change.after.indexes.iter().filter(|index| index.is_unique());
        let may_be_in_key = unique.any(|index| index.columns().any(|name| name == column.name));
        match (is_kept, may_be_in_key) {
            (true, _) => None,
            (false, true) => Some(RowEffect::Rows),
            (false, false) => Some(RowEffect::Values),
        }
    };
    let columns = change.after.columns.iter().filter(|column| needs_all || is_published(column));
    columns.filter_map(effect).max()
}

/// Returns how the records of unchanged rows differ between two forms; `None` if they do not.
pub(super) fn of_forms(old: &TableForm, new: &TableForm) -> Option<RowEffect> {
    if old.key != new.key {
        return Some(RowEffect::Keys);
    }
    let is_kept = |column: &ColumnForm| new.column(&column.name).is_some_and(|new| new.shape == column.shape);
    (!old.columns.iter().all(is_kept)).then_some(RowEffect::Values)
}

fn keeps_values(old: &ColumnDefinition, new: &ColumnDefinition) -> bool {
    let (before, after) = (Column::from(old), Column::from(new));
    // A conversion may round a FLOAT(M,D), or pad a CHAR.
    let is_widened = match old.data_type {
        DataType::Float { .. } => false,
        DataType::Char(_) => discriminant(&old.data_type) == discriminant(&new.data_type),
        _ => true,
    };
    old.name == new.name
        && (old.data_type == new.data_type || is_widened && can_store(&after.kind, &before.kind))
        && before.charset == after.charset
        && (new.is_nullable || !old.is_nullable)
        && (old.is_auto_increment || !new.is_auto_increment)
        && old.generated == new.generated
}

fn is_null_everywhere(column: &ColumnDefinition) -> bool {
    column.is_nullable
        && matches!(column.default, None | Some(ColumnDefault::Null))
        && column.generated.is_none()
        && !column.is_auto_increment
}
