//! Finds what a change would discard although the source cannot restore it, and words the stops that protect such data.

use itertools::Itertools;
use peer_schema::definition::{ColumnDefinition, ServerVersion, TableChange, TableDefinition, sql_mode, unportable_columns};
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::target_table::retired_name;
use peer_schema::table::{SourceTable, TargetRole};

use crate::contract::{ForeignParts, RowSet, SurplusRows, affected_by_gap, holds_only_current_rows, surplus_rows};
use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, Remedy, backup_name};
use crate::planner::draft::Draft;
use crate::planner::plan::{Halt, Planned, gather};
use crate::planner::reconciliation::ColumnConflict;
use crate::planner::rules::Tenancy;
use crate::planner::step::RowGuard;
use crate::planner::stops::unsuitable;
use crate::planner::writers::{self, Writer, next_recreation};

/// No value is changed silently, and zero dates are accepted.
pub(super) const LOSSLESS_MODE: u64 =
    sql_mode::STRICT_ALL_TABLES | sql_mode::NO_AUTO_VALUE_ON_ZERO | sql_mode::ALLOW_INVALID_DATES;

/// Returns the `sql_mode` for altering a table that is resynchronized afterwards. Values may be truncated only if the source has them
/// all.
pub(super) fn resync_mode(table: &SourceTable, tenancy: Tenancy) -> u64 {
    if tenancy.is_restorable() && surplus_rows(table) == SurplusRows::Deleted {
        LOSSLESS_MODE & !sql_mode::STRICT_ALL_TABLES
    } else {
        LOSSLESS_MODE
    }
}

/// Describes what a new copy would lack, apart from other writers' rows; `None` if nothing.
pub(super) fn discarded_by_replacement(table: &SourceTable, foreign: &ForeignParts, server: ServerVersion) -> Option<String> {
    if let Some(part) = &foreign.lost_by_staging {
        return Some(format!("{part}, which only the target has"));
    }
    let is_computed = |column: &String| !table.is_plain(column) && !has_name(&table.omitted_columns(), column);
    if let Some(column) = unportable_columns(&table.definition, server).into_iter().find(is_computed) {
        return Some(format!("the target's own expression for column `{column}`"));
    }
    (surplus_rows(table) == SurplusRows::Unconfirmed).then(|| "any rows that the job has not written".into())
}

/// Whether the job may replace a table with a new copy without asking.
pub(super) fn may_replace(table: &SourceTable, tenancy: Tenancy, foreign: &ForeignParts, server: ServerVersion) -> bool {
    tenancy.is_replaceable() && discarded_by_replacement(table, foreign, server).is_none()
}

/// Returns the rows outside the job's boundary in the table that a staging table replaces, whose name is now `name`. Returns `None` if it
/// has no boundary, or does not exist.
fn unreplaced_rows(draft: &Draft<'_>, table: &SourceTable, name: &TableName) -> Planned<Option<RowSet>> {
    let Some(replaced) = &table.state.replaced_rows else {
        return Ok(None);
    };
    Ok(draft.definition(name)?.map(|live| {
        let filter = RowFilter::new(replaced, &SourceTable::defined(name.clone(), live));
        filter.map_or(RowSet::All, |filter| RowSet::matching(replaced, &filter).complement())
    }))
}

/// Stops if the live table has received a row outside the job's boundary while its staging table was filled.
pub(super) fn require_no_outside_rows(draft: &Draft<'_>, table: &SourceTable) -> Planned<()> {
    let name = table.target_name();
    match unreplaced_rows(draft, table, name)? {
        Some(rows) if draft.may_have_rows(name, rows.clone())? => {
            let expected = "only the job's rows, because a new copy is about to replace the table";
            let fix = move_to_backup_from(draft, name, next_recreation(table, &[]).get())?;
            Err(unsuitable(name, "rows outside the job's `where`", expected, fix).into())
        }
        _ => Ok(()),
    }
}

/// Returns the guard for the swap of a staged table. `is_swapped` says whether an earlier owner has renamed the tables.
pub(super) fn swap_guard(draft: &Draft<'_>, table: &SourceTable, is_swapped: bool) -> Planned<Option<RowGuard>> {
    let name = table.target_name();
    let retired = retired_name(name);
    let stop = |found: String, expected: &str| -> Planned<Diagnostic> {
        let backup = unused_backup_name(draft, name, next_recreation(table, &[]).get())?;
        Ok(unsuitable(&retired, found, expected, Action::rename(&retired, &backup)))
    };
    if !is_swapped && draft.exists(&retired)? {
        let found = format!("what an earlier swap has left of {name}");
        return Err(stop(found, "no such table, because the next swap needs its name")?.into());
    }
    let Some(rows) = unreplaced_rows(draft, table, if is_swapped { &retired } else { name })? else {
        return Ok(None);
    };
    let found = format!("rows outside the job's `where`, which were written to {name} just before a new copy replaced it");
    let stop = stop(found, "only the job's rows, because the old table is about to be dropped")?;
    Ok(Some(RowGuard { rows, stop }))
}

