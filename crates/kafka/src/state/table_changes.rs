//! Updates a Kafka job's progress after a schema change or a change of scope.
//!
//! Used by `applier`. Unlike a MySQL table, a topic cannot be emptied. A table that is being copied again therefore keeps
//! sending all its changes, so that consumers do not miss a delete (docs/algorithms/kafka.md#copy).

use peer_replication::contract::{Occupancy, Reaction, TableEvent, Tenancy, changed_filter};
use peer_replication::ddl::DdlOutcome;
use peer_replication::ddl::mask_guard::changed_mask;
use peer_replication::ddl::online_change::mismatch_reason;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::scope::TableSelector;
use peer_replication::stream::{CopyRow, Ddl, DdlStep, ExistingRowsAction, Progress, Replacement, ScopeChange, key_differs};
use peer_schema::definition::{Circumstances, TableChange, row_risk};
use peer_schema::sql::name::TableName;
use peer_schema::table::{TableKind, TableSchema, reshape};

/// Returns the progress after a schema change, and the tables that must be copied again.
///
/// # Errors
/// The rule for the new name of a table does not match its columns.
pub(crate) fn after_ddl(
    before: &Progress,
    ddl: &Ddl,
    wanted: &TableSelector,
) -> Result<(Progress, Vec<TableName>), Vec<Diagnostic>> {
    let mut outcome = DdlOutcome::begin(before, ddl, wanted);
    let mut copied = Vec::new();
    for step in &ddl.steps {
        for name in apply(step, ddl, &mut outcome, before, wanted)? {
            outcome.schedule_recopy(&name, old_rows(outcome.table(&name)));
            copied.push(name);
        }
        // An earlier step of the same statement may have marked the table to be copied again. Update the list to use the table's
        // new name.
        if let DdlStep::Rename { pairs, .. } = step
            && matches!(ddl.steps[0], DdlStep::Execute { .. })
        {
            copied.iter_mut().for_each(|name| *name = reshape::name_after(name, pairs));
        }
    }
    let mut after = before.clone();
    outcome.finish(before).apply(&mut after);
    // Records cannot be compared with the source, so a child table is published again instead.
    for row in after.copy.iter_mut().filter(|row| row.is_compared()) {
        row.old_rows = old_rows(table_of(before, &row.table));
    }
    if !ddl.has_rows() {
        after.executed.add(&ddl.gtid);
        after.fingerprint.record(&ddl.gtid, ddl.commit_us);
        after.position.clone_from(&ddl.position);
    }
    Ok((after, copied))
}

/// Whether a consumer that repeats the change on a server like the source may get other rows than the source has.
fn has_unpredictable_rows(step: &DdlStep, ddl: &Ddl, outcome: &DdlOutcome, old: &TableSchema, new: &TableSchema) -> bool {
    let is_by_tool = matches!(step, DdlStep::Swap { .. });
    let is_mismatched = |ghost| {
        outcome
            .catalog()
            .ghost(ghost)
            .is_none_or(|ghost| mismatch_reason(ghost, old, new).is_some())
    };
    let change = TableChange {
        before: &old.definition,
        after: &new.definition,
        intent: &ddl.intent,
    };
    let circumstances = Circumstances {
        session: &ddl.session,
        target: ddl.session.server,
        is_by_tool,
        may_keep_wider_columns: false,
        // Consumers can number the rows in a column that they have, but get a new column only from new records.
        has_all_rows: !new
            .definition
            .columns
            .iter()
            .any(|column| column.is_auto_increment && change.origin(&column.name).is_none()),
        plain_columns: &[],
        omitted_columns: &new.omitted_columns(),
    };
    matches!(step, DdlStep::Swap { ghost, .. } if is_mismatched(ghost))
        || changed_mask(old, new, &ddl.intent).is_some()
        || changed_filter(old, new, &ddl.intent).is_some()
        || row_risk(change, circumstances).is_some()
}

