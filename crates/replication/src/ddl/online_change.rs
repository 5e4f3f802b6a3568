//! Tracks gh-ost and pt-online-schema-change, and decides whether an `ALTER TABLE` on the target produces the same rows as the
//! tool did.
//!
//! The job follows the definition of the ghost table and ignores its rows (docs/algorithms/ddl.md#online-tools).

use peer_schema::definition::{ChangeIntent, ForeignKey};
use peer_schema::sql::name::{TableName, has_name, is_same_name, quoted};
use peer_schema::table::SourceTable;

use crate::ddl::position::{DdlPosition, TableRole};
use crate::ddl::statement::{DdlStatement, TableBody};
use crate::scope::online_tool::{is_tool_trigger, originals};
use crate::stream::catalog::{CatalogChange, GhostTable, OnlineTool};
use crate::stream::schema_change::DdlStep;

/// gh-ost puts this comment into each of its statements.
const GH_OST_COMMENT: &[u8] = b"/* gh-ost ";
/// Marks the `CREATE` and `RENAME` of a rebuild, so that a job that reads the target follows it like a run of gh-ost.
pub const REBUILD_COMMENT: &str = "/* peer rebuild */";

/// Returns the steps of a statement that is part of an online schema change; `None` for any other statement.
pub(crate) fn steps(statement: &DdlStatement, at: &DdlPosition<'_>) -> Option<Vec<DdlStep>> {
    let ghost_of = |table: &TableName| at.catalog.ghosts().iter().rfind(|ghost| ghost.original == *table);
    let change = match statement {
        DdlStatement::CreateTable { table, body, .. } => {
            return created(table, body, at).map(|change| vec![DdlStep::Catalog(change)]);
        }
        DdlStatement::RenameTable(pairs) => return renamed(pairs, at),
        DdlStatement::AlterTable {
            table, renamed: None, ..
        }
        | DdlStatement::CreateIndex(table)
        | DdlStatement::DropIndex(table) => CatalogChange::GhostAltered {
            ghost: name_of(at.catalog.ghost(table)?),
        },
        DdlStatement::CreateTrigger { name, table } if is_tool_trigger(name) => CatalogChange::GhostTool {
            ghost: ghost_of(table)
                .map(name_of)
                .filter(|ghost| contains(at.text, quoted(&ghost.table).as_bytes()))?,
            tool: Some(OnlineTool::PtOsc { trigger: name.clone() }),
        },
        DdlStatement::DropTrigger(name) => {
            // The tool's three triggers have the same name except for the suffix.
            let stem = |name: &str| name.rsplit_once('_').map(|(stem, _)| stem.to_owned());
            let is_its =
                |ghost: &&GhostTable| matches!(&ghost.tool, Some(OnlineTool::PtOsc { trigger }) if stem(trigger) == stem(name));
            let ghost = name_of(at.catalog.ghosts().iter().find(is_its)?);
            CatalogChange::GhostTool { ghost, tool: None }
        }
        // The first statement of `--alter-foreign-keys-method drop_swap`.
        DdlStatement::DropTable(tables) if tables.len() == 1 && at.session.ignores_foreign_keys => {
            let ghost = ghost_of(&tables[0]).filter(|ghost| matches!(ghost.tool, Some(OnlineTool::PtOsc { .. })))?;
            CatalogChange::OriginalGone { ghost: name_of(ghost) }
        }
        _ => return None,
    };
    Some(vec![DdlStep::Catalog(change)])
}

