//! Decides what happens to the target table of a source table that is new to the job, at its first start or in an update.

use peer_schema::table::{Column, RowProvenance, SourceTable, TargetRole, TargetTable};

use crate::contract::RowSet;
use crate::diagnostic::Action;
use crate::job::ExistingTable;
use crate::planner::draft::Draft;
use crate::planner::expectation::require_suitable;
use crate::planner::plan::{Halt, Planned};
use crate::planner::resync::{self, CopyStart};
use crate::planner::safeguards;
use crate::planner::step::Step;
use crate::planner::stops::{require_features, unsuitable};
use crate::planner::writers::{self, Writer};
use crate::stream::ExistingRowsAction;

/// The circumstances in which a table enters the job.
#[derive(Clone, Copy, Debug)]
pub(super) struct TableAdmission<'a> {
    pub others: &'a [Writer],
    /// Those of `others` that may already have rows in the table.
    pub established: &'a [Writer],
    /// Whether another writer has come before, so that the table has its definition.
    pub is_in_use: bool,
    pub is_copied: bool,
    /// Whether the target table holds the rows of an earlier source table with the same name.
    pub is_abandoned: bool,
    /// The job's tables that have been prepared, and those that follow.
    pub earlier: &'a [SourceTable],
    pub later: &'a [SourceTable],
}

/// Gives `table` its contract and its target table.
pub(super) fn admit(draft: &mut Draft<'_>, table: &mut SourceTable, admission: TableAdmission<'_>) -> Planned<CopyStart> {
    let TableAdmission {
        others,
        established,
        is_copied,
        ..
    } = admission;
    let name = table.target_name().clone();
    let exists = draft.exists(&name)?;
    if !exists && draft.is_known_as_shared(&name)? {
        draft.push(Step::ForgetSharing(name.clone()))?;
    }
    writers::require_separate_keys(table, others)?;
    writers::report_lost_rows(draft, established)?;
    // The copy would not restore rows that come from another source table.
    let has_other_rows = has_origin(table) || writers::declares_merge(table) || !established.is_empty();
    let existing = take_on(draft, table, admission, has_other_rows)?;
    table.choose_plain_columns(draft.settings.server);
    if existing != ExistingTable::Drop && !table.state.plain_columns.is_empty() {
        table.keep_generated(&Column::all(&draft.definition(&name)?.unwrap_or_default()));
    }
    let is_adapted = admission.is_in_use && existing != ExistingTable::Sync && resync::admit_shard(draft, table, others)?;
    let must_be_empty = is_copied && !has_other_rows;
    let start = if exists {
        use_existing(draft, table, existing, must_be_empty, is_adapted)
    } else {
        create(draft, table, admission, must_be_empty)
    };
    let start = start.map_err(|halt| advise_two_way(halt, draft.settings.role))?;
    writers::join(draft, table, others)?;
    Ok(start)
}

fn has_origin(table: &SourceTable) -> bool {
    table.transforms().origin_filter().is_some()
}

/// Records whose the existing rows are, and returns the value of `existing_table` that applies to them.
fn take_on(
    draft: &Draft<'_>,
    table: &mut SourceTable,
    admission: TableAdmission<'_>,
    has_other_rows: bool,
) -> Planned<ExistingTable> {
    let TableAdmission {
        is_copied, is_abandoned, ..
    } = admission;
    let mut history = draft.settings.existing_rows.clone();
    // An origin column, and the job's own record, say whose the rows are.
    if has_origin(table) || is_abandoned {
        history.provenance = RowProvenance::Own;
    }
    let has_own_rows = writers::take_on(draft, table, &history)?;
    let existing = match draft.settings.existing_table {
        _ if !is_copied => ExistingTable::Empty,
        // The rows with the table's origin are the job's, and no others are.
        _ if has_origin(table) && has_own_rows => ExistingTable::Sync,
        _ if has_origin(table) => ExistingTable::Empty,
        ExistingTable::Empty if is_abandoned => ExistingTable::Sync,
        ExistingTable::Sync => ExistingTable::Sync,
        _ if has_other_rows => ExistingTable::Empty,
        existing => existing,
    };
    // A copy would leave those of the shard's old rows that the source has since deleted.
    let is_sliced = table.contract().boundary().is_some() && table.contract().history().provenance != RowProvenance::Mixed;
    if is_copied && is_sliced && has_own_rows && has_other_rows && existing == ExistingTable::Empty {
        return Err(unsuitable(
            table.target_name(),
            format!("rows that match the `where` of {}, which is about to be copied", table.name),
            "no such rows, because the source may not have them",
            Action::edit_job("set existing_table = \"sync\"")
                .note("In each table that is added to the job, this deletes the rows that the source lacks."),
        )
        .into());
    }
    if matches!(existing, ExistingTable::Truncate | ExistingTable::Drop) {
        writers::take_on_empty(table, draft.settings.role, &history);
    }
    Ok(existing)
}