/// Applies one step, and returns the tables that must be copied again. A table must be copied again if the step changed its
/// rows, or if its key or topic changed while it was only partially copied.
fn apply(
    step: &DdlStep,
    ddl: &Ddl,
    outcome: &mut DdlOutcome,
    before: &Progress,
    wanted: &TableSelector,
) -> Result<Vec<TableName>, Vec<Diagnostic>> {
    let defined = ddl.resolved_table().cloned();
    let is_half_copied = |name| copy_of(before, name).is_some_and(|row| !row.is_done && row.cursor.is_some());
    let mut copied = Vec::new();
    match (step, defined) {
        (DdlStep::Create { .. }, Some(table)) => outcome.put(table),
        (DdlStep::Execute { table: name, .. } | DdlStep::Swap { table: name, .. }, Some(new)) => {
            let has_other_rows = outcome.table(name).is_some_and(|old| {
                let event = if has_unpredictable_rows(step, ddl, outcome, old, &new) {
                    TableEvent::UnsafeChange
                } else {
                    TableEvent::SafeChange
                };
                decide(before, old, event) == Reaction::Resync || (is_half_copied(name) && key_differs(old, &new))
            });
            copied.extend(has_other_rows.then(|| name.clone()));
            outcome.invalidate_ghosts(name);
            outcome.put(new);
            if let DdlStep::Swap { ghost, .. } = step {
                outcome.forget_ghost(ghost);
            }
        }
        (DdlStep::Exchange { .. } | DdlStep::Recopy { .. }, _) => copied.extend(step.tables().into_iter().cloned()),
        (DdlStep::Rename { pairs, moved }, _) => {
            outcome.rename(pairs, moved, wanted)?;
            let is_due = |from, to: &TableName| to != from && (table_of(before, to).is_some() || is_half_copied(from));
            copied.extend(moved.iter().filter_map(|(from, to)| to.clone().filter(|to| is_due(from, to))));
        }
        (DdlStep::Replace { table, by: Some(by) }, _) => {
            copied.extend(outcome.table(table).map(|_| table.clone()));
            outcome.replace(by, ExistingRowsAction::None);
        }
        (DdlStep::Drop { table }, _) => outcome.remove(table),
        (DdlStep::Replace { table, by: None }, _) => outcome.remove_vanished(table),
        (DdlStep::Truncate { table }, _) => outcome.invalidate_ghosts(table),
        (DdlStep::AlterSchema { schema, collation }, _) => outcome.set_collation(schema, collation),
        (DdlStep::Catalog(change), _) => outcome.note(change, ddl),
        (DdlStep::Repoint { .. }, _) | (DdlStep::Create { .. } | DdlStep::Execute { .. } | DdlStep::Swap { .. }, None) => {}
    }
    Ok(copied)
}

/// Returns the progress after a change to the job's tables or a resync request.
pub(crate) fn after_scope_change(before: &Progress, change: &ScopeChange) -> Progress {
    let begun = |by: &Replacement| CopyRow {
        since: by.since.clone(),
        old_rows: old_rows(table_of(before, &by.table.name)),
        ..CopyRow::started(by.table.name.clone(), by.rows_estimate)
    };
    change.progress_after(before.clone(), change.copied.iter().map(begun).collect())
}

/// Whether a schema change alters the keys of a table's records.
pub(crate) fn changes_keys(before: &TableSchema, after: &TableSchema) -> bool {
    before.key_names() != after.key_names() || before.key.is_some() && key_differs(before, after)
}

/// Returns the definitions of each affected table before and after a schema change, in the form that consumers see.
pub(crate) fn affected_tables(ddl: &Ddl, before: &Progress, after: &Progress) -> Vec<(Option<TableSchema>, Option<TableSchema>)> {
    let is_renamed = ddl.steps.iter().any(|step| matches!(step, DdlStep::Rename { .. }));
    let names = ddl.steps.iter().flat_map(|step| match step {
        DdlStep::Rename { moved, .. } => moved.iter().map(|(from, to)| (from, to.as_ref())).collect(),
        DdlStep::Drop { table } => vec![(table, None)],
        DdlStep::Create { table, .. } => vec![(table, Some(table))],
        DdlStep::Execute { .. } if is_renamed => Vec::new(),
        DdlStep::Repoint { .. } | DdlStep::Catalog(_) => Vec::new(),
        step => step.tables().into_iter().map(|table| (table, Some(table))).collect(),
    });
    let shown = |progress, name| table_of(progress, name).map(|table| table.on_target().into_owned());
    let tables = names.map(|(from, to)| (shown(before, from), to.and_then(|to| shown(after, to))));
    tables.filter(|(before, after)| before.is_some() || after.is_some()).collect()
}

/// Returns how a new copy treats the table's previously published rows. `Published` is used only for a table with a key.
/// Without a key, consumers could not recognize a copied row as a duplicate of an insert that they have just received.
fn old_rows(known: Option<&TableSchema>) -> ExistingRowsAction {
    if known.is_some_and(|known| known.key.is_some()) {
        ExistingRowsAction::Published
    } else {
        ExistingRowsAction::None
    }
}

fn table_of<'a>(progress: &'a Progress, name: &TableName) -> Option<&'a TableSchema> {
    progress.tables.iter().find(|table| table.name == *name)
}

fn copy_of<'a>(progress: &'a Progress, name: &TableName) -> Option<&'a CopyRow> {
    progress.copy.iter().find(|row| row.table == *name)
}

/// Returns the reaction to an event in `table`, one of the job's tables in `progress`.
pub(crate) fn decide(progress: &Progress, table: &TableSchema, event: TableEvent) -> Reaction {
    let is_shared = table
        .map
        .as_ref()
        .is_some_and(|map| map.merge || map.transforms.origin_filter().is_some())
        || progress
            .tables
            .iter()
            .any(|other| other.name != table.name && other.target_name() == table.target_name());
    let occupancy = if is_shared { Occupancy::Shards } else { Occupancy::Exclusive };
    Tenancy {
        kind: TableKind::Topic,
        occupancy,
    }
    .decide(event)
}
