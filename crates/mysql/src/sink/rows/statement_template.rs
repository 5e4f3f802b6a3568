//! The fixed text around the rows of each kind of statement, and the form in which each row is written.
//!
//! `statement` creates the templates once per table and fills in the rows. This module handles no values.

use peer_replication::apply::RowCheck;
use peer_schema::quote;
use peer_schema::table::{ColumnKind, TargetTable};

#[derive(Clone, Debug)]
pub(crate) struct StatementTemplate {
    pub(crate) operation: &'static str,
    pub(crate) head: String,
    pub(crate) separator: &'static str,
    pub(crate) tail: String,
    /// Number of affected rows that the server reports for each row of the statement.
    pub(crate) count: u64,
    pub(crate) row: RowSyntax,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum RowSyntax {
    /// All columns that are written: `(1,'a')`.
    Whole,
    Key,
    KeyCondition,
    /// A condition that matches the key and compares every column byte by byte.
    Image,
}

/// Returns the start of the statement, with IGNORE after its first word if `is_ignored` is true. IGNORE allows the empty ENUM
/// value to be stored. It also turns other errors into warnings; see `CheckedStatement::empty_enums`.
pub(super) fn with_ignore(head: &str, is_ignored: bool) -> String {
    let (verb, rest) = head.split_at(6);
    format!("{verb}{}{rest}", if is_ignored { " IGNORE" } else { "" })
}

/// Deletes rows by key.
pub(super) fn delete_template(table: &TargetTable, name: &str, key_list: &str) -> StatementTemplate {
    by_key(table, "delete", &format!("DELETE FROM {name} USING {name}"), key_list)
}

/// Counts rows by key; `TableSql::lock` completes the statement.
pub(super) fn lock_template(table: &TargetTable, name: &str, key_list: &str, check: RowCheck) -> StatementTemplate {
    let verb = format!("SELECT COUNT(*) INTO @peer_rows FROM {name}");
    let by_key = by_key(table, "lock", &verb, key_list);
    match check {
        RowCheck::Key => by_key,
        RowCheck::Image => StatementTemplate {
            head: format!("{} ", on_index(table, &verb)),
            separator: " OR ",
            tail: String::new(),
            row: RowSyntax::Image,
            ..by_key
        },
    }
}

pub(super) fn on_index(table: &TargetTable, verb: &str) -> String {
    let index = table.key.as_ref().map_or(String::new(), |key| quote::identifier(&key.index));
    format!("{verb} FORCE INDEX ({index}) WHERE")
}

/// Selects rows by key, using the key's index. In a tuple comparison, an ENUM or SET never equals a number (tried on 9.7: no row
/// found). Keys with such columns are therefore written as individual conditions, which costs twice as much per row.
pub(super) fn by_key(table: &TargetTable, operation: &'static str, verb: &str, key_list: &str) -> StatementTemplate {
    let key_columns = table.key.as_ref().map_or(&[][..], |key| &key.columns);
    let is_by_number = |at: &usize| matches!(table.columns[*at].kind, ColumnKind::Enum { .. } | ColumnKind::Set { .. });
    let from = on_index(table, verb);
    let (head, separator, tail, row) = if key_columns.iter().any(is_by_number) {
        (format!("{from} "), " OR ", "", RowSyntax::KeyCondition)
    } else {
        (format!("{from} ({key_list}) IN ("), ",", ")", RowSyntax::Key)
    };
    StatementTemplate {
        operation,
        head,
        separator,
        tail: tail.into(),
        count: 1,
        row,
    }
}
