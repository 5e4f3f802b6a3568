//! What a schema change, or a change of the job's tables, does to the progress of a job that writes to Kafka.
//!
//! Asked by `kafka::applier`. The difference to a MySQL target is that nothing can be emptied: a table that is copied again keeps sending all
//! its changes, so that consumers miss no delete (docs/algorithms/kafka.md#copy).

use crate::core::scope::job_scope::JobScope;
use crate::core::scope::selection::choose_one;
use crate::core::scope::table_map::map_of;
use crate::core::stream::progress::{CopyRow, OldRows, Progress};
use crate::core::stream::schema_change::{Ddl, DdlKind, DdlOutcome, DdlResolution, DdlStep, has_other_key, progress_after};
use crate::core::stream::scope_change::ScopeChange;
use crate::core::table::schema::{TableName, TableSchema};

pub(crate) fn after_ddl(before: &Progress, ddl: &Ddl) -> Progress {
    let tables = match &ddl.resolution {
        Some(DdlResolution::Known(tables)) => tables.clone(),
        _ => Vec::new(),
    };
    let outcome = DdlOutcome {
        needs_no_copy: ddl.kind == DdlKind::CreateTable && !tables.is_empty(),
        tables,
        emptied: Vec::new(),
    };
    let mut after = progress_after(before.clone(), ddl, &outcome);
    for name in copied_again(ddl, before, &after) {
        let (since, estimate) = copy_of(&after, name)
            .map(|row| (row.since.clone(), row.rows_estimate))
            .unwrap_or_default();
        let row = CopyRow {
            since,
            old_rows: old_rows(table_of(&after, name)),
            ..CopyRow::begun(name.clone(), estimate)
        };
        after.copy.retain(|row| row.table != *name);
        after.copy.push(row);
    }
    after
}

/// Returns the tables whose copy begins anew with a schema change: those that take the place of another, and those that are half copied and get
/// another key or another topic.
pub(crate) fn copied_again<'a>(ddl: &'a Ddl, before: &Progress, after: &Progress) -> Vec<&'a TableName> {
    let is_half_copied = |name| copy_of(before, name).is_some_and(|row| !row.is_done && row.cursor.is_some());
    let both = |name| table_of(before, name).zip(table_of(after, name));
    let of_step = |step: &'a DdlStep| match step {
        DdlStep::Replace { table, .. } if both(table).is_some() => vec![table],
        DdlStep::Execute { table } if is_half_copied(table) && both(table).is_some_and(|(old, new)| has_other_key(old, new)) => {
            vec![table]
        }
        DdlStep::Rename { moved, .. } => moved
            .iter()
            .filter_map(|(from, to)| {
                to.as_ref()
                    .filter(|to| *to != from && (both(to).is_some() || is_half_copied(from)))
            })
            .collect(),
        _ => Vec::new(),
    };
    ddl.steps.iter().flat_map(of_step).collect()
}

/// Returns the progress after the job got other tables, or the order to copy some again.
pub(crate) fn after_scope_change(before: &Progress, change: &ScopeChange) -> Progress {
    let (mut change, mut copy) = (change.clone(), Vec::new());
    for by in &mut change.copied {
        let (name, known) = (by.table.name.clone(), table_of(before, &by.table.name));
        // The source looked the table up at its present, and the job would leave out all changes up to there. So a table keeps the definition
        // that it has here, unless the new rules do not fit that.
        if let Some(kept) = known.and_then(|known| under_rules(known, &change.scope)) {
            (by.table, by.since) = (kept, copy_of(before, &name).map(|row| row.since.clone()).unwrap_or_default());
        }
        copy.push(CopyRow {
            since: by.since.clone(),
            old_rows: old_rows(known),
            ..CopyRow::begun(name, by.rows_estimate)
        });
    }
    change.progress_after(before.clone(), copy)
}

/// Whether the records of a row have another key after a schema change than before it.
pub(crate) fn changes_keys(before: &TableSchema, after: &TableSchema) -> bool {
    before.key_names() != after.key_names() || before.key.is_some() && has_other_key(before, after)
}

/// Returns each table that a schema change concerns, before and after it and in the form that consumers see.
pub(crate) fn concerned_tables(
    ddl: &Ddl,
    before: &Progress,
    after: &Progress,
) -> Vec<(Option<TableSchema>, Option<TableSchema>)> {
    let names = ddl.steps.iter().flat_map(|step| match step {
        DdlStep::Rename { moved, .. } => moved.iter().map(|(from, to)| (from, to.as_ref())).collect(),
        DdlStep::Drop { table } => vec![(table, None)],
        DdlStep::Execute { table } | DdlStep::Truncate { table } | DdlStep::Replace { table, .. } => vec![(table, Some(table))],
    });
    let shown = |progress, name| table_of(progress, name).map(|table| table.on_target().into_owned());
    let tables = names.map(|(from, to)| (shown(before, from), to.and_then(|to| shown(after, to))));
    tables.filter(|(before, after)| before.is_some() || after.is_some()).collect()
}

/// Without a key, consumers could not tell that a copied row is one whose insert they have just got.
fn old_rows(known: Option<&TableSchema>) -> OldRows {
    if known.is_some_and(|known| known.key.is_some()) {
        OldRows::Published
    } else {
        OldRows::None
    }
}

/// Returns the table with the mapping of this scope; `None` if its rules do not fit the table.
fn under_rules(table: &TableSchema, scope: &JobScope) -> Option<TableSchema> {
    let chosen = choose_one(scope.tables(), scope.selection(), &table.name)?;
    let map = map_of(table, &chosen, &scope.selection().skip).ok()?;
    Some(TableSchema {
        map: map.map(Box::new),
        ..table.clone()
    })
}

fn table_of<'a>(progress: &'a Progress, name: &TableName) -> Option<&'a TableSchema> {
    progress.tables.iter().find(|table| table.name == *name)
}

fn copy_of<'a>(progress: &'a Progress, name: &TableName) -> Option<&'a CopyRow> {
    progress.copy.iter().find(|row| row.table == *name)
}
