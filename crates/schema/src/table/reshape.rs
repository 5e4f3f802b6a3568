//! Computes the schema that a table has after it, or one of its parents, is renamed.

use crate::definition::intent::ChangeIntent;
use crate::sql::name::TableName;
use crate::table::TableSchema;
use crate::table::schema::Cascade;

/// Returns the renamed table. Self-referencing foreign keys are updated to the new name.
pub fn renamed(table: &TableSchema, name: &TableName) -> TableSchema {
    moved(
        table,
        name,
        |parent| if *parent == table.name { name.clone() } else { parent.clone() },
    )
}

/// Returns the table renamed to `name`. The `parent` callback maps the parent table of each foreign key.
pub fn moved(table: &TableSchema, name: &TableName, parent: impl Fn(&TableName) -> TableName) -> TableSchema {
    let mut moved = TableSchema {
        name: name.clone(),
        ..table.clone()
    };
    let definition = moved.definition_mut();
    definition.map_parents(|old| Some(parent(old)));
    definition.rename_constraints(&table.name.table, &name.table);
    refresh_cascades(&mut moved);
    moved
}

/// Updates the foreign keys of `child` after a statement has renamed columns of `parent`.
pub fn follow_parent_columns(child: &mut TableSchema, parent: &TableName, intent: &ChangeIntent) {
    if !intent.renamed_columns.is_empty() {
        child.definition_mut().rename_parent_columns(parent, intent);
        refresh_cascades(child);
    }
}

/// Derives the cascades from the definition again. A table without any keeps none, because a job that does not repeat cascades
/// removes them.
fn refresh_cascades(table: &mut TableSchema) {
    let Some(is_unlogged) = table.cascades.first().map(|cascade| cascade.is_unlogged) else {
        return;
    };
    let cascades = table.definition.cascading_keys().map(|key| Cascade {
        is_unlogged,
        ..key.into()
    });
    table.cascades = cascades.collect();
    table.cascades.sort_by(|one, other| one.constraint.cmp(&other.constraint));
}

/// Returns the name that a table has after these renames, which happen one after the other.
pub fn name_after(name: &TableName, pairs: &[(TableName, TableName)]) -> TableName {
    pairs
        .iter()
        .fold(name, |name, (from, to)| if name == from { to } else { name })
        .clone()
}
