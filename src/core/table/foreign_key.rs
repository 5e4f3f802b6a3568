//! Reads and rewrites the parent tables of the foreign keys in `SHOW CREATE TABLE` output.

use std::ops::Range;

use crate::core::table::definition::{definition_lines, identifier_bytes, is_foreign_key, quoted, split_definition, unquoted};
use crate::core::table::schema::{TableName, TableSchema};

/// Returns the parent that a line names, and the bytes of its name; `None` unless the line is a foreign key of a table in `schema`.
pub(crate) fn parent_of(line: &str, schema: &str) -> Option<(TableName, Range<usize>)> {
    const REFERENCES: &str = ") REFERENCES ";
    let from = line.find(REFERENCES).filter(|_| is_foreign_key(line))? + REFERENCES.len();
    let first_end = from + identifier_bytes(&line[from..])?;
    let first = unquoted(&line[from..first_end]);
    let Some(rest) = line[first_end..].strip_prefix('.') else {
        return Some((TableName::new(schema, first), from..first_end));
    };
    let bytes = identifier_bytes(rest)?;
    Some((TableName::new(first, unquoted(&rest[..bytes])), from..first_end + 1 + bytes))
}

/// Returns the distinct parents of a table.
pub(crate) fn parents(table: &TableSchema) -> Vec<TableName> {
    if !table.create_sql.contains("FOREIGN KEY") {
        return Vec::new();
    }
    let lines = definition_lines(&table.create_sql).into_iter();
    let mut parents: Vec<TableName> = lines
        .filter_map(|line| Some(parent_of(line, &table.name.schema)?.0))
        .collect();
    parents.sort();
    parents.dedup();
    parents
}

/// Returns the definition of a table that moves from schema `from` to schema `to`, with the parents that `parent` returns. A
/// foreign key for which it returns `None` is removed.
pub(crate) fn with_parents(create_sql: &str, from: &str, to: &str, parent: impl Fn(&TableName) -> Option<TableName>) -> String {
    with_lines(create_sql, |line| {
        let Some((old, bytes)) = parent_of(line, from) else {
            return Some(line.to_owned());
        };
        let new = parent(&old)?;
        let schema = if new.schema == to {
            String::new()
        } else {
            format!("{}.", quoted(&new.schema))
        };
        Some(format!(
            "{}{schema}{}{}",
            &line[..bytes.start],
            quoted(&new.table),
            &line[bytes.end..]
        ))
    })
}

/// Returns the definition with each column, index and constraint line replaced by the result of `map`, or removed.
pub(crate) fn with_lines(create_sql: &str, map: impl FnMut(&str) -> Option<String>) -> String {
    let (Some((lines, options)), Some((head, _))) = (split_definition(create_sql), create_sql.split_once(" (\n")) else {
        return create_sql.to_owned();
    };
    let lines: Vec<String> = lines.into_iter().filter_map(map).collect();
    format!("{head} (\n{}{options}", lines.join(",\n"))
}

/// Splits the line of a foreign key or a check into its name and the rest; `None` for any other line.
pub(crate) fn constraint_of(line: &str) -> Option<(String, &str)> {
    let rest = line.trim_start().strip_prefix("CONSTRAINT ")?;
    let (name, body) = rest.split_at(identifier_bytes(rest)?);
    Some((unquoted(name), body.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_is_qualified_only_outside_the_schema_of_its_child() {
        let definition = |near: &str, far: &str| {
            format!(
                "CREATE TABLE `c` (\n  `p` int,\n  CONSTRAINT `a` FOREIGN KEY (`p`) REFERENCES {near} (`id`),\n  \
                 CONSTRAINT `b` FOREIGN KEY (`p`) REFERENCES {far} (`id`) ON DELETE CASCADE\n) ENGINE=InnoDB"
            )
        };
        let moved = with_parents(&definition("`p`", "`o`.`q``x`"), "s", "o", |parent| Some(parent.clone()));
        assert_eq!(moved, definition("`s`.`p`", "`q``x`"));
        assert_eq!(
            with_parents(&moved, "o", "o", |_| None),
            "CREATE TABLE `c` (\n  `p` int\n) ENGINE=InnoDB"
        );
    }
}