/// Stops if a shard that the source has dropped or renamed in a skipped part of the log has rows among those of `others`. Nothing would
/// compare them again.
pub(super) fn require_no_orphaned_rows(draft: &Draft<'_>, shard: &SourceTable, others: &[Writer]) -> Planned<()> {
    if others.is_empty() || surplus_rows(&writers::refreshed(draft, shard, others)?) == SurplusRows::Kept {
        return Ok(());
    }
    let name = shard.target_name();
    let Some(current) = draft.definition(name)? else {
        return Ok(());
    };
    let own = writers::own_rows(shard, &current).unwrap_or(RowSet::Empty);
    let compared = others.iter().filter_map(|other| writers::own_rows(&other.table, &current));
    let orphaned = own.and(RowSet::Union(compared.collect()).complement());
    if !draft.has_rows(name, orphaned.and(writers::unmarked_rows(shard, &current)))? {
        return Ok(());
    }
    let rows = shard.contract().widest_boundary().unwrap_or_default();
    let note = match draft.settings.role {
        TargetRole::Active => "Use sql_log_bin = 0.",
        _ => "",
    };
    Err(unsuitable(
        name,
        format!(
            "rows of {}, which the source has dropped or renamed in a skipped part of the log",
            shard.name
        ),
        "only rows of the present shards",
        Action::manual(format!("move the rows with {rows} to another table"))
            .then(Remedy::Resync)
            .note(note),
    )
    .into())
}

/// Describes what a gap in the changes of `name` could destroy (docs/algorithms/contracts.md#gaps); `None` if a resynchronization is
/// certain to have the same result as those changes. `tables` are all of the job's, and `successor` is `None` if the table is gone.
pub(super) fn at_risk_in_gap(
    draft: &Draft<'_>,
    tables: &[SourceTable],
    name: &TableName,
    successor: Option<&SourceTable>,
) -> Planned<Option<String>> {
    let risks = gather(affected_by_gap(tables, name).into_iter().map(|table| {
        let successor = if table.name == *name { successor } else { Some(table) };
        at_risk_in_table(draft, table, successor)
    }))?;
    let risks = risks.into_iter().flatten().join(", and ");
    Ok((!risks.is_empty()).then_some(risks))
}

fn at_risk_in_table(draft: &Draft<'_>, table: &SourceTable, successor: Option<&SourceTable>) -> Planned<Option<String>> {
    let target = table.target_name();
    let is_dropped = successor.is_none();
    let successor = successor.filter(|next| next.name == table.name).unwrap_or(table);
    if !holds_only_current_rows(table) || !holds_only_current_rows(successor) {
        return Ok(Some(format!(
            "inserts and deletes that {target} can get only from the binary log"
        )));
    }
    if !draft.settings.on_ddl.applies_all() {
        return Ok(Some(format!("what `on_ddl` protects in {target}")));
    }
    // The live table has been given up already.
    if table.state.is_staged {
        return Ok(None);
    }
    let current = draft.definition(target)?.unwrap_or_default();
    let given = [table, successor].map(|table| table.live_target_definition().translated(draft.settings.server));
    let foreign = ForeignParts::new(table, &current, &given.each_ref());
    let columns = foreign
        .stored_columns(&current)
        .map(|column| format!("column `{column}`"))
        .join(" and ");
    let values = (!columns.is_empty()).then(|| format!("the values in {columns}"));
    let index = foreign.indexes.first().map(|index| format!("index `{index}`"));
    if let Some(part) = values.or(index).or(foreign.lost_by_staging.filter(|_| is_dropped)) {
        return Ok(Some(format!("{part} of {target}, which only the target has")));
    }
    let is_unconfirmed = is_dropped && surplus_rows(table) == SurplusRows::Unconfirmed;
    Ok(is_unconfirmed.then(|| format!("any rows of {target} that the job has not written")))
}

/// Describes a target table for a message, as in "shop.t (archive) also has rows from table shop.u of this job".
pub(super) fn describe(table: &SourceTable, others: &[Writer]) -> String {
    let rows = others.first().map_or_else(
        || "may have rows that the source cannot restore".into(),
        |other| format!("also has rows from {}", other.who()),
    );
    format!("{} ({}) {rows}", table.target_name(), table.contract().kind())
}

/// Returns the fix that moves a table out of the way, to a name that no earlier backup has.
pub(super) fn move_to_backup(draft: &Draft<'_>, table: &TableName) -> Planned<Action> {
    move_to_backup_from(draft, table, 1)
}

