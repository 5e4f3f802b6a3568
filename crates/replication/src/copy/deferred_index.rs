//! Which indexes of a table are built after its rows are copied, instead of row by row.
//!
//! Used by `peer_mysql::sink::ddl::pending_indexes` for tables that the job creates and copies. Indexes that the server requires
//! from the start (for AUTO_INCREMENT, or for another table's foreign key) need not be detected here. The server refuses to drop them, so they stay
//! in place.

use peer_schema::definition::compare::{Likeness, index_likeness};
use peer_schema::definition::{Index, IndexKind, TableDefinition};
use peer_schema::table::TargetTable;

/// The minimum row count for deferring indexes. A smaller table is copied in a second or two even with its indexes, so an
/// extra ALTER TABLE may cost more than it saves (a guess).
const ROWS_MIN: u64 = 100_000;

/// Returns the indexes that only speed up reads. Functional indexes are excluded, because no server can build them while allowing
/// concurrent writes.
fn plain_indexes(definition: &TableDefinition) -> impl Iterator<Item = &Index> {
    definition
        .indexes
        .iter()
        .filter(|index| index.kind == IndexKind::Plain && !index.is_functional())
}

/// Returns the indexes to add after this table is created and copied. Empty if the table is created with all its indexes.
pub fn deferred_indexes(table: &TargetTable, rows_estimate: Option<u64>) -> Vec<&Index> {
    // Defer nothing if the table has a foreign key or a spatial index. The server lists new indexes after existing ones, so
    // deferred indexes would end up after a spatial index, and the target's definition would differ from the source's.
    let definition = &table.definition;
    let has_spatial = definition.indexes.iter().any(|index| index.kind == IndexKind::Spatial);
    let is_large = rows_estimate >= Some(ROWS_MIN) && table.key.is_some();
    if !is_large || has_spatial || !definition.foreign_keys.is_empty() {
        return Vec::new();
    }
    plain_indexes(definition).collect()
}

/// Returns the plain indexes and unique keys of `wanted` that the table `current` lacks, or has only as plain indexes.
pub fn unbuilt_indexes<'a>(wanted: &'a TableDefinition, current: &TableDefinition) -> Vec<&'a Index> {
    let is_alias = |own: &Index, index: &Index| wanted.index(&own.name).is_none() && index_likeness(index, own) == Likeness::Same;
    let is_unbuilt = |index: &&Index| match current.index(&index.name) {
        None => !current.indexes.iter().any(|own| is_alias(own, index)),
        Some(own) => index.is_unique() && !own.is_unique(),
    };
    let unique = wanted.indexes.iter().filter(|index| index.kind == IndexKind::Unique);
    plain_indexes(wanted).chain(unique).filter(is_unbuilt).collect()
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_of;
    use peer_schema::table::{ColumnKind, TableSchema};

    use super::*;

    const MANY: Option<u64> = Some(ROWS_MIN);

    fn table(lines: &[&str]) -> TargetTable {
        let lines: Vec<String> = lines.iter().map(|line| format!(",\n  {line}")).collect();
        let id = ColumnKind::Int {
            bytes: 4,
            unsigned: false,
        };
        TargetTable::from(TableSchema {
            definition: peer_schema::fixtures::parsed(&format!(
                "CREATE TABLE `t` (\n  `id` int NOT NULL{}\n) ENGINE=InnoDB",
                lines.concat()
            )),
            ..table_of(vec![id], 1)
        })
    }

    fn names(table: &TargetTable, rows_estimate: Option<u64>) -> Vec<String> {
        deferred_indexes(table, rows_estimate)
            .into_iter()
            .map(|index| index.name.clone())
            .collect()
    }

    #[test]
    fn plain_indexes_are_deferred_verbatim() {
        let waiting = [
            "KEY `a` (`a`)",
            "KEY `b``x` (`b`(3) DESC,`a`) COMMENT 'it''s, (x)'",
            "KEY `c` (`c`) USING BTREE INVISIBLE",
        ];
        let staying = [
            "PRIMARY KEY (`id`)",
            "UNIQUE KEY `u` (`u`)",
            "KEY `e` ((lower(`a`)))",
            "KEY `f` (`a`,(lower(`a`)))",
            "FULLTEXT KEY `t` (`t`) /*!50100 WITH PARSER `ngram` */ ",
            "CONSTRAINT `KEY` CHECK ((`a` > 0))",
        ];
        let table = table(&[&staying[..2], &waiting, &staying[2..]].concat());
        let found = deferred_indexes(&table, MANY);
        let definitions: Vec<String> = found.iter().map(|index| index.sql(table.definition.server.family)).collect();
        assert_eq!(definitions, waiting);
        assert_eq!(found[1].name, "b`x");
    }

    #[test]
    fn only_a_large_table_defers_its_indexes() {
        let two = table(&["KEY `a` (`a`)", "KEY `b` (`b`)"]);
        assert_eq!(names(&two, MANY), ["a", "b"]);
        assert_eq!(names(&two, Some(ROWS_MIN - 1)), [""; 0]);
        assert_eq!(names(&two, None), [""; 0]);
        assert_eq!(names(&table(&["KEY `a` (`a`)", "UNIQUE KEY `b` (`b`)"]), MANY), ["a"]);
    }

    #[test]
    fn indexes_needed_for_lookups_are_not_deferred() {
        let lines = ["KEY `a` (`a`)", "KEY `b` (`b`)"];
        let keyless = TargetTable::from(TableSchema {
            key: None,
            ..TableSchema::clone(&table(&lines))
        });
        let child = "CONSTRAINT `c` FOREIGN KEY (`a`) REFERENCES `p` (`id`)";
        for table in [
            keyless,
            table(&[lines[0], lines[1], child]),
            table(&[lines[0], "SPATIAL KEY `s` (`s`)", lines[1]]),
        ] {
            assert_eq!(names(&table, MANY), [""; 0], "{}", table.definition.show(&table.name));
        }
    }
}
