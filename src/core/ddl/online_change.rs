//! Tracks gh-ost and pt-online-schema-change, and decides whether an `ALTER TABLE` on the target produces the same rows as the
//! tool did.
//!
//! The job follows the definition of the ghost table and ignores its rows (docs/algorithms/ddl.md#online-tools).

use crate::core::ddl::ddl_plan::{DdlPosition, TableRole};
use crate::core::ddl::statement::{DdlStatement, TableBody};
use crate::core::scope::online_tool::originals;
use crate::core::stream::catalog::{CatalogChange, GhostTable, OnlineTool};
use crate::core::stream::schema_change::DdlStep;
use crate::core::table::compatibility::can_store;
use crate::core::table::definition::{cascading_keys, dependent_expressions, identifier_bytes, listed_columns, quoted};
use crate::core::table::difference::Definition;
use crate::core::table::foreign_key::constraint_of;
use crate::core::table::mapping::is_same;
use crate::core::table::schema::{Column, ColumnKind, TableName, TableSchema};

/// gh-ost puts this comment into each of its statements.
const GH_OST_COMMENT: &[u8] = b"/* gh-ost ";
const PT_OSC_TRIGGER_PREFIX: &str = "pt_osc_";

/// Returns the steps of a statement that is part of an online schema change; `None` for any other statement.
pub(super) fn steps(statement: &DdlStatement, at: &DdlPosition<'_>) -> Option<Vec<DdlStep>> {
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
        DdlStatement::CreateTrigger { name, table } if name.starts_with(PT_OSC_TRIGGER_PREFIX) => CatalogChange::GhostTool {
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
pub(super) fn abandoned(statement: &DdlStatement, at: &DdlPosition<'_>) -> Vec<DdlStep> {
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
    let original = originals(&ghost.table)
        .map(|table| TableName::new(&ghost.schema, table))
        .find(is_known)?;
    let like = match body {
        TableBody::Columns => None,
        TableBody::Like(model) if is_known(model) => Some(model.clone()),
        _ => return None,
    };
    let is_new = (at.role)(ghost) == TableRole::Outside && at.catalog.ghost(ghost).is_none();
    is_new.then(|| CatalogChange::GhostCreated {
        ghost: ghost.clone(),
        original,
        like,
        tool: contains(at.text, GH_OST_COMMENT).then_some(OnlineTool::GhOst),
    })
}

fn renamed(pairs: &[(TableName, TableName)], at: &DdlPosition<'_>) -> Option<Vec<DdlStep>> {
    let is_gh_ost = contains(at.text, GH_OST_COMMENT);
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

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// Returns why the ghost table's rows may differ from the result of an `ALTER TABLE` from `before` to `after`; `None` if they
/// cannot differ. The tools copy with `INSERT IGNORE`, which truncates values and skips rows where an `ALTER TABLE` would fail.
pub(crate) fn mismatch_reason(ghost: &GhostTable, before: &TableSchema, after: &TableSchema) -> Option<String> {
    let (Ok(old), Ok(new)) = (Definition::new(&before.create_sql), Definition::new(&after.create_sql)) else {
        return Some("a table definition could not be parsed".into());
    };
    if ghost.tool.is_none() {
        return Some("the binary log does not show that gh-ost or pt-online-schema-change filled the new table".into());
    }
    if ghost.is_outdated {
        return Some(
            "the original table or the ghost table was changed while the tool was copying rows, or the target cannot \
            compute a column"
                .into(),
        );
    }
    if !new.partitions.is_empty() && old.partitions != new.partitions {
        return Some("some rows may not belong to any of the new partitions".into());
    }
    let new_keys = cascading_keys(&after.create_sql);
    let is_lost = |(_, key): &(&str, &str)| !new_keys.iter().any(|(_, new)| new == key);
    if !before.cascades.is_empty() && cascading_keys(&before.create_sql).iter().any(is_lost) {
        return Some(
            "the new table lacks a cascading foreign key of the original table, so it may have missed cascaded \
            changes"
                .into(),
        );
    }
    if let Some(line) = new.others.iter().find(|line| may_reject_rows(line, &old)) {
        return Some(format!("`{line}` may have rejected rows"));
    }
    let changed = after.columns.iter().find(|column| {
        let was_touched = ghost.touched_columns.iter().any(|name| is_same(name, &column.name));
        was_touched || !has_predictable_values(column, before, after, (&old, &new))
    });
    changed.map(|column| format!("the values of column {} are not predictable", quoted(&column.name)))
}

/// Whether a line is a unique key, a check or a foreign key that the old definition does not imply.
fn may_reject_rows(line: &str, old: &Definition<'_>) -> bool {
    if let Some((_, body)) = constraint_of(line) {
        return !old
            .others
            .iter()
            .filter_map(|line| constraint_of(line))
            .any(|(_, old)| old == body);
    }
    let Some(parts) = unique_parts(line) else { return false };
    let columns = listed_columns(parts);
    let implies = |old: &str| {
        let old_columns = listed_columns(old);
        let is_whole = old.matches(['(', ',']).count() == old_columns.len();
        old == parts || (is_whole && old_columns.iter().all(|column| columns.contains(column)))
    };
    !old.others.iter().filter_map(|line| unique_parts(line)).any(implies)
}

/// Returns the parenthesised parts of a primary or unique key; `None` for any other line.
fn unique_parts(line: &str) -> Option<&str> {
    match line.strip_prefix("UNIQUE KEY ") {
        Some(rest) => rest.get(identifier_bytes(rest)? + 1..),
        None => line.strip_prefix("PRIMARY KEY "),
    }
}

fn has_predictable_values(
    column: &Column,
    before: &TableSchema,
    after: &TableSchema,
    (old, new): (&Definition<'_>, &Definition<'_>),
) -> bool {
    let line = new.column(&column.name).unwrap_or_default();
    let is_unique = new
        .others
        .iter()
        .filter_map(|line| unique_parts(line))
        .any(|parts| parts.contains(&quoted(&column.name)));
    let previous = before.columns.iter().find(|previous| previous.name == column.name);
    let old_line = old.column(&column.name);
    if column.is_generated {
        let zoned = after
            .columns
            .iter()
            .filter(|column| matches!(column.kind, ColumnKind::Timestamp { .. }));
        let zoned: Vec<&str> = zoned.map(|column| column.name.as_str()).collect();
        let is_zoned = dependent_expressions(&after.create_sql, &zoned)
            .iter()
            .any(|found| found.name == column.name);
        // The tool recomputes stored columns in its own session, whose time zone is not in the binary log.
        return !(is_zoned && line.contains(") STORED")) && (!is_unique || old_line == Some(line));
    }
    let Some(previous) = previous else {
        let is_renamed = before.columns.iter().any(|previous| is_same(&previous.name, &column.name));
        // The server prints only six digits of a FLOAT's default.
        let is_rounded =
            matches!(column.kind, ColumnKind::Float) && line.matches(|sign: char| sign.is_ascii_digit()).count() >= 6;
        return !is_renamed
            && !is_rounded
            && !["AUTO_INCREMENT", "CURRENT_TIMESTAMP", "DEFAULT ("]
                .iter()
                .any(|word| line.contains(word));
    };
    let becomes_counter = line.contains("AUTO_INCREMENT") && !old_line.is_some_and(|old| old.contains("AUTO_INCREMENT"));
    !previous.is_generated
        && !becomes_counter
        && (column.is_nullable || !previous.is_nullable)
        && (!is_unique || column.collation == previous.collation)
        && keeps_values(column, previous)
}

fn keeps_values(column: &Column, previous: &Column) -> bool {
    // Maximum growth in size when the column is converted to the new character set, as a ratio.
    let (growth, per_bytes) = match (previous.charset.as_deref(), column.charset.as_deref()) {
        (old, new) if old == new => return can_store(&column.kind, &previous.kind),
        (Some("utf8mb3"), Some("utf8mb4")) => (4, 3),
        (Some("latin1" | "ascii"), Some("utf8mb4")) => (4, 1),
        _ => return false,
    };
    let converted = match previous.kind.clone() {
        ColumnKind::Char { bytes_max } => ColumnKind::Char {
            bytes_max: bytes_max * growth / per_bytes,
        },
        ColumnKind::VarChar { bytes_max } => ColumnKind::VarChar {
            bytes_max: bytes_max * growth / per_bytes,
        },
        ColumnKind::Text { length_bytes } if per_bytes == 1 => ColumnKind::Text {
            length_bytes: (length_bytes + 1).min(4),
        },
        kind => kind,
    };
    can_store(&column.kind, &converted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ddl::interpreter;
    use crate::core::stream::schema_change::DdlSession;

    const COLUMNS: &str = "id INT PRIMARY KEY, a INT, b VARCHAR(20) CHARSET latin1, c VARCHAR(20), UNIQUE KEY (c)";

    fn mismatch_after(clauses: &str, prepare: impl FnOnce(&mut GhostTable)) -> Option<String> {
        let name = TableName::new("shop", "t");
        let session = DdlSession::default();
        let collation = "utf8mb4_0900_ai_ci";
        let create = format!("CREATE TABLE t ({COLUMNS})");
        let before = interpreter::created(&name, create.as_bytes(), &session, collation).unwrap();
        let after = interpreter::altered(&before, format!("ALTER TABLE t {clauses}").as_bytes(), &session, collation).unwrap();
        let mut ghost = GhostTable {
            definition: after.clone(),
            original: name,
            tool: Some(OnlineTool::GhOst),
            touched_columns: Vec::new(),
            is_outdated: false,
            is_original_gone: false,
        };
        prepare(&mut ghost);
        mismatch_reason(&ghost, &before, &after)
    }

    #[test]
    fn lossless_changes_need_no_copy() {
        for clauses in [
            "ADD d INT NOT NULL DEFAULT 7",
            "DROP a",
            "ADD KEY (a)",
            "MODIFY a BIGINT",
            "MODIFY b VARCHAR(20) CHARSET utf8mb4",
            "ADD UNIQUE KEY (a, id)",
        ] {
            assert_eq!(mismatch_after(clauses, |_| {}), None, "{clauses}");
        }
    }

    #[test]
    fn possibly_lossy_changes_need_copy() {
        for clauses in [
            "ADD UNIQUE KEY (a)",
            "ADD UNIQUE KEY (c(5))",
            "DROP PRIMARY KEY, ADD PRIMARY KEY (a)",
            "MODIFY a SMALLINT",
            "MODIFY a INT NOT NULL",
            "MODIFY c VARCHAR(19)",
            "MODIFY c VARCHAR(20) COLLATE utf8mb4_general_ci",
            "ADD d DATETIME DEFAULT CURRENT_TIMESTAMP",
            "MODIFY id INT NOT NULL AUTO_INCREMENT",
        ] {
            assert!(mismatch_after(clauses, |_| {}).is_some(), "{clauses}");
        }
    }

    #[test]
    fn diverged_ghost_table_needs_copy() {
        assert!(mismatch_after("ADD d INT", |ghost| ghost.tool = None).is_some());
        assert!(mismatch_after("ADD d INT", |ghost| ghost.is_outdated = true).is_some());
        assert!(mismatch_after("DROP a, ADD a INT", |ghost| ghost.touched_columns.push("A".into())).is_some());
    }
}
