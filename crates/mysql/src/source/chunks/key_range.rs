//! Ranges of keys as SQL, written so that the server reads them from the key's index.
//!
//! Used by `chunk_reader`. Ranges are written as `a > 1 OR (a = 1 AND b > 2)` instead of `(a, b) > (1, 2)`, because MySQL does
//! not use an index for the latter. Nor does it use one for an inequality of an ENUM or SET, so their values are listed instead.

use std::ops::Range;

use itertools::{Itertools, izip};
use peer_schema::quote;
use peer_schema::row::Key;
use peer_schema::table::{ColumnKind, RowKey, TableSchema};

use crate::error::Error;
use crate::source::chunks::key_literal::literal;

/// Maximum number of values that are listed for an ENUM or SET column. A longer list could exceed the memory of the range optimizer.
const LISTED_MAX: u64 = 4096;

/// The value of one key column.
struct KeyValueSql {
    literal: String,
    /// The condition that the column has this value.
    equality: String,
}

/// A key column in a range.
struct RangeColumn<'a> {
    name: &'a str,
    /// The values that the rows in question can have, for an ENUM or SET; `None` at an end that is unknown.
    least: Option<u64>,
    greatest: Option<u64>,
}

impl RangeColumn<'_> {
    /// Returns the comparison with a literal. `operator` is one of `<`, `<=`, `>` and `>=`.
    fn compare(&self, operator: &str, value: &str) -> String {
        let listed = value.parse::<u64>().ok().and_then(|number| {
            let (first, last) = if operator.starts_with('<') {
                (self.least?, number)
            } else {
                (number, self.greatest?)
            };
            let is_listed = |other: &u64| *other != number || operator.ends_with('=');
            (last.checked_sub(first)? < LISTED_MAX).then(|| (first..=last).filter(is_listed).join(", "))
        });
        match listed {
            None => format!("{} {operator} {value}", self.name),
            Some(values) if values.is_empty() => "FALSE".into(),
            Some(values) => format!("{} IN ({values})", self.name),
        }
    }
}