fn move_to_backup_from(draft: &Draft<'_>, table: &TableName, number: u32) -> Planned<Action> {
    Ok(Action::rename(table, &unused_backup_name(draft, table, number)?))
}

fn unused_backup_name(draft: &Draft<'_>, table: &TableName, mut number: u32) -> Planned<TableName> {
    while draft.exists(&backup_name(table, number))? {
        number += 1;
    }
    Ok(backup_name(table, number))
}

/// Returns the fix for a change that the table's other rows cannot follow.
pub(super) fn set_aside(draft: &Draft<'_>, table: &SourceTable, others: &[Writer]) -> Planned<Action> {
    // The operator may have set it aside for another job.
    if !draft.exists(table.target_name())? {
        return Ok(Remedy::Resync.into());
    }
    // The job's account may not see earlier backups.
    let mut fix = move_to_backup_from(draft, table.target_name(), next_recreation(table, others).get())?;
    if table.contract().target() == TargetRole::Active {
        fix = Action::sql("SET sql_log_bin = 0").then(fix);
    }
    if !others.is_empty() {
        fix = Action::manual("make the same change on every shard").then(fix);
    }
    // A job that has finished its copy would not notice that its rows are gone.
    let note = writers::other_jobs(others)
        .map(|jobs| format!("Rename the table only once, and also resynchronize {jobs}."))
        .unwrap_or_default();
    Ok(fix.then(Remedy::Resync).note(note))
}

/// `current` is the real definition of the target table.
pub(super) fn column_conflict(
    draft: &Draft<'_>,
    table: &SourceTable,
    others: &[Writer],
    current: &TableDefinition,
    conflict: &ColumnConflict,
) -> Halt {
    let name = table.target_name();
    let [found, wanted] =
        [&conflict.current, &conflict.wanted].map(|column| column.sql(&current.collation, current.server.family));
    let is_overwritten = conflict.current.generated.is_none() && conflict.wanted.generated.is_some();
    let fix = if conflict.shard.is_some() {
        // A conversion in place would change the values of shards that still have the old type, or that never get the new one.
        match set_aside(draft, table, others) {
            Ok(fix) => fix,
            Err(question) => return question,
        }
    } else if is_overwritten || table.contract().history().retired_columns.contains(&conflict.current.name) {
        rename_aside(name, current, &conflict.current)
    } else {
        Action::sql(format!("ALTER TABLE {} MODIFY {wanted}", quote::table(name)))
            .note("This converts the values of all rows, and may round them. First save or correct those that do not fit.")
    };
    let holder = conflict.shard.as_deref().unwrap_or("rows that the source cannot restore");
    let found = format!(
        "column {found} holds values of {holder}, but table {} needs {wanted}",
        table.name
    );
    unsuitable(
        name,
        Redactable::sensitive(found),
        "a column that can store the values of all writers",
        fix,
    )
    .into()
}

/// Returns the fix that frees the name of a column, and keeps its values.
fn rename_aside(table: &TableName, current: &TableDefinition, column: &ColumnDefinition) -> Action {
    let mut kept = column.clone();
    while current.column(&kept.name).is_some() {
        kept.name.push_str("_old");
    }
    Action::sql(format!(
        "ALTER TABLE {} CHANGE {} {}",
        quote::table(table),
        quote::identifier(&column.name),
        kept.sql(&current.collation, current.server.family)
    ))
}

/// Stops if `change` has yet to rename a column, and the new name belongs to a column that only the target has. `current` is the real
/// definition.
pub(super) fn require_free_names(table: &TableName, current: &TableDefinition, change: TableChange<'_>) -> Planned<()> {
    let taken = change.intent.renamed_columns.iter().find_map(|(old, new)| {
        let is_due = current.column(old).is_some() && change.after.column(old).is_none();
        Some((
            old,
            current
                .column(new)
                .filter(|_| is_due && change.before.column(new).is_none())?,
        ))
    });
    let Some((old, taken)) = taken else { return Ok(()) };
    Err(unsuitable(
        table,
        format!("column `{}`, which only the target has", taken.name),
        format!("no such column, because the source has given that name to `{old}`"),
        rename_aside(table, current, taken),
    )
    .into())
}

/// Stops if `change` would damage a unique key that only the target has. `current` is the real definition.
pub(super) fn require_intact_keys(
    table: &TableName,
    current: &TableDefinition,
    foreign: &ForeignParts,
    change: TableChange<'_>,
) -> Planned<()> {
    let Some(key) = foreign.broken_unique_key(current, change) else {
        return Ok(());
    };
    Err(unsuitable(
        table,
        format!(
            "unique key `{}`, which only the target has, and which does not fit the source's new definition",
            key.name
        ),
        "no such key, because the job would change or replace it",
        Action::sql(format!(
            "ALTER TABLE {} DROP INDEX {}",
            quote::table(table),
            quote::identifier(&key.name)
        )),
    )
    .into())
}
