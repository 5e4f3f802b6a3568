//! A table's AUTO_INCREMENT counter: which rows advanced it.
//!
//! The counter cannot be derived from the existing rows, because deleted rows have consumed values too. The target must not
//! reuse those values after it takes over from the source. Used by `peer_replication::apply::net_effect` for rows that were inserted and
//! deleted again, by `peer_replication::copy::table_copy` for changes during a copy, and by `peer_mysql::sink::tables::counters`,
//! which sets the counter. Values that no committed row ever had are not replicated.

use crate::row::layout::{Row, RowError, RowLayout};
use crate::row::value::Value;
use crate::table::schema::ColumnKind;
use crate::table::{SourceTable, TableSchema};

/// Returns the table with a different next AUTO_INCREMENT value.
pub fn with_next_value(table: &SourceTable, next: Option<u64>) -> SourceTable {
    let mut table = table.clone();
    table.definition_mut().counter = next;
    table
}

/// Returns the next AUTO_INCREMENT value of `now` if its definition is otherwise identical to `known`, and `None` if it is not.
pub fn changed_value(known: &SourceTable, now: &SourceTable) -> Option<u64> {
    let next = now.definition.counter;
    next.filter(|_| with_next_value(known, next) == *now)
}

/// Returns the AUTO_INCREMENT column; `None` if there is none.
pub fn counter_column(table: &TableSchema) -> Option<usize> {
    let at = table.definition.columns.iter().position(|column| column.is_auto_increment)?;
    matches!(table.columns.get(at)?.kind, ColumnKind::Int { .. }).then_some(at)
}

/// Returns the row's value in this column; 0 if the row has no positive value.
///
/// # Errors
/// The row does not match its layout.
pub fn counter_value(row: &Row, column: usize, table: &TableSchema, layout: &RowLayout) -> Result<u64, RowError> {
    let values = layout.values(row)?;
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
    use crate::fixtures::{row, table_with_key};

    fn table(options: &str) -> SourceTable {
        TableSchema {
            definition: crate::fixtures::parsed(&format!(
                "CREATE TABLE `t` (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `v` int NOT NULL COMMENT 'no AUTO_INCREMENT here',\n  \
                 PRIMARY KEY (`id`)\n){options} COMMENT='x AUTO_INCREMENT=3'"
            )),
            ..table_with_key()
        }.into()
    }

    #[test]
    fn reads_and_replaces_auto_increment_value() {
        let with = table(" ENGINE=InnoDB AUTO_INCREMENT=42 DEFAULT CHARSET=utf8mb4");
        assert_eq!(with.definition.counter, Some(42));
        let moved_to = with_next_value(&with, Some(50));
        assert_eq!(changed_value(&with, &moved_to), Some(50));
        let mut wider = moved_to;
        wider.has_secondary_unique = true;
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
