//! A table's AUTO_INCREMENT counter: where it appears in the definition, and which rows advanced it.
//!
//! The counter cannot be derived from the existing rows, because deleted rows have consumed values too. The target must not
//! reuse those values after it takes over from the source. Used by `core::apply::net_effect` for rows that were inserted and
//! deleted again, by `core::copy::table_copy` for changes during a copy, and by `mysql::sink::tables::counters`, which sets
//! the counter. Values that no committed row ever had are not replicated.

use crate::core::row::change::Row;
use crate::core::row::layout::{RowError, RowLayout};
use crate::core::row::value::Value;
use crate::core::table::definition::identifier_bytes;
use crate::core::table::schema::{ColumnKind, TableSchema};

const OPTION: &str = " AUTO_INCREMENT=";

/// Returns the next AUTO_INCREMENT value as `SHOW CREATE TABLE` prints it; `None` if the table has no counter, or never had a
/// row.
pub(crate) fn next_value(create_sql: &str) -> Option<u64> {
    let (_, options) = create_sql.split_at(create_sql.rfind("\n)")?);
    let (_, number) = split_at_string(options).0.split_once(OPTION)?;
    let digits = number.bytes().take_while(u8::is_ascii_digit).count();
    number[..digits].parse().ok()
}

/// Returns the definition with a different next AUTO_INCREMENT value.
pub(crate) fn with_next_value(create_sql: &str, next: u64) -> String {
    let options_at = create_sql.rfind("\n)").map_or(create_sql.len(), |at| at + 2);
    let (columns, options) = create_sql.split_at(options_at);
    let (options, texts) = split_at_string(options);
    let rest = match options.split_once(OPTION) {
        Some((before, number)) => format!("{before}{}", number.trim_start_matches(|digit: char| digit.is_ascii_digit())),
        None => options.to_owned(),
    };
    format!("{columns}{OPTION}{next}{rest}{texts}")
}

/// Splits the definition just before its first quoted string, so that text in a comment is not mistaken for an option.
fn split_at_string(definition: &str) -> (&str, &str) {
    definition.split_at(definition.find('\'').unwrap_or(definition.len()))
}

/// Returns the next AUTO_INCREMENT value of `now` if its definition is otherwise identical to `known`, and `None` if it is not.
pub(crate) fn changed_value(known: &TableSchema, now: &TableSchema) -> Option<u64> {
    let next = next_value(&now.create_sql)?;
    let aligned = |table: &TableSchema| TableSchema {
        create_sql: with_next_value(&table.create_sql, 0),
        ..table.clone()
    };
    (aligned(known) == aligned(now)).then_some(next)
}

/// Returns the AUTO_INCREMENT column; `None` if there is none.
pub(crate) fn counter_column(table: &TableSchema) -> Option<usize> {
    let is_counted = |line: &&str| {
        line.starts_with("  `")
            && split_at_string(line)
                .0
                .trim_end_matches(',')
                .split(' ')
                .any(|word| word == "AUTO_INCREMENT")
    };
    let line = table.create_sql.lines().find(is_counted)?.trim_start();
    let name = &line[1..identifier_bytes(line)? - 1];
    let is_it = |name_of: &str| name_of.replace('`', "``") == name;
    let at = table.columns.iter().position(|column| is_it(&column.name))?;
    matches!(table.columns[at].kind, ColumnKind::Int { .. }).then_some(at)
}

/// Returns the row's value in this column; 0 if the row has no positive value.
///
/// # Errors
/// The row does not match its layout.
pub(crate) fn counter_value(row: &Row, column: usize, table: &TableSchema, layout: &RowLayout) -> Result<u64, RowError> {
    let mut values = Vec::new();
    layout.split(&row.0, &mut values)?;
    let value = values[column].map(|raw| Value::decode(&table.columns[column].kind, raw));
    Ok(match value {
        Some(Ok(Value::Int(number))) => u64::try_from(number).unwrap_or(0),
        Some(Ok(Value::UInt(number))) => number,
        _ => 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::apply::net_effect::tests::{row, table_with_key};

    fn table(options: &str) -> TableSchema {
        TableSchema {
            create_sql: format!(
                "CREATE TABLE `t` (\n  `v` int NOT NULL COMMENT 'no AUTO_INCREMENT here',\n  `id` int NOT NULL AUTO_INCREMENT,\n  \
                 PRIMARY KEY (`id`)\n){options} COMMENT='x AUTO_INCREMENT=3'"
            ),
            ..table_with_key()
        }
    }

    #[test]
    fn reads_and_replaces_auto_increment_value() {
        let with = table(" ENGINE=InnoDB AUTO_INCREMENT=42 DEFAULT CHARSET=utf8mb4");
        assert_eq!(next_value(&with.create_sql), Some(42));
        let other = with_next_value(&with.create_sql, 50);
        assert_eq!(next_value(&other), Some(50));
        assert!(other.contains(") AUTO_INCREMENT=50 ENGINE=InnoDB DEFAULT"), "{other}");
        let moved_to = TableSchema {
            create_sql: other,
            ..with.clone()
        };
        assert_eq!(changed_value(&with, &moved_to), Some(50));
        let wider = TableSchema {
            has_secondary_unique: true,
            ..moved_to
        };
        assert_eq!(changed_value(&with, &wider), None);
    }

    #[test]
    fn finds_auto_increment_column() {
        let table = table("");
        assert_eq!(counter_column(&table), Some(0));
        assert_eq!(counter_column(&table_with_key()), None);
        let layout = RowLayout::new(&table);
        assert_eq!(counter_value(&row(7, 1), 0, &table, &layout), Ok(7));
        assert_eq!(counter_value(&row(-7, 1), 0, &table, &layout), Ok(0));
    }
}
