//! What every server family reports about a table in information_schema: its columns, unique keys and foreign keys.
//!
//! Names of indexes and constraints are omitted, because each family generates its own.

use std::collections::BTreeMap;

use crate::differential::session::Session;

#[derive(Debug)]
pub struct Column {
    pub name: String,
    /// Without a length, such as `varchar`.
    pub data_type: String,
}

#[derive(Debug, Default)]
pub struct Outline {
    pub columns: Vec<Column>,
    /// The columns in their order, then the sorted unique keys, and then the sorted foreign keys.
    pub lines: Vec<String>,
}

/// Reads the outlines of a schema's tables. `schemas` pairs each placeholder with the name of its schema on this server.
pub fn read(session: &mut Session, schema: &str, schemas: &[(&str, String)]) -> BTreeMap<String, Outline> {
    let mut outlines = BTreeMap::<String, Outline>::new();
    let columns = format!(
        "SELECT table_name, column_name, data_type, is_nullable, generation_expression FROM information_schema.columns \
         WHERE table_schema = '{schema}' ORDER BY ordinal_position"
    );
    for [table, name, data_type, is_nullable, expression] in session.records(&columns) {
        let outline = outlines.entry(table).or_default();
        // MariaDB has no NOT NULL for generated columns.
        let is_required = is_nullable == "NO" && expression.is_empty();
        outline
            .lines
            .push(format!("`{name}`{}", if is_required { " NOT NULL" } else { "" }));
        outline.columns.push(Column { name, data_type });
    }
    let mut keys = unique_keys(session, schema);
    keys.extend(foreign_keys(session, schema, schemas));
    for (table, line) in keys {
        outlines.entry(table).or_default().lines.push(line);
    }
    outlines
}

/// Returns sorted pairs of a table and a description.
fn unique_keys(session: &mut Session, schema: &str) -> Vec<(String, String)> {
    let sql = format!(
        "SELECT table_name, index_name, column_name FROM information_schema.statistics \
         WHERE table_schema = '{schema}' AND non_unique = 0 ORDER BY seq_in_index"
    );
    let mut indexes = BTreeMap::<_, Vec<String>>::new();
    for [table, index, column] in session.records(&sql) {
        indexes.entry((table, index)).or_default().push(column);
    }
    let mut keys = Vec::new();
    for ((table, index), columns) in indexes {
        let kind = if index == "PRIMARY" { "PRIMARY" } else { "UNIQUE" };
        keys.push((table, format!("{kind} KEY ({})", columns.join(", "))));
    }
    keys.sort();
    keys
}

/// Returns sorted pairs of a table and a description.
fn foreign_keys(session: &mut Session, schema: &str, schemas: &[(&str, String)]) -> Vec<(String, String)> {
    let usage = format!(
        "SELECT table_name, constraint_name, column_name, referenced_table_schema, referenced_table_name, referenced_column_name \
         FROM information_schema.key_column_usage WHERE table_schema = '{schema}' AND referenced_table_name IS NOT NULL \
         ORDER BY ordinal_position"
    );
    let mut references = BTreeMap::<_, Vec<String>>::new();
    for [table, name, column, parent_schema, parent, parent_column] in session.records(&usage) {
        let placeholder = schemas.iter().find(|(_, schema)| *schema == parent_schema);
        let parent_schema = placeholder.map_or(parent_schema.as_str(), |(placeholder, _)| placeholder);
        let reference = format!("{column} -> {parent_schema}.{parent}.{parent_column}");
        references.entry((table, name)).or_default().push(reference);
    }
    let rules = format!(
        "SELECT table_name, constraint_name, delete_rule, update_rule FROM information_schema.referential_constraints \
         WHERE constraint_schema = '{schema}'"
    );
    let mut keys = Vec::new();
    for [table, name, on_delete, on_update] in session.records(&rules) {
        let columns = references.remove(&(table.clone(), name)).unwrap_or_default().join(", ");
        // InnoDB treats the two rules alike, and the families have different defaults.
        let rules = format!("ON DELETE {on_delete} ON UPDATE {on_update}").replace("NO ACTION", "RESTRICT");
        keys.push((table, format!("FOREIGN KEY ({columns}) {rules}")));
    }
    keys.sort();
    keys
}