fn create(draft: &mut Draft<'_>, table: &SourceTable, admission: TableAdmission<'_>, must_be_empty: bool) -> Planned<CopyStart> {
    let is_created = draft.is_created_in_parallel(table.target_name());
    if !is_created {
        require_features(&table.on_target(), draft.settings.server)?;
        let created = admission
            .later
            .iter()
            .filter(|later| draft.is_created_in_parallel(later.target_name()));
        let related = relatives(table, admission.earlier.iter().chain(created));
        create_table(draft, table, related)?;
    }
    Ok(CopyStart {
        is_new: must_be_empty || is_created && admission.is_copied,
        ..CopyStart::default()
    })
}

/// `related` has the existing `relatives` of `table`.
pub(super) fn create_table(draft: &mut Draft<'_>, table: &SourceTable, related: Vec<TargetTable>) -> Planned<()> {
    let on_target = table.on_target();
    draft.push(Step::CreateSchema {
        table: on_target.name.clone(),
        collation: table.schema_collation.clone(),
    })?;
    draft.push(Step::CreateTable {
        related,
        table: Box::new(on_target),
    })
}

/// Returns the target tables of the parents and children of `table` among `tables`.
pub(super) fn relatives<'t>(table: &SourceTable, tables: impl IntoIterator<Item = &'t SourceTable>) -> Vec<TargetTable> {
    let refers_to =
        |child: &SourceTable, parent: &SourceTable| child.definition.foreign_keys.iter().any(|key| key.parent == parent.name);
    let related = tables
        .into_iter()
        .filter(|other| refers_to(table, other) || refers_to(other, table));
    related.map(|other| other.on_target()).collect()
}

/// `is_adapted` means that earlier steps make the table suitable.
fn use_existing(
    draft: &mut Draft<'_>,
    table: &SourceTable,
    existing: ExistingTable,
    must_be_empty: bool,
    is_adapted: bool,
) -> Planned<CopyStart> {
    let name = table.target_name();
    let old_rows = match existing {
        ExistingTable::Empty => ExistingRowsAction::None,
        ExistingTable::Drop => ExistingRowsAction::Dropped,
        ExistingTable::Sync => ExistingRowsAction::Compared,
        _ if !draft.has_rows(name, RowSet::All)? => ExistingRowsAction::None,
        ExistingTable::Truncate => ExistingRowsAction::Emptied,
        ExistingTable::Merge if table.key.is_some() => ExistingRowsAction::Compared,
        ExistingTable::Merge => {
            return Err(unsuitable(
                name,
                "existing rows and no key to match them with the source's rows",
                "a table that has a key or is empty, because existing_table = \"merge\" matches rows by key",
                safeguards::move_to_backup(draft, name)?,
            )
            .into());
        }
    };
    if matches!(old_rows, ExistingRowsAction::None | ExistingRowsAction::Emptied) {
        let current = draft.definition(name)?.unwrap_or_default();
        if !is_adapted {
            require_suitable(table, &current, draft.settings.server, None)?;
        }
        if must_be_empty && old_rows.is_none() && draft.has_rows(name, RowSet::All)? {
            let expected = "a table that is empty or does not exist, because the table is about to be copied";
            return Err(unsuitable(name, "existing rows", expected, safeguards::move_to_backup(draft, name)?).into());
        }
        resync::raise_counter(draft, table, &current)?;
    }
    Ok(CopyStart {
        old_rows,
        ..CopyStart::default()
    })
}

/// Keeps the operator's fix for a two-way target from being replicated back.
fn advise_two_way(mut halt: Halt, role: TargetRole) -> Halt {
    if let Halt::Stop(diagnostic) = &mut halt
        && role == TargetRole::Active
    {
        let note = "Save the rows that were written at the target's site. Without sql_log_bin = 0, your change is replicated to the source.";
        diagnostic.fix = Action::sql("SET sql_log_bin = 0").then(diagnostic.fix.clone()).note(note);
    }
    halt
}
