//! Computes the definition that a table has after it, or one of its parents, is renamed.

use crate::core::table::definition::{listed_columns, quoted};
use crate::core::table::foreign_key::{constraint_of, parent_of, with_lines, with_parents};
use crate::core::table::mapping::is_same;
use crate::core::table::schema::{TableName, TableSchema};

/// Returns the renamed table, without its mapping. Self-referencing foreign keys are updated to the new name.
pub(crate) fn renamed(table: &TableSchema, name: &TableName) -> TableSchema {
    moved(
        table,
        name,
        |parent| if *parent == table.name { name.clone() } else { parent.clone() },
    )
}

/// Returns the table renamed to `name`, without its mapping. The `parent` callback maps the parent table of each foreign key.
pub(crate) fn moved(table: &TableSchema, name: &TableName, parent: impl Fn(&TableName) -> TableName) -> TableSchema {
    let create_sql = with_parents(&table.create_sql, &table.name.schema, &name.schema, |old| Some(parent(old)));
    let create_sql = with_lines(&create_sql, |line| {
        let renamed = constraint_of(line)
            .map(|(old, body)| format!("  CONSTRAINT {} {body}", quoted(&constraint_name(&old, &table.name, name))));
        Some(renamed.unwrap_or_else(|| line.to_owned()))
    });
    let mut moved = TableSchema {
        name: name.clone(),
        create_sql: create_sql.replacen(&quoted(&table.name.table), &quoted(&name.table), 1),
        map: None,
        ..table.clone()
    };
    for cascade in &mut moved.cascades {
        cascade.parent = parent(&cascade.parent);
        cascade.constraint = constraint_name(&cascade.constraint, &table.name, name);
    }
    moved
}

/// Updates the foreign keys of `child` after columns of `parent` were renamed. `renamed` holds each column's old and new
/// name.
pub(crate) fn follow_parent_columns(child: &mut TableSchema, parent: &TableName, renamed: &[(String, String)]) {
    let new_name = |column: &String| {
        renamed
            .iter()
            .find(|(old, _)| is_same(old, column))
            .map_or(column, |(_, new)| new)
            .clone()
    };
    let list = |columns: Vec<String>| columns.iter().map(|column| quoted(column)).collect::<Vec<_>>().join(", ");
    child.create_sql = with_lines(&child.create_sql, |line| {
        let Some((_, name)) = parent_of(line, &child.name.schema).filter(|(other, _)| other == parent) else {
            return Some(line.to_owned());
        };
        let (head, rest) = line.split_at(name.end);
        let old = listed_columns(rest);
        let new = list(old.iter().map(new_name).collect());
        Some(format!("{head}{}", rest.replacen(&list(old), &new, 1)))
    });
    for cascade in child.cascades.iter_mut().filter(|cascade| cascade.parent == *parent) {
        cascade.columns = cascade.columns.iter().map(new_name).collect();
    }
}

/// Returns a constraint's name after its table is renamed. The server renames only the constraints whose names it derived from
/// the table's name.
fn constraint_name(constraint: &str, from: &TableName, to: &TableName) -> String {
    match constraint.strip_prefix(&from.table) {
        Some(suffix) if suffix.starts_with("_ibfk_") || suffix.starts_with("_chk_") => format!("{}{suffix}", to.table),
        _ => constraint.to_owned(),
    }
}

/// Returns the name that a table has after these renames, which happen one after the other.
pub(crate) fn name_after(name: &TableName, pairs: &[(TableName, TableName)]) -> TableName {
    pairs
        .iter()
        .fold(name, |name, (from, to)| if name == from { to } else { name })
        .clone()
}
