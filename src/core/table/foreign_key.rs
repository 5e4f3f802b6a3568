//! Reads and rewrites the parent tables of the foreign keys in `SHOW CREATE TABLE` output.

use std::ops::Range;

use crate::core::table::definition::{
    definition_lines, identifier_bytes, is_foreign_key, listed_columns, quoted, split_definition, unquoted,
};
use crate::core::table::schema::{TableName, TableSchema};

/// Returns the parent table that a foreign key line refers to, and the byte range of that name within the line. `schema` is
/// the child table's schema. Returns `None` if the line is not a foreign key.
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

/// A foreign key parsed from `SHOW CREATE TABLE`. `information_schema` is not used, because MariaDB hides foreign keys there
/// from read-only accounts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ForeignKey {
    pub name: String,
    pub columns: Vec<String>,
    pub parent: TableName,
    pub parent_columns: Vec<String>,
    /// `RESTRICT` also represents `NO ACTION`, which InnoDB treats alike.
    pub on_delete: &'static str,
    pub on_update: &'static str,
}

impl ForeignKey {
    /// Returns the foreign keys of a table in `schema`, ordered by name.
    pub(crate) fn all(create_sql: &str, schema: &str) -> Vec<Self> {
        let read = |line: &str| {
            let (name, key) = constraint_of(line)?;
            let (parent, bytes) = parent_of(line, schema)?;
            let actions = line.rsplit_once(')')?.1;
            let action = |event: &str| {
                let mut rules = ["CASCADE", "SET NULL", "SET DEFAULT"].into_iter();
                rules
                    .find(|rule| actions.contains(&format!("ON {event} {rule}")))
                    .unwrap_or("RESTRICT")
            };
            Some(Self {
                name,
                columns: listed_columns(key),
                parent,
                parent_columns: listed_columns(&line[bytes.end..]),
                on_delete: action("DELETE"),
                on_update: action("UPDATE"),
            })
        };
        let mut keys: Vec<_> = definition_lines(create_sql).into_iter().filter_map(read).collect();
        keys.sort_by(|a, b| a.name.cmp(&b.name));
        keys
    }

    /// Whether this foreign key modifies child rows when their parent row changes.
    pub(crate) fn cascades(&self) -> bool {
        self.on_delete != "RESTRICT" || self.on_update != "RESTRICT"
    }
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

/// Returns the definition of a table that moves from schema `from` to schema `to`. The `parent` callback maps the parent
/// table of each foreign key; if it returns `None`, that foreign key is removed.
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

/// Returns the definition with `map` applied to each column, index and constraint line. Lines for which `map` returns `None`
/// are removed.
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
    fn parent_is_qualified_only_across_schemas() {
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

    #[test]
    fn parses_columns_and_actions() {
        let sql = "CREATE TABLE `c` (\n  `a` int,\n  CONSTRAINT `f` FOREIGN KEY (`a`, `b`) REFERENCES `o`.`p (` (`x`, `y`) ON DELETE NO ACTION \
                   ON UPDATE SET NULL\n) ENGINE=InnoDB";
        let expected = ForeignKey {
            name: "f".into(),
            columns: vec!["a".into(), "b".into()],
            parent: TableName::new("o", "p ("),
            parent_columns: vec!["x".into(), "y".into()],
            on_delete: "RESTRICT",
            on_update: "SET NULL",
        };
        assert_eq!(ForeignKey::all(sql, "s"), [expected]);
    }
}
