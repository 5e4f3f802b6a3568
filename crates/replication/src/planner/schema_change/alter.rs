//! Decides how a change of a table's definition reaches the target (docs/algorithms/ddl.md#alter).
//!
//! If the change is known to give the same rows, the target runs an `ALTER TABLE` that is printed from the model. Otherwise the table
//! is also resynchronized, or replaced by a staging table if its key changes.

use peer_schema::definition::ChangeIntent;
use peer_schema::sql::name::has_name;
use peer_schema::table::SourceTable;

use crate::contract::ForeignParts;
use crate::diagnostic::Diagnostic;
use crate::planner::draft::Draft;
use crate::planner::plan::Planned;
use crate::planner::row_identity::key_event;
use crate::planner::rules::{Reaction, TableEvent, Tenancy};
use crate::planner::schema_change::mapping;
use crate::planner::schema_change::row_risks::{discarded_by_resync, omitted_rows, react, unsafe_change};
use crate::planner::schema_change::statement::{DdlMode, PlannedStatement};
use crate::planner::schema_change::target_change::{ColumnDoubts, TargetChange};
use crate::planner::writers::{self, Writer};
use crate::planner::{safeguards, skipped_columns};
use crate::resync::definition::has_same_order;
use crate::stream::{CopyRow, DdlStep, ExistingRowsAction, key_differs};

#[derive(Debug)]
pub(super) struct AlteredTable {
    /// The source table's definition after the change.
    pub table: SourceTable,
    /// `None` if the target's table stays as it is.
    pub change: Option<TargetChange>,
    /// Set if the table is resynchronized or replaced afterwards.
    pub copy: Option<ExistingRowsAction>,
    /// Whether a staging table may take the place of `change` if the server refuses it.
    pub may_replace: bool,
    /// Whether new unique keys were left out of `change`, because stale rows may violate them.
    pub defers_indexes: bool,
    /// The stop that applies unless an operator has approved this plan.
    pub objection: Option<Diagnostic>,
    /// Whether `change` may have run already, and repeating it would move values that a resynchronization cannot restore.
    pub has_unknown_outcome: bool,
}

impl AlteredTable {
    fn unchanged(table: SourceTable) -> Self {
        Self {
            table,
            change: None,
            copy: None,
            may_replace: false,
            defers_indexes: false,
            objection: None,
            has_unknown_outcome: false,
        }
    }
}

/// What the rules and the source's definitions say about a change.
struct Assessment {
    tenancy: Tenancy,
    /// Why the change is not known to give the source's rows.
    resync_reason: Option<String>,
    needs_staging: bool,
    foreign: ForeignParts,
    doubts: ColumnDoubts,
}

