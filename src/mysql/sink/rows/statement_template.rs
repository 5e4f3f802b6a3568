//! The fixed parts around the rows of one kind of statement, and how each row is written between them.
//!
//! Made once per table by `statement`, which fills the rows in. Knows no values.

use crate::core::table::schema::{ColumnKind, TableSchema};
use crate::mysql::quote;

#[derive(Clone, Debug)]
pub(crate) struct StatementTemplate {
    pub(crate) operation: &'static str,
    pub(crate) head: String,
    pub(crate) separator: &'static str,
    pub(crate) tail: String,
    /// Affected rows per row.
    pub(crate) count: u64,
    pub(crate) row: RowForm,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum RowForm {
    /// All columns that are written: `(1,'a')`.
    Whole,
    Key,
    KeyCondition,
    /// The key and every column, byte by byte.
    Image,
}

/// The statement's beginning with IGNORE behind its first word. It lets the empty value of an ENUM in; a row that is there
/// already is then skipped, which the count tells.
pub(super) fn ignoring(head: &str, is_ignored: bool) -> String {
    let (verb, rest) = head.split_at(6);
    format!("{verb}{}{rest}", if is_ignored { " IGNORE" } else { "" })
}

/// Rows by key on the key's own index. Compared in a tuple, ENUM and SET never equal a number (tried on 9.7: no row found),
/// so their keys become conditions, at twice the price per row.
pub(super) fn delete_form(table: &TableSchema, name: &str, key_list: &str) -> StatementTemplate {
    let index = table.key.as_ref().map_or(String::new(), |key| quote::identifier(&key.index));
    let key_columns = table.key.as_ref().map_or(&[][..], |key| &key.columns);
    let is_by_number = |at: &usize| matches!(table.columns[*at].kind, ColumnKind::Enum { .. } | ColumnKind::Set { .. });
    let from = format!("DELETE FROM {name} USING {name} FORCE INDEX ({index}) WHERE");
    let (head, separator, tail, row) = if key_columns.iter().any(is_by_number) {
        (format!("{from} "), " OR ", "", RowForm::KeyCondition)
    } else {
        (format!("{from} ({key_list}) IN ("), ",", ")", RowForm::Key)
    };
    StatementTemplate {
        operation: "delete",
        head,
        separator,
        tail: tail.into(),
        count: 1,
        row,
    }
}

/// Rows by key, each only when all of it is as it was.
pub(super) fn delete_exact_form(table: &TableSchema, name: &str) -> StatementTemplate {
    let index = table.key.as_ref().map_or(String::new(), |key| quote::identifier(&key.index));
    StatementTemplate {
        operation: "delete",
        head: format!("DELETE FROM {name} USING {name} FORCE INDEX ({index}) WHERE "),
        separator: " OR ",
        tail: String::new(),
        count: 1,
        row: RowForm::Image,
    }
}