/// The key's columns, quoted, in key order.
pub(crate) fn columns(table: &TableSchema, key: &RowKey) -> Vec<String> {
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
pub(crate) fn literals(table: &TableSchema, key: &RowKey, values: &Key) -> Result<Vec<String>, Error> {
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
    range(table, key, low, high, fixed_columns(key, low, high), false)
}

/// Returns the conditions with which to search a range that may be most of the table, each with its `fixed_columns`. A later one is
/// needed only if the earlier one has too few rows. They may omit rows with ENUM or SET values that `table` does not define, as a
/// wider column on a target can have.
pub(crate) fn search_conditions(
    table: &TableSchema,
    key: &RowKey,
    low: Option<&Key>,
    high: Option<&Key>,
) -> Result<Vec<(String, usize)>, Error> {
    let fixed = fixed_columns(key, low, high);
    let mut conditions = Vec::new();
    // The server may answer a list of values, or an order in two directions, by reading far more than the range. So the rows that
    // share such a column's value with `low` are searched first.
    let last_run = runs(table, key).last().map_or(0, |run| run.start);
    let is_shared = |at: &usize| *at < last_run || greatest_defined(&table.columns[key.columns[*at]].kind).is_some();
    if let (Some(at), Some(_), None) = ((0..key.columns.len() - 1).rfind(is_shared), low, high) {
        conditions.push((range(table, key, low, None, at + 1, true)?, at + 1));
    }
    conditions.push((range(table, key, low, high, fixed, true)?, fixed));
    Ok(conditions)
}

/// Returns the condition that the key's columns at the positions `part` have these values.
pub(crate) fn equalities(table: &TableSchema, key: &RowKey, values: &Key, part: Range<usize>) -> Result<String, Error> {
    Ok(key_values(table, key, values)?[part]
        .iter()
        .map(|value| &value.equality)
        .join(" AND "))
}

fn key_values(table: &TableSchema, key: &RowKey, values: &Key) -> Result<Vec<KeyValueSql>, Error> {
    let parts = izip!(comparands(table, key), literals(table, key, values)?, &key.columns, &values.0);
    let parts = parts.map(|(name, literal, at, bytes)| {
        // On MySQL, `=` matches no row with a legacy value, whereas a closed range does.
        let equality = if table.columns[*at].is_legacy_value(bytes) {
            format!("{name} >= {literal} AND {name} <= {literal}")
        } else {
            format!("{name} = {literal}")
        };
        KeyValueSql { literal, equality }
    });
    Ok(parts.collect())
}

/// Splits the positions of the key's columns into runs that the index sorts in one direction.
pub(crate) fn runs(table: &TableSchema, key: &RowKey) -> Vec<Range<usize>> {
    let parts = table.definition.index(&key.index).map_or(&[][..], |index| &index.parts);
    let is_descending = |at: usize| parts.get(at).is_some_and(|part| part.is_descending);
    let turns = (1..key.columns.len()).filter(|at| is_descending(*at) != is_descending(at - 1));
    let ends = [0].into_iter().chain(turns).chain([key.columns.len()]);
    ends.tuple_windows().map(|(start, end)| start..end).collect()
}

/// Returns the number of leading key columns that have the same value in all rows of a range. They must be omitted from ORDER BY: the
/// server does not recognize an ENUM that is compared with a number as constant, and would sort the range.
pub(crate) fn fixed_columns(key: &RowKey, low: Option<&Key>, high: Option<&Key>) -> usize {
    let pairs = low.zip(high).into_iter().flat_map(|(low, high)| low.0.iter().zip(&high.0));
    pairs
        .take(key.columns.len() - 1)
        .take_while(|(low, high)| low == high)
        .count()
}

fn greatest_defined(kind: &ColumnKind) -> Option<u64> {
    match kind {
        ColumnKind::Enum { members } => Some(members.len() as u64),
        ColumnKind::Set { members } => Some(u64::MAX >> (64 - members.len().clamp(1, 64))),
        _ => None,
    }
}

/// The first `shared` columns have the values of `low`.
fn range(
    table: &TableSchema,
    key: &RowKey,
    low: Option<&Key>,
    high: Option<&Key>,
    shared: usize,
    is_search: bool,
) -> Result<String, Error> {
    let names = comparands(table, key);
    let lows = low.map(|low| key_values(table, key, low)).transpose()?;
    let highs = high.map(|high| key_values(table, key, high)).transpose()?;
    let column = |at: usize| {
        let defined = greatest_defined(&table.columns[key.columns[at]].kind);
        // The bounds limit only the first column in which they differ.
        let limit = |values: &Option<Vec<KeyValueSql>>| values.as_ref().filter(|_| at == shared)?[at].literal.parse().ok();
        RangeColumn {
            name: &names[at],
            least: defined.map(|_| limit(&lows).unwrap_or(0)),
            greatest: defined.and_then(|defined| limit(&highs).or(is_search.then_some(defined))),
        }
    };
    let columns: Vec<RangeColumn<'_>> = (shared..names.len()).map(column).collect();
    let mut parts = Vec::new();
    if let Some(low) = low.filter(|_| shared > 0) {
        parts.push(equalities(table, key, low, 0..shared)?);
    }
    parts.extend(lows.iter().map(|values| bound(&columns, &values[shared..], ">", ">")));
    parts.extend(highs.iter().map(|values| bound(&columns, &values[shared..], "<", "<=")));
    Ok(if parts.is_empty() {
        "TRUE".into()
    } else {
        parts.join(" AND ")
    })
}

/// Expands a lexicographic comparison into AND and OR terms. `last` is the operator for the last column, and `inner` is the
/// operator for all earlier columns.
fn bound(columns: &[RangeColumn<'_>], values: &[KeyValueSql], inner: &str, last: &str) -> String {
    let pairs = columns.iter().zip(values).rev();
    let mut sql = String::new();
    for (column, KeyValueSql { literal, equality }) in pairs {
        sql = if sql.is_empty() {
            column.compare(last, literal)
        } else {
            // The first term is logically redundant, but lets the optimizer use a single index range.
            let within = column.compare(&format!("{inner}="), literal);
            let beyond = column.compare(inner, literal);
            format!("({within} AND ({beyond} OR ({equality} AND {sql})))")
        };
    }
    sql
}

#[cfg(test)]
mod tests {
    use peer_schema::definition::TableDefinition;
    use peer_schema::fixtures::parsed;
    use peer_schema::sql::name::TableName;

    use super::*;

    fn table(columns: &str) -> (TableSchema, RowKey) {
        let table = TableSchema::defined(
            TableName::new("s", "t"),
            TableDefinition::clone(&parsed(&format!("CREATE TABLE `t` ({columns})"))),
        );
        let key = table.key.clone().unwrap();
        (table, key)
    }

    fn key(first: u8, second: u8) -> Key {
        Key(vec![vec![first], vec![second]])
    }

    #[test]
    fn composite_boundary_expands_per_column() {
        let (table, index) = table("`a` tinyint NOT NULL, `b` tinyint NOT NULL, PRIMARY KEY (`a`,`b` DESC)");
        assert_eq!(
            condition(&table, &index, Some(&key(1, 2)), None).unwrap(),
            "(`a` >= 1 AND (`a` > 1 OR (`a` = 1 AND `b` > 2)))"
        );
        assert_eq!(runs(&table, &index), [0..1, 1..2]);
    }

    #[test]
    fn enum_values_are_listed_only_up_to_a_known_limit() {
        let (table, index) = table("`e` enum('x','y','z') NOT NULL, `b` tinyint NOT NULL, PRIMARY KEY (`e`,`b`)");
        let low = key(2, 5);
        assert_eq!(
            condition(&table, &index, Some(&low), Some(&key(2, 9))).unwrap(),
            "`e` = 2 AND `b` > 5 AND `b` <= 9"
        );
        assert_eq!(
            search_conditions(&table, &index, Some(&low), None).unwrap(),
            [
                ("`e` = 2 AND `b` > 5".into(), 1),
                ("(`e` IN (2, 3) AND (`e` IN (3) OR (`e` = 2 AND `b` > 5)))".into(), 0)
            ]
        );
        assert!(condition(&table, &index, Some(&low), None).unwrap().contains("`e` > 2"));
    }
}
