//! The list of the alterations that leave every published row as it is (docs/algorithms/reconciliation.md#events).

use std::mem::discriminant;

use peer_replication::contract::changed_filter;
use peer_replication::ddl::mask_guard::changed_mask;
use peer_replication::stream::{Ddl, RowEffect};
use peer_schema::definition::{ColumnDefault, ColumnDefinition, DataType, TableChange, sql_mode};
use peer_schema::table::compatibility::can_store;
use peer_schema::table::{Column, ColumnKind, SourceTable};

use crate::format::form::{ColumnForm, TableForm};
use crate::state::schedule::ChangeCause;

/// Returns what an `ALTER TABLE` may have done to the source's published values; `None` if it is known to have changed none.
/// `key` has the names of the record key's columns on the target.
pub(super) fn of_alteration(old: &SourceTable, new: &SourceTable, ddl: &Ddl, key: &[String]) -> Option<(ChangeCause, RowEffect)> {
    let intent = &ddl.intent;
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
        return Some(of_rewrite(old, new, key));
    }
    let is_redefined = |column: &ColumnDefinition| change.origin(&column.name).is_some_and(|old| old != column);
    let may_rebuild = intent.rebuilds || change.after.columns.iter().any(is_redefined);
    let is_strict = ddl
        .session
        .has_mode(sql_mode::STRICT_TRANS_TABLES | sql_mode::STRICT_ALL_TABLES);
    let is_kept = |column: &ColumnDefinition| {
        let Some(old) = change.origin(&column.name) else {
            // The records still have the values of a column that the statement has dropped and added again.
            return is_null_everywhere(column) && change.before.column(&column.name).is_none();
        };
        // A rebuild computes expressions again, and outside strict mode it replaces invalid dates with zeros.
        let has_dates = matches!(Column::from(column).kind, ColumnKind::Date | ColumnKind::DateTime { .. });
        let is_rewritten = may_rebuild && (column.generated.is_some() || has_dates && !is_strict);
        let is_zoned = change.after.zoned_columns().any(|zoned| zoned.name == column.name);
        keeps_values(old, column) && !is_rewritten && !is_zoned
    };
    let changed = change.after.columns.iter().filter(|column| !is_kept(column));
    let names: Vec<&str> = changed.filter_map(|column| published_name(new, &column.name)).collect();
    if names.iter().any(|name| key.iter().any(|own| own == name)) {
        return Some((ChangeCause::ConvertedKey, RowEffect::Rows));
    }
    (!names.is_empty()).then_some((ChangeCause::Statement, RowEffect::Values))
}

/// Like `of_alteration`, for a statement that may have changed any row.
pub(super) fn of_rewrite(old: &SourceTable, new: &SourceTable, key: &[String]) -> (ChangeCause, RowEffect) {
    let is_converted_key = |column: &ColumnDefinition| {
        published_name(new, &column.name).is_some_and(|name| key.iter().any(|own| own == name))
            && old
                .definition
                .column(&column.name)
                .is_some_and(|old| !keeps_values(old, column))
    };
    let converts_key = new.definition.columns.iter().any(is_converted_key);
    (
        if converts_key {
            ChangeCause::ConvertedKey
        } else {
            ChangeCause::Statement
        },
        RowEffect::Rows,
    )
}

/// Returns the name that a source column has on the target; `None` if the job omits it.
fn published_name<'a>(table: &'a SourceTable, column: &'a str) -> Option<&'a str> {
    match table.map.as_ref().map_or(&[][..], |map| &map.columns) {
        [] => Some(column),
        mapped => Some(&mapped.iter().find(|own| table.columns[own.at].name == column)?.name),
    }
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
