//! Foreign keys between columns of different character sets.
//!
//! A server refuses to create such a foreign key. It can only arise when a column of an existing foreign key is altered.
//! `mysql::sink::tables::foreign_charsets` therefore creates the table with matching columns, and alters them afterwards. Works
//! on the lines of `SHOW CREATE TABLE`.

use crate::core::table::definition::{foreign_keys, identifier_bytes, listed_columns, unquoted};
use crate::core::table::schema::{ColumnKind, TableName, TableSchema};

/// A table definition that the server accepts given the existing tables, and the column changes that turn it into the desired
/// definition afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AlignedDefinition {
    /// The definition, with columns adjusted to match those of the other tables.
    pub create_sql: String,
    /// The original definitions of the adjusted columns, to be restored after the table is created.
    pub wanted: Vec<String>,
}

/// Returns the table's definition, adjusted so that the columns on both sides of each foreign key match. This covers the
/// table's own foreign keys and those that refer to it. `made` holds the existing tables. Returns `None` if all columns
/// already match.
pub(crate) fn align_charsets(table: &TableSchema, made: &[TableSchema]) -> Option<AlignedDefinition> {
    let mut found = AlignedDefinition {
        create_sql: table.create_sql.clone(),
        wanted: Vec::new(),
    };
    let mut follow = |own: &str, (other, column): (&TableSchema, &str)| {
        let (Some(own), Some(model)) = (column_of(table, own), column_of(other, column)) else {
            return;
        };
        let is_text = matches!(own.kind, ColumnKind::Char { .. } | ColumnKind::VarChar { .. });
        let (Some(charset), Some(collation)) = (&model.charset, &model.collation) else {
            return;
        };
        if is_text && own.collation != model.collation {
            let head = format!("\n  `{}` ", own.name.replace('`', "``"));
            let Some((before, line, behind)) = line_of(&found.create_sql, &head) else {
                return;
            };
            let changed = format!("{before}{head}{}{behind}", with_charset(line, charset, collation));
            found.wanted.push(format!("{}{line}", head.trim_start()));
            found.create_sql = changed;
        }
    };
    for pair in pairs(table) {
        let itself = std::slice::from_ref(table);
        if let Some(parent) = made.iter().chain(itself).find(|other| other.name == pair.parent) {
            follow(&pair.column, (parent, &pair.referred));
        }
    }
    for child in made {
        for pair in pairs(child).into_iter().filter(|pair| pair.parent == table.name) {
            follow(&pair.referred, (child, &pair.column));
        }
    }
    (!found.wanted.is_empty()).then_some(found)
}

/// A column of a foreign key, and the one it refers to.
struct Pair {
    column: String,
    parent: TableName,
    referred: String,
}

fn pairs(child: &TableSchema) -> Vec<Pair> {
    let pairs_of = |(_, key): (&str, &str)| {
        let (_, parent) = key.split_once(") REFERENCES ")?;
        let (first, rest) = parent.split_at(identifier_bytes(parent)?);
        let name = match rest.strip_prefix('.') {
            Some(rest) => TableName::new(unquoted(first), unquoted(&rest[..identifier_bytes(rest)?])),
            None => TableName::new(&child.name.schema, unquoted(first)),
        };
        let columns = listed_columns(key).into_iter().zip(listed_columns(parent));
        let pair = |(column, referred)| Pair {
            column,
            parent: name.clone(),
            referred,
        };
        Some(columns.map(pair).collect::<Vec<_>>())
    };
    foreign_keys(&child.create_sql)
        .into_iter()
        .filter_map(pairs_of)
        .flatten()
        .collect()
}

fn column_of<'a>(table: &'a TableSchema, name: &str) -> Option<&'a crate::core::table::schema::Column> {
    table.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name))
}

/// Splits a definition into the text before a column's line, the rest of the line after the name, and the text after the line.
fn line_of<'a>(create_sql: &'a str, head: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (before, rest) = create_sql.split_once(head)?;
    let (line, _) = rest.split_once('\n')?;
    let line = line.strip_suffix(',').unwrap_or(line);
    Some((before, line, &rest[line.len()..]))
}

/// Replaces the character set and collation in a column definition such as `varchar(10) CHARACTER SET latin1 COLLATE
/// latin1_bin NOT NULL`.
fn with_charset(line: &str, charset: &str, collation: &str) -> String {
    let (kind, mut rest) = line.split_at(line.find(' ').unwrap_or(line.len()));
    for word in [" CHARACTER SET ", " COLLATE "] {
        if let Some(named) = rest.strip_prefix(word) {
            rest = &named[named.find(' ').unwrap_or(named.len())..];
        }
    }
    format!("{kind} CHARACTER SET {charset} COLLATE {collation}{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;

    fn table(name: &str, collation: &str, line: &str, key: &str) -> TableSchema {
        let mut table = table_of(vec![ColumnKind::VarChar { bytes_max: 40 }], 1);
        table.name.table = name.into();
        table.columns[0].charset = collation.split('_').next().map(Into::into);
        table.columns[0].collation = Some(collation.into());
        table.create_sql = format!("CREATE TABLE `{name}` (\n  `c0` {line},\n  PRIMARY KEY (`c0`){key}\n) ENGINE=InnoDB");
        table
    }

    #[test]
    fn aligns_foreign_key_charsets_with_existing_table() {
        let key = ",\n  CONSTRAINT `fk` FOREIGN KEY (`c0`) REFERENCES `p` (`c0`)";
        let parent = table(
            "p",
            "latin1_bin",
            "varchar(10) CHARACTER SET latin1 COLLATE latin1_bin NOT NULL",
            "",
        );
        let child = table("c", "utf8mb4_0900_ai_ci", "varchar(10) NOT NULL COMMENT 'x'", key);
        let found = align_charsets(&child, std::slice::from_ref(&parent)).expect("they differ");
        let expected = "\n  `c0` varchar(10) CHARACTER SET latin1 COLLATE latin1_bin NOT NULL COMMENT 'x',\n";
        assert!(found.create_sql.contains(expected), "{}", found.create_sql);
        assert_eq!(found.wanted, ["`c0` varchar(10) NOT NULL COMMENT 'x'"]);
        let found = align_charsets(&parent, std::slice::from_ref(&child)).expect("they differ");
        let expected = "\n  `c0` varchar(10) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_ai_ci NOT NULL,\n";
        assert!(found.create_sql.contains(expected), "{}", found.create_sql);
        assert_eq!(align_charsets(&child, &[]), None);
        assert_eq!(align_charsets(&parent, std::slice::from_ref(&parent)), None);
    }
}
