//! Relates the columns of a source table to those on the target, across a schema change.

use peer_schema::definition::compare::{Likeness, column_likeness};
use peer_schema::definition::{ChangeIntent, ColumnDefinition};
use peer_schema::sql::name::{has_name, is_same_name};
use peer_schema::table::compatibility::rounding_differences;
use peer_schema::table::{MappedColumn, SourceTable};

use crate::planner::plan::Planned;
use crate::planner::schema_change::statement::PlannedStatement;
use crate::redactable;

/// Returns the table's definition after a skipped statement. The target is unchanged, and rows include only the columns that
/// both sides have.
pub(super) fn skipped(statement: &PlannedStatement<'_>, before: &SourceTable, after: &SourceTable) -> Planned<SourceTable> {
    let intent = &statement.ddl.intent;
    let impossible = |found: String| {
        let expected = "a change that can be skipped: added or dropped columns, indexes, constraints, options";
        let found = redactable!("`{}`: the policy skips the statement, but {found}", statement.ddl.excerpt());
        statement.not_replicable(found, expected, statement.stop_skipping()).into()
    };
    if intent.removes_rows()
        || before.definition.partitioning != after.definition.partitioning
            && !intent.repartitions
            && after.definition.partitioning.is_some()
    {
        return Err(impossible("a partition operation may remove rows".into()));
    }
    if before.key_names() != after.key_names() {
        return Err(impossible("the table's key changes".into()));
    }
    if let Some(difference) = rounding_differences(&after.definition, &before.definition).next() {
        return Err(impossible(format!("the target would have {difference}")));
    }
    let mut left = left_out(before, intent);
    for column in &after.columns {
        match before.columns.iter().find(|old| intent.supplies(&old.name, &column.name)) {
            // The target would show the old column's values as those of the new one.
            None if before.definition.column(&column.name).is_some() && before.is_replicated(&column.name) => {
                return Err(statement.not_skippable().into());
            }
            None => left.push(column.name.clone()),
            Some(old) if !is_same_name(&old.name, &column.name) => {
                return Err(impossible(format!("column `{}` is renamed", old.name)));
            }
            Some(old) if !before.is_replicated(&old.name) => {}
            Some(old) if (&old.kind, &old.charset, old.is_generated) != (&column.kind, &column.charset, column.is_generated) => {
                return Err(impossible(format!(
                    "the data type, character set or generated attribute of column `{}` \
                    changes",
                    old.name
                )));
            }
            Some(old) if is_recomputed(before, after, &old.name) => return Err(statement.not_skippable().into()),
            Some(_) => {}
        }
    }
    statement.resolved_table(&after.name, &left)
}

/// Whether a generated column gets another expression.
fn is_recomputed(before: &SourceTable, after: &SourceTable, name: &str) -> bool {
    let columns = before.definition.column(name).zip(after.definition.column(name));
    columns.is_some_and(|(old, new)| {
        let with_expression = ColumnDefinition {
            generated: new.generated.clone(),
            ..old.clone()
        };
        column_likeness(old, &with_expression) == Likeness::Different
    })
}

/// Returns the columns that are not replicated because the schema change that added them was skipped. The names reflect any
/// renames in `intent`.
pub(super) fn left_out(before: &SourceTable, intent: &ChangeIntent) -> Vec<String> {
    let old = before.map.iter().flat_map(|map| map.left_out.iter());
    let kept = old.filter(|name| !has_name(&intent.dropped_columns, name));
    kept.map(|name| intent.new_column_name(name).to_owned()).collect()
}

/// Returns the statement's intent in terms of the target table's columns.
pub(super) fn target_intent(
    statement: &PlannedStatement<'_>,
    on_source: &ChangeIntent,
    before: &SourceTable,
    after: &SourceTable,
) -> Planned<ChangeIntent> {
    let mut intent = ChangeIntent {
        renamed_columns: Vec::new(),
        ..on_source.clone()
    };
    let mut unclaimed = replicated_columns(before);
    for (source, name) in replicated_columns(after) {
        let Some(old) = before.columns.iter().find(|old| on_source.supplies(&old.name, &source)) else {
            continue;
        };
        let place = unclaimed.iter().position(|(known, _)| *known == old.name).ok_or_else(|| {
            let found = format!(
                "column `{source}` takes its values from `{}`, which is not replicated",
                old.name
            );
            statement.refused(&found, "columns whose values are already on the target")
        })?;
        intent.rename_column(&unclaimed.remove(place).1, &name);
    }
    // A tool's table may lack a column although no statement has dropped it.
    unclaimed.retain(|(name, _)| {
        has_name(&on_source.dropped_columns, name) || after.definition.column(on_source.new_column_name(name)).is_some()
    });
    intent.dropped_columns = unclaimed.into_iter().map(|(_, name)| name).collect();
    Ok(intent)
}

/// Returns the source and target names of the replicated columns, in the target's order.
fn replicated_columns(table: &SourceTable) -> Vec<(String, String)> {
    match table.map.as_ref().filter(|map| !map.columns.is_empty()) {
        None => table
            .columns
            .iter()
            .map(|column| (column.name.clone(), column.name.clone()))
            .collect(),
        Some(map) => {
            let pair = |mapped: &MappedColumn| (table.columns[mapped.at].name.clone(), mapped.name.clone());
            map.columns.iter().map(pair).collect()
        }
    }
}
