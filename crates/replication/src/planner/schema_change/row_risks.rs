//! Finds out what a statement may do to a table's rows, and what repairing them would cost.

use peer_schema::definition::{Circumstances, TableChange, row_risk};
use peer_schema::table::{SourceTable, TargetRole};

use crate::contract::{SurplusRows, changed_filter, skipped_writes, surplus_rows};
use crate::ddl::mask_guard::changed_mask;
use crate::ddl::online_change;
use crate::diagnostic::{Action, Remedy};
use crate::job::skip::ddl_without_effect;
use crate::planner::draft::Draft;
use crate::planner::plan::Planned;
use crate::planner::rules::{Reaction, TableEvent, Tenancy};
use crate::planner::schema_change::statement::PlannedStatement;
use crate::planner::{safeguards, writers};
use crate::stream::{DdlKind, DdlStep};

/// Returns the reaction to a statement that acts on a whole table or partition, or stops.
pub(super) fn react(
    draft: &Draft<'_>,
    statement: &PlannedStatement<'_>,
    table: &SourceTable,
    event: TableEvent,
) -> Planned<Reaction> {
    let others = statement.other_writers(draft, table)?;
    if table.state.is_staged {
        safeguards::require_no_outside_rows(draft, table)?;
    }
    let reaction = writers::tenancy(draft, table, &others)?.decide(event);
    if reaction != Reaction::Stop {
        return Ok(reaction);
    }
    // A resynchronization would also skip the deletes that follow the statement, and cannot repeat them in a shared table.
    let drops = statement.ddl.steps.iter().filter(|step| matches!(step, DdlStep::Drop { .. }));
    let drops_one_table = statement.ddl.kind == DdlKind::DropTable && drops.count() == 1;
    let can_skip = ddl_without_effect(&statement.ddl, std::slice::from_ref(table)).is_ok();
    let fix = match (draft.settings.role, event) {
        _ if !can_skip => Remedy::Resync,
        (_, TableEvent::Truncate) | (TargetRole::Active, TableEvent::DropTable) => Remedy::Skip,
        (_, TableEvent::DropTable) if drops_one_table => Remedy::Skip,
        _ => Remedy::Resync,
    };
    let note = match (surplus_rows(table), fix) {
        (SurplusRows::Kept, Remedy::Skip) => "The source table's old rows stay. Delete them first if their keys will be reused.",
        (SurplusRows::Kept, _) => "Rows that any shard has removed until then stay until you delete them.",
        _ => "",
    };
    Err(statement.forbidden(table, &others, Action::from(fix).note(note)).into())
}

/// Returns why altering the target's table is not known to give the source's rows; `None` if it is.
pub(super) fn unsafe_change(
    statement: &PlannedStatement<'_>,
    step: &DdlStep,
    (before, after): (&SourceTable, &SourceTable),
    tenancy: Tenancy,
) -> Option<String> {
    let intent = &statement.ddl.intent;
    if let DdlStep::Swap { ghost, .. } = step {
        let Some(ghost) = statement.outcome.catalog().ghost(ghost) else {
            return Some("the ghost table is unknown".into());
        };
        if let Some(reason) = online_change::mismatch_reason(ghost, before, after) {
            return Some(reason);
        }
    }
    let circumstances = Circumstances {
        session: &statement.ddl.session,
        target: statement.settings.server,
        is_by_tool: matches!(step, DdlStep::Swap { .. }),
        // A skipped statement neither numbers nor converts the target's rows.
        has_all_rows: statement.outcome.is_complete(&before.name) && tenancy.has_source_rows() && !statement.is_skipped(),
        may_keep_wider_columns: !tenancy.is_restorable() || statement.is_skipped(),
        plain_columns: &after.plain_columns(),
        omitted_columns: &after.omitted_columns(),
    };
    let change = TableChange {
        before: &before.definition,
        after: &after.definition,
        intent,
    };
    changed_mask(before, after, intent)
        .or_else(|| changed_filter(before, after, intent))
        .or_else(|| row_risk(change, circumstances))
}

/// A tool can omit rows for reasons that the log does not show, so the row count of its table must equal that of the target table.
/// Returns the reason for resynchronizing the table if the counts differ or cannot be compared.
pub(super) fn omitted_rows(
    draft: &mut Draft<'_>,
    statement: &PlannedStatement<'_>,
    table: &SourceTable,
    tenancy: Tenancy,
) -> Planned<Option<String>> {
    if discarded_by_resync(statement, table).is_some() {
        let message =
            "the rows of an online schema change cannot be counted; `peer verify` shows whether the tool omitted any rows";
        draft.warn(Some(&table.name), message, None);
        return Ok(None);
    }
    let is_comparable = statement.outcome.is_complete(&table.name)
        && tenancy.decide(TableEvent::OnlineChange) == Reaction::Rebuild
        && !table.has_unlogged_cascades();
    let Some(expected) = statement.ddl.ghost_rows.filter(|_| is_comparable) else {
        return Ok(Some("the rows of the new table cannot be counted".into()));
    };
    let found = match statement.request.counted_rows {
        Some(rows) => rows,
        None => draft.row_count(table.target_name())?,
    };
    Ok((found != expected).then(|| format!("the new table has {expected} rows, and the old table has {found}")))
}

/// Describes what a resynchronization that no operator has asked for would overwrite, although the target rightly has it.
pub(super) fn discarded_by_resync(statement: &PlannedStatement<'_>, table: &SourceTable) -> Option<&'static str> {
    if skipped_writes(table).is_some() {
        Some("the effect of `filter.skip`")
    } else if table.key.is_none() && surplus_rows(table) == SurplusRows::Kept {
        Some("the identity of changed rows, which would appear in their old and new form because the table has no key")
    } else if statement.settings.role == TargetRole::Active && !statement.request.is_paired {
        Some("changes made at the target's site that have not reached the source yet")
    } else {
        None
    }
}

/// Whether the rows that a statement removes are known to be unwanted, with all their columns. After a swap, they may still exist under
/// another name.
pub(super) fn gives_up_rows(statement: &PlannedStatement<'_>) -> bool {
    let PlannedStatement { ddl, settings, .. } = statement;
    match ddl.kind {
        _ if ddl.steps.iter().any(|step| matches!(step, DdlStep::Swap { .. })) => {
            settings.on_ddl.applies_explicitly(DdlKind::RenameTable)
        }
        DdlKind::RenameTable | DdlKind::DropTable => settings.on_ddl.applies_explicitly(ddl.kind),
        _ => ddl.intent.removes_rows(),
    }
}
