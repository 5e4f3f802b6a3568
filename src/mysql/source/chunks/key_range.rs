//! Ranges of keys as SQL, written so that the server reads them from the key's index.
//!
//! Used by `chunk_reader`. Ranges are written as `a > 1 OR (a = 1 AND b > 2)` instead of `(a, b) > (1, 2)`, because MySQL does
//! not use an index for the latter.

use crate::core::row::change::Key;
use crate::core::table::schema::{ColumnKind, RowKey, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::source::chunks::key_literal::literal;

/// The key's columns, quoted, in key order.
pub fn columns(table: &TableSchema, key: &RowKey) -> Vec<String> {
    key.columns
        .iter()
        .map(|at| quote::identifier(&table.columns[*at].name))
        .collect()
}

/// Returns the expressions that range bounds are compared with. The server compares a 64-member SET as a signed number, so a
/// value that includes the last member would sort first, although it sorts last in the index. Wrapping the column in an
/// expression corrects the order, but prevents an index range scan.
fn comparands(table: &TableSchema, key: &RowKey) -> Vec<String> {
    let names = columns(table, key).into_iter().zip(&key.columns);
    names
        .map(|(name, at)| match &table.columns[*at].kind {
            ColumnKind::Set { members } if members.len() > 63 => format!("CAST({name} AS UNSIGNED)"),
            _ => name,
        })
        .collect()
}

/// The values of a key as literals that compare as the columns do.
///
/// # Errors
/// The key does not match the table's definition.
pub fn literals(table: &TableSchema, key: &RowKey, values: &Key) -> Result<Vec<String>, Error> {
    if key.columns.len() != values.0.len() {
        return Err(Error::BadRow {
            table: table.name.to_string(),
            reason: format!(
                "a key of {} values where the index has {} columns",
                values.0.len(),
                key.columns.len()
            ),
        });
    }
    let pairs = key.columns.iter().zip(&values.0);
    pairs
        .map(|(at, value)| literal(&table.name, &table.columns[*at], value))
        .collect()
}

/// Returns the condition `low < key AND key <= high`, omitting a bound that is `None`.
///
/// # Errors
/// A key does not match the table's definition.
pub fn condition(table: &TableSchema, key: &RowKey, low: Option<&Key>, high: Option<&Key>) -> Result<String, Error> {
    let columns = comparands(table, key);
    let mut parts = Vec::new();
    if let Some(low) = low {
        parts.push(bound(&columns, &literals(table, key, low)?, ">", ">"));
    }
    if let Some(high) = high {
        parts.push(bound(&columns, &literals(table, key, high)?, "<", "<="));
    }
    Ok(if parts.is_empty() {
        "TRUE".into()
    } else {
        parts.join(" AND ")
    })
}

/// Expands a lexicographic comparison into AND and OR terms. `last` is the operator for the last column, and `inner` is the
/// operator for all earlier columns.
fn bound(columns: &[String], values: &[String], inner: &str, last: &str) -> String {
    let pairs = columns.iter().zip(values).rev();
    let mut sql = String::new();
    for (column, value) in pairs {
        sql = if sql.is_empty() {
            format!("{column} {last} {value}")
        } else {
            // The first term is logically redundant, but lets the optimizer use a single index range.
            format!("({column} {inner}= {value} AND ({column} {inner} {value} OR ({column} = {value} AND {sql})))")
        };
    }
    sql
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn composite_boundary_expands_per_column() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(bound(&names(&["`a`"]), &names(&["1"]), "<", "<="), "`a` <= 1");
        assert_eq!(
            bound(&names(&["`a`", "`b`"]), &names(&["1", "2"]), ">", ">"),
            "(`a` >= 1 AND (`a` > 1 OR (`a` = 1 AND `b` > 2)))"
        );
    }
}