/// Assesses `DdlStep::Execute` or `DdlStep::Swap`.
pub(super) fn assess(draft: &mut Draft<'_>, statement: &PlannedStatement<'_>, step: &DdlStep) -> Planned<AlteredTable> {
    let before = statement.known(step.tables()[0])?;
    let intent = &statement.ddl.intent;
    let mut after = statement.resolved_table(&before.name, &mapping::left_out(before, intent))?;
    if statement.request.mode == DdlMode::Returning {
        return Ok(AlteredTable::unchanged(after));
    }
    if intent.removes_rows() {
        match react(draft, statement, before, TableEvent::DropPartition)? {
            Reaction::Skip => return Ok(AlteredTable::unchanged(after)),
            Reaction::Resync if statement.applies() => {
                return Ok(AlteredTable {
                    copy: Some(ExistingRowsAction::Compared),
                    ..AlteredTable::unchanged(after)
                });
            }
            _ => {}
        }
    }
    if statement.is_skipped() {
        let table = mapping::skipped(statement, before, &after)?;
        let has_known_values = |name: &str| {
            let column = after.definition.column(name);
            before.definition.column(name).is_none() && column.is_some_and(|column| !column.has_volatile_default())
        };
        let others = statement.other_writers(draft, before)?;
        let table = skipped_columns::adopt(draft, table, &others, &statement.request.wanted, has_known_values)?;
        // The values of the other new columns do not matter, because they are not replicated.
        return match unsafe_change(statement, step, (before, &table), writers::recorded_tenancy(before, &[])) {
            Some(_) => Err(statement.not_skippable().into()),
            None => Ok(AlteredTable::unchanged(table)),
        };
    }
    let others = writers::lock_others(draft, before, statement.outcome.tables())?;
    let mut tenancy = writers::recorded_tenancy(before, &others);
    if !is_extension(step, before, &after, intent) || unsafe_change(statement, step, (before, &after), tenancy).is_some() {
        tenancy = writers::tenancy(draft, before, &others)?;
    }
    let mut resync_reason = unsafe_change(statement, step, (before, &after), tenancy);
    if resync_reason.is_none() && matches!(step, DdlStep::Swap { .. }) {
        resync_reason = omitted_rows(draft, statement, before, tenancy)?;
    }
    if before.state.is_staged {
        resync_reason.get_or_insert_with(|| "the staging table still has the old definition".into());
    }
    if statement.is_renamed && resync_reason.is_none() {
        return Ok(AlteredTable::unchanged(after));
    }
    let mut change = TargetChange::new(draft, statement, step, (before, &after), tenancy)?;
    let on_key = key_reaction(&change, (before, &after), tenancy, resync_reason.is_none());
    if on_key == Reaction::Stop {
        if !change.has_new_key_already() {
            return Err(statement
                .forbidden(before, &others, safeguards::set_aside(draft, before, &others)?)
                .into());
        }
        resync_reason = Some("an operator or another shard has given the table its new key".into());
    }
    let mut assessment = Assessment {
        tenancy,
        resync_reason,
        needs_staging: on_key == Reaction::Stage,
        foreign: ForeignParts::default(),
        doubts: ColumnDoubts::default(),
    };
    if !before.state.is_staged {
        assessment.foreign = change.foreign_parts(before, &statement.attempt);
        after.state.foreign_indexes.clone_from(&assessment.foreign.indexes);
        after.state.replaced_rows = before.contract().widest_boundary();
        assessment.doubts = adapt_to_other_rows(draft, statement, &mut change, (before, &mut after), tenancy, &others)?;
    }
    let alteration = change.alteration();
    safeguards::require_intact_keys(
        &alteration.table,
        &alteration.current,
        &assessment.foreign,
        alteration.change(),
    )?;
    if !before.state.is_staged {
        safeguards::require_free_names(&alteration.table, &alteration.current, alteration.change())?;
    }
    if matches!(step, DdlStep::Swap { .. }) {
        change.consider_rebuild(statement, before, tenancy, &assessment.foreign);
    }
    conclude(draft, statement, (before, after), change, assessment)
}

/// Returns the reaction to what the change does to the identity of the job's rows.
fn key_reaction(
    change: &TargetChange,
    (before, after): (&SourceTable, &SourceTable),
    tenancy: Tenancy,
    is_safe: bool,
) -> Reaction {
    let mut repeated = change.alteration().intent.clone();
    if tenancy.decide(TableEvent::RenameColumn) != Reaction::Apply {
        repeated.renamed_columns.clear();
    }
    let event = key_event(before, after, &repeated, is_safe);
    event.map_or(Reaction::Apply, |event| tenancy.decide(event))
}

/// Leaves `change` as it is if the target can repeat the source's statement.
fn adapt_to_other_rows(
    draft: &Draft<'_>,
    statement: &PlannedStatement<'_>,
    change: &mut TargetChange,
    (before, after): (&SourceTable, &mut SourceTable),
    tenancy: Tenancy,
    others: &[Writer],
) -> Planned<ColumnDoubts> {
    let is_missing = change.alteration().current.columns.is_empty();
    let has_source_definition = tenancy.is_restorable() && before.contract().history().retired_columns.is_empty();
    // A missing table is reported by the statement.
    if has_source_definition || is_missing || statement.ddl.intent.removes_rows() {
        return Ok(ColumnDoubts::default());
    }
    let mut doubts = change.reconcile(draft, after, tenancy, others, &statement.attempt)?;
    let current = &change.alteration().current;
    for column in current
        .columns
        .iter()
        .filter(|column| has_name(&doubts.adopted, &column.name))
    {
        if writers::has_written_values(draft, before, current, column)? {
            doubts.stale.push(column.name.clone());
        }
    }
    Ok(doubts)
}