/// Returns the steps that stop tracking an online schema change, if a statement that is not part of the change touches its ghost
/// table. If the tool has already removed the original table, a statement that uses the original's name counts too.
pub(crate) fn abandoned(statement: &DdlStatement, at: &DdlPosition<'_>) -> Vec<DdlStep> {
    let mut steps = Vec::new();
    let mut statement = statement.clone();
    let database = match &statement {
        DdlStatement::DropDatabase(schema) => Some(schema.clone()),
        _ => None,
    };
    let names = statement.tables_mut();
    let is_named = |table: &TableName| database.as_ref() == Some(&table.schema) || names.iter().any(|name| *name == table);
    for ghost in at.catalog.ghosts() {
        if is_named(&ghost.definition.name) || (ghost.is_original_gone && is_named(&ghost.original)) {
            steps.push(DdlStep::Catalog(CatalogChange::GhostDropped { ghost: name_of(ghost) }));
            steps.extend(ghost.is_original_gone.then(|| DdlStep::Drop {
                table: ghost.original.clone(),
            }));
        }
    }
    steps
}

fn created(ghost: &TableName, body: &TableBody, at: &DdlPosition<'_>) -> Option<CatalogChange> {
    let is_known = |table: &TableName| (at.role)(table) == TableRole::Known;
    let like = match body {
        TableBody::Columns => None,
        TableBody::Like(model) if is_known(model) => Some(model.clone()),
        _ => return None,
    };
    let is_gh_ost = has_gh_ost_comment(at.text);
    let mut by_name = originals(&ghost.table).map(|table| TableName::new(&ghost.schema, table));
    // With `--force-table-names`, the ghost table's name is unrelated to the original's.
    let original = like.clone().filter(|_| is_gh_ost).or_else(|| by_name.find(is_known))?;
    let is_new = (at.role)(ghost) == TableRole::Outside && at.catalog.ghost(ghost).is_none();
    is_new.then(|| CatalogChange::GhostCreated {
        ghost: ghost.clone(),
        original,
        like,
        tool: is_gh_ost.then_some(OnlineTool::GhOst),
    })
}

fn renamed(pairs: &[(TableName, TableName)], at: &DdlPosition<'_>) -> Option<Vec<DdlStep>> {
    let is_gh_ost = has_gh_ost_comment(at.text);
    let swap = |(ghost, table): &(TableName, TableName)| {
        let found = at.catalog.ghost(ghost).filter(|found| found.original == *table)?;
        // Someone other than gh-ost is swapping the tables after gh-ost has stopped, so the ghost table may lack recent
        // changes.
        let is_abandoned = found.tool == Some(OnlineTool::GhOst) && !is_gh_ost;
        let abandoned = is_abandoned.then(|| {
            DdlStep::Catalog(CatalogChange::GhostTool {
                ghost: ghost.clone(),
                tool: None,
            })
        });
        Some(
            abandoned
                .into_iter()
                .chain([DdlStep::Swap {
                    table: table.clone(),
                    ghost: ghost.clone(),
                }])
                .collect::<Vec<_>>(),
        )
    };
    let detach = |(table, to): &(TableName, TableName)| {
        let leaves = (at.role)(table) == TableRole::Known && (at.role)(to) == TableRole::Outside;
        leaves.then(|| DdlStep::Repoint {
            pairs: vec![(table.clone(), to.clone())],
        })
    };
    match pairs {
        [out, back] if out.0 == back.1 => Some([vec![detach(out)?], swap(back)?].concat()),
        [back] if at.catalog.ghost(&back.0).is_some_and(|ghost| ghost.is_original_gone) => swap(back),
        // The first statement of `--cut-over two-step`.
        [out] if is_gh_ost => {
            let ghost = name_of(at.catalog.ghosts().iter().rfind(|ghost| ghost.original == out.0)?);
            Some(vec![detach(out)?, DdlStep::Catalog(CatalogChange::OriginalGone { ghost })])
        }
        _ => None,
    }
}

fn name_of(ghost: &GhostTable) -> TableName {
    ghost.definition.name.clone()
}