/// Chooses between a statement, a resynchronization and a staging table.
fn conclude(
    draft: &mut Draft<'_>,
    statement: &PlannedStatement<'_>,
    (before, after): (&SourceTable, SourceTable),
    mut change: TargetChange,
    assessment: Assessment,
) -> Planned<AlteredTable> {
    let Assessment {
        tenancy,
        resync_reason,
        needs_staging,
        foreign,
        doubts,
    } = assessment;
    let server = draft.settings.server;
    let stale = doubts
        .stale
        .first()
        .map(|column| format!("column `{column}` may not have the source's values"));
    let resync_reason = resync_reason.or(stale);
    let is_resyncing = statement.outcome.copy(&before.name).is_some_and(CopyRow::is_resyncing);
    let mut defers_indexes = false;
    if resync_reason.is_some() || is_resyncing {
        defers_indexes = change.prepare_resync(safeguards::resync_mode(before, tenancy));
    }
    let is_live = !before.state.is_staged;
    let is_done = statement.is_renamed || is_live && change.is_done(statement)?;
    let is_anticipated = !is_done && is_live && change.is_anticipated();
    let anticipated = change
        .overwritten_column()
        .filter(|_| is_anticipated)
        .map(|column| &column.name);
    let taken = anticipated.or(doubts.claimed.first()).cloned();
    let reasons = [
        resync_reason,
        taken
            .as_ref()
            .map(|column| format!("column `{column}` was already on the target")),
        change.resync_reason(is_done && !statement.attempt.is_begun()),
    ];
    let overwritten_rows = discarded_by_resync(statement, before).map(str::to_owned);
    let may_replace = safeguards::may_replace(before, tenancy, &foreign, server) && overwritten_rows.is_none();
    // After a crash, a finished rename would hide whether the table was altered.
    let is_hard_to_compare = !has_same_order(&after.live_target_definition(), &change.alteration().after)
        || change.removes_other_rows()
        || statement.renames_tables()
        || has_uncompared_values(&after);
    let rewrites_key = !change.has_rebuilt_table() && after.key.is_some() && key_differs(before, &after);
    let mut altered = AlteredTable {
        has_unknown_outcome: is_live && !is_done && !may_replace && change.has_unknown_outcome(&statement.attempt),
        change: (!is_done && !is_anticipated && !change.removes_other_rows()).then_some(change),
        may_replace,
        defers_indexes,
        ..AlteredTable::unchanged(after)
    };
    let reason = reasons.into_iter().flatten().next();
    let event = if reason.is_some() {
        TableEvent::UnsafeChange
    } else {
        TableEvent::SafeChange
    };
    let (Some(reason), Reaction::Resync) = (reason, tenancy.decide(event)) else {
        return Ok(altered);
    };
    let mut losses = vec![
        taken.map(|column| format!("the values of column `{column}`")),
        overwritten_rows,
    ];
    altered.copy = Some(ExistingRowsAction::Compared);
    if !is_live || needs_staging || may_replace && (is_hard_to_compare || rewrites_key) {
        altered.change = None;
        altered.copy = Some(ExistingRowsAction::Dropped);
        losses.insert(0, safeguards::discarded_by_replacement(before, &foreign, server));
    }
    altered.objection = statement.objection_to(&reason, losses);
    draft.inform(
        &before.name,
        "the schema change requires a resynchronization of the table",
        Some(reason.into()),
    );
    Ok(altered)
}

/// Whether a statement can neither harm a foreign row nor make its writer's inserts fail.
fn is_extension(step: &DdlStep, before: &SourceTable, after: &SourceTable, intent: &ChangeIntent) -> bool {
    matches!(step, DdlStep::Execute { .. })
        && intent.dropped_columns.is_empty()
        && intent.renamed_columns.is_empty()
        && !intent.ignores_errors
        && before.contract().history().retired_columns.is_empty()
        && before.definition.partitioning == after.definition.partitioning
        && before.key_names() == after.key_names()
        && before.definition.required_columns() == after.definition.required_columns()
        && before
            .definition
            .columns
            .iter()
            .all(|column| after.definition.columns.contains(column))
}

/// Whether the target stores values that a resynchronization does not compare: the generated columns of a keyless table.
fn has_uncompared_values(table: &SourceTable) -> bool {
    let table = table.on_target();
    table.key.is_none() && (0..table.columns.len()).any(|index| table.columns[index].is_generated && table.is_stored(index))
}