/// Whether gh-ost, or a job that imitates it, has sent the statement.
pub fn has_gh_ost_comment(text: &[u8]) -> bool {
    contains(text, GH_OST_COMMENT) || contains(text, REBUILD_COMMENT.as_bytes())
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// Returns why the rows of the ghost table may differ from those that an `ALTER TABLE` from `before` to `after` gives, for reasons
/// that lie in the tool's run; `None` if there is no such reason. `peer_schema::definition::safety` judges the change itself.
pub(crate) fn mismatch_reason(ghost: &GhostTable, before: &SourceTable, after: &SourceTable) -> Option<String> {
    let is_lost = |old: &ForeignKey| !after.definition.cascading_keys().any(|new| new.is_equivalent(old));
    let reason = if ghost.tool.is_none() {
        "the binary log does not show that gh-ost or pt-online-schema-change filled the new table"
    } else if ghost.is_outdated {
        "the original table or the ghost table was changed while the tool was copying rows"
    } else if !before.cascades.is_empty() && before.definition.cascading_keys().any(is_lost) {
        "the new table lacks a cascading foreign key of the original table, so it may have missed cascaded changes"
    } else if after
        .columns
        .iter()
        .any(|column| has_name(&ghost.touched_columns, &column.name))
    {
        "the tools differ in whether they copy a column that was renamed, or dropped and added again"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns the intent of the change that a tool has made by way of this ghost table. Columns are matched by name.
pub fn swap_intent(ghost: &GhostTable, before: &SourceTable) -> ChangeIntent {
    let is_gone = |name: &&String| has_name(&ghost.touched_columns, name) || ghost.definition.definition.column(name).is_none();
    ChangeIntent {
        dropped_columns: before
            .columns
            .iter()
            .map(|column| &column.name)
            .filter(is_gone)
            .cloned()
            .collect(),
        repartitions: true,
        ..ChangeIntent::default()
    }
}

/// Like `swap_intent`, for the rows that the tool has not seen. A column is renamed or dropped only if a statement on the ghost table
/// says so. One that is dropped and added again keeps its values, as it does with the tools.
pub(crate) fn logged_intent(ghost: &GhostTable, before: &SourceTable) -> ChangeIntent {
    let mut intent = ChangeIntent {
        repartitions: true,
        ..ChangeIntent::default()
    };
    let mut dropped = Vec::new();
    for column in &before.columns {
        let name = ghost.alterations.iter().try_fold(column.name.as_str(), |name, step| {
            (!has_name(&step.dropped_columns, name)).then(|| step.new_column_name(name))
        });
        match name {
            Some(name) => intent.rename_column(&column.name, name),
            None => dropped.push(column.name.clone()),
        }
    }
    let is_reused = |name: &str| intent.renamed_columns.iter().any(|(_, new)| is_same_name(new, name));
    dropped.retain(|name| ghost.definition.definition.column(name).is_none() || is_reused(name));
    ChangeIntent {
        dropped_columns: dropped,
        ..intent
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::definition::TableDefinition;

    use super::*;

    fn mismatch_after(prepare: impl FnOnce(&mut GhostTable)) -> Option<String> {
        let definition = TableDefinition::parse("CREATE TABLE t (a int)", "s").unwrap();
        let table = SourceTable::defined(TableName::new("s", "t"), definition);
        let mut ghost = GhostTable {
            definition: table.clone(),
            original: table.name.clone(),
            tool: Some(OnlineTool::GhOst),
            touched_columns: Vec::new(),
            alterations: Vec::new(),
            is_outdated: false,
            is_original_gone: false,
        };
        prepare(&mut ghost);
        mismatch_reason(&ghost, &table, &table)
    }

    #[test]
    fn diverged_ghost_table_needs_copy() {
        assert_eq!(mismatch_after(|_| {}), None);
        assert!(mismatch_after(|ghost| ghost.tool = None).is_some());
        assert!(mismatch_after(|ghost| ghost.is_outdated = true).is_some());
        assert!(mismatch_after(|ghost| ghost.touched_columns.push("A".into())).is_some());
    }
}
