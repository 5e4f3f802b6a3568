//! Decides how each step of a statement is carried out, and what an operator must approve, before any of them is planned.

use std::collections::BTreeSet;

use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TargetRole};

use crate::contract::{ForeignParts, RowSet, SurplusRows, surplus_rows};
use crate::ddl::takeover::{ApprovalReason, Attempt, TakeoverDecision, verdict};
use crate::diagnostic::{Action, Diagnostic, Remedy};
use crate::planner::draft::Draft;
use crate::planner::plan::{Planned, gather};
use crate::planner::rules::{Reaction, TableEvent};
use crate::planner::safeguards::at_risk_in_gap;
use crate::planner::schema_change::alter::{self, AlteredTable};
use crate::planner::schema_change::row_risks::{discarded_by_resync, react};
use crate::planner::schema_change::statement::PlannedStatement;
use crate::planner::schema_change::target_change::TargetChange;
use crate::planner::writers;
use crate::redactable;
use crate::stream::{DdlKind, DdlStep, ExistingRowsAction};

#[derive(Debug, Default)]
pub(super) struct Review {
    /// For `DdlStep::Execute` and `DdlStep::Swap`.
    pub altered: Option<AlteredTable>,
    pub exchange: Exchange,
    /// The tables in which a `DROP` or `TRUNCATE` affects only the job's own rows.
    pub confined_tables: BTreeSet<TableName>,
    /// The journal entry for a statement that must not run twice.
    pub intent: Option<Attempt>,
    /// The stop that applies unless an operator has approved this plan.
    pub objection: Option<Diagnostic>,
    /// Whether only an operator can tell if an earlier owner has run the statement.
    pub has_unknown_outcome: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Exchange {
    /// The tables are resynchronized instead.
    #[default]
    Impossible,
    Due,
    Done,
}

/// `tables` are all of the job's.
pub(super) fn review(draft: &mut Draft<'_>, statement: &PlannedStatement<'_>, tables: &[SourceTable]) -> Planned<Review> {
    let mut review = Review::default();
    let mut objections = Vec::new();
    if statement.applies() && !statement.is_renamed {
        objections.push(review_whole_tables(draft, statement, &mut review.confined_tables)?);
        objections.push(gap_objection(draft, statement, tables)?);
        objections.push(policy_gap_objection(statement));
    }
    objections.push(staging_objection(statement));
    for step in &statement.ddl.steps {
        match step {
            DdlStep::Execute { .. } | DdlStep::Swap { .. } => {
                let altered = review.altered.insert(alter::assess(draft, statement, step)?);
                objections.push(altered.objection.take());
                review.has_unknown_outcome = altered.has_unknown_outcome;
                review.intent = altered.change.as_ref().map(TargetChange::attempt);
            }
            DdlStep::Exchange { table, with, .. } if can_exchange(draft, statement, [table, with])? => {
                // A second exchange would undo the first. If both sides have identical rows, it is harmless.
                let before = draft.checksum(statement.known(with)?.target_name())?.to_string();
                if statement.attempt.has_asked(ApprovalReason::Outcome) {
                    review.exchange = Exchange::Done;
                } else if verdict(&statement.attempt, &before, Some(statement.attempt.is_begun())) == TakeoverDecision::Run {
                    review.exchange = Exchange::Due;
                    review.intent = Some(Attempt::Begun { before });
                } else {
                    review.exchange = Exchange::Done;
                    review.has_unknown_outcome = admits_local_writes(draft, statement, statement.known(with)?)?;
                }
            }
            _ => {}
        }
    }
    objections.extend(resync_objections(statement, review.exchange));
    if statement.applies() && review.exchange == Exchange::Impossible {
        objections.push(exchange_objection(draft, statement)?);
    }
    if statement.applies() && !statement.is_renamed {
        objections.push(departure_objection(statement, review.altered.as_ref()));
    }
    // One approval covers them all, so the stop must show them all.
    review.objection = objections
        .into_iter()
        .flatten()
        .reduce(|first, further| first.with_detail(redactable!("the approval also covers {}", further.found)));
    Ok(review)
}

/// Decides about each step that acts on a whole table, and returns any objection to them.
fn review_whole_tables(
    draft: &Draft<'_>,
    statement: &PlannedStatement<'_>,
    confined: &mut BTreeSet<TableName>,
) -> Planned<Option<Diagnostic>> {
    let mut events = Vec::new();
    for step in &statement.ddl.steps {
        let event = match step {
            DdlStep::Drop { .. } | DdlStep::Replace { by: None, .. } => TableEvent::DropTable,
            DdlStep::Truncate { .. } => TableEvent::Truncate,
            DdlStep::Rename { .. } => TableEvent::RenameTable,
            _ => continue,
        };
        let tables = step.tables().into_iter().filter_map(|name| statement.outcome.table(name));
        events.extend(tables.map(|table| (table, event)));
    }
    let losses = gather(events.into_iter().map(|(table, event)| {
        let reaction = react(draft, statement, table, event)?;
        if matches!(reaction, Reaction::Confine | Reaction::Mark) {
            confined.insert(table.name.clone());
        }
        match event {
            TableEvent::DropTable if reaction != Reaction::Mark => discarded_by_drop(draft, statement, table),
            TableEvent::Truncate => discarded_by_truncate(draft, table),
            _ => Ok(None),
        }
    }))?;
    let reason = match statement.ddl.kind {
        DdlKind::Truncate => "the table is empty",
        _ => "the table is gone",
    };
    Ok(statement.objection_to(reason, losses))
}

fn gap_objection(draft: &Draft<'_>, statement: &PlannedStatement<'_>, tables: &[SourceTable]) -> Planned<Option<Diagnostic>> {
    let losses = gather(statement.ddl.gaps().map(|(name, successor)| {
        if statement.outcome.table(name).is_none() && statement.request.wanted.keeps_deleted_rows(name) {
            return Ok(Some(format!("the rows that the source has since deleted from {name}")));
        }
        at_risk_in_gap(draft, tables, name, successor)
    }))?;
    Ok(statement.objection_to("the job cannot follow a table through the binary log", losses))
}

/// Returns the objection to the copy of a new table that may already show a statement which `on_ddl` would not have applied.
fn policy_gap_objection(statement: &PlannedStatement<'_>) -> Option<Diagnostic> {
    let policy = &statement.settings.on_ddl;
    let (name, _) = statement.ddl.gaps().find(|(name, successor)| {
        let is_protected = if successor.is_some() {
            policy.protects_data()
        } else {
            policy.protects_tables()
        };
        is_protected && statement.outcome.table(name).is_none()
    })?;
    Some(statement.not_replicable(
        redactable!(
            "`{}`, after which the job cannot follow {name} through the binary log, and must take it as it is now",
            statement.ddl.excerpt()
        ),
        "a table that the source is known not to have changed since, because `on_ddl` would not apply to such a change",
        Action::from(Remedy::Approve).note("The target then lacks what the source has removed from that table in the meantime."),
    ))
}

/// Returns the objection to a rename that takes a table out of the job while only its staging table receives changes.
fn departure_objection(statement: &PlannedStatement<'_>, altered: Option<&AlteredTable>) -> Option<Diagnostic> {
    let replaced = altered.filter(|altered| altered.copy == Some(ExistingRowsAction::Dropped));
    let is_staged =
        |table: &&SourceTable| table.state.is_staged || replaced.is_some_and(|altered| altered.table.name == table.name);
    let moves = statement.ddl.steps.iter().flat_map(|step| match step {
        DdlStep::Rename { moved, .. } => moved.as_slice(),
        _ => &[],
    });
    let mut leaving = moves
        .filter(|(_, to)| to.is_none())
        .filter_map(|(from, _)| statement.outcome.table(from));
    let name = leaving.find(is_staged)?.target_name();
    Some(statement.not_replicable(
        redactable!(
            "`{}`, which takes {name} out of the job before its new copy is complete",
            statement.ddl.excerpt()
        ),
        "a table that is up to date when it leaves the job",
        Action::from(Remedy::Approve).note("The renamed table then keeps its old definition and rows on the target."),
    ))
}

/// Returns any objection to each of the resynchronizations that take the place of a statement.
fn resync_objections(statement: &PlannedStatement<'_>, exchange: Exchange) -> Vec<Option<Diagnostic>> {
    let is_resynced = |step: &&DdlStep| match step {
        DdlStep::Replace { by: Some(_), .. } | DdlStep::Recopy { .. } => statement.applies(),
        DdlStep::Exchange { .. } => statement.applies() && exchange == Exchange::Impossible,
        _ => false,
    };
    let names = statement.ddl.steps.iter().filter(is_resynced).flat_map(DdlStep::tables);
    let objection = |name| {
        let table = statement.outcome.table(name)?;
        let reason = format!("table {} must be resynchronized", table.name);
        Some(statement.objection(&reason, discarded_by_resync(statement, table)?))
    };
    names.map(objection).collect()
}

/// Returns the objection to resynchronizing the tables of an exchange, which would have moved their foreign columns with the rows.
fn exchange_objection(draft: &Draft<'_>, statement: &PlannedStatement<'_>) -> Planned<Option<Diagnostic>> {
    let exchanges = statement
        .ddl
        .steps
        .iter()
        .filter(|step| matches!(step, DdlStep::Exchange { .. } | DdlStep::Recopy { .. }));
    let mut losses = Vec::new();
    for table in exchanges
        .flat_map(DdlStep::tables)
        .filter_map(|name| statement.outcome.table(name))
    {
        let current = draft.definition(table.target_name())?.unwrap_or_default();
        let foreign = ForeignParts::new(table, &current, &[&statement.target_definition(table)]);
        let others = statement.other_writers(draft, table)?;
        for column in foreign.stored_columns(&current).filter_map(|name| current.column(name)) {
            let is_replicated = others.iter().any(|other| other.accounts_for(&column.name));
            if !is_replicated && !table.state.is_staged && writers::has_irreplaceable_values(draft, table, &current, column)? {
                losses.push(Some(format!(
                    "the values of column `{}` in {}",
                    column.name,
                    table.target_name()
                )));
            }
        }
    }
    Ok(statement.objection_to("the target cannot exchange the partition, and resynchronizes instead", losses))
}

/// Returns the objection to a skipped statement whose table is about to be replaced by a new copy, which shows the statement's effect.
fn staging_objection(statement: &PlannedStatement<'_>) -> Option<Diagnostic> {
    use DdlKind::{AlterTable, DropColumn, DropDatabase, DropTable, Truncate};
    if !statement.is_skipped()
        || !matches!(
            statement.ddl.kind,
            Truncate | DropColumn | AlterTable | DropTable | DropDatabase
        )
    {
        return None;
    }
    let names = statement.ddl.steps.iter().flat_map(DdlStep::tables);
    let table = names
        .filter_map(|name| statement.outcome.table(name))
        .find(|table| table.state.is_staged)?;
    let reason = format!("a staging table replaces {}", table.target_name());
    Some(statement.objection(&reason, "the data that skipping this statement should keep"))
}

/// Describes what only the target has in a table that the source drops; `None` if nothing, or if `on_ddl` gives it up. The statement
/// may be the last step of a manual swap, in which the source has lost nothing.
fn discarded_by_drop(draft: &Draft<'_>, statement: &PlannedStatement<'_>, table: &SourceTable) -> Planned<Option<String>> {
    let kind = statement.ddl.kind;
    let is_wanted = matches!(kind, DdlKind::DropTable | DdlKind::DropDatabase) && draft.settings.on_ddl.applies_explicitly(kind);
    if is_wanted || table.state.is_staged {
        return Ok(None);
    }
    let name = table.target_name();
    let Some(current) = draft.definition(name)? else {
        return Ok(None);
    };
    let foreign = ForeignParts::new(table, &current, &[&statement.target_definition(table)]);
    let others = statement.other_writers(draft, table)?;
    let own_column = foreign
        .stored_columns(&current)
        .find(|column| !others.iter().any(|other| other.accounts_for(column)));
    let lost = match own_column {
        _ if surplus_rows(table) == SurplusRows::Kept => format!("the archived rows of {name}"),
        Some(column) => format!("column `{column}` of {name}, which only the target has"),
        None => return Ok(None),
    };
    Ok(draft.has_rows(name, RowSet::All)?.then_some(lost))
}

/// Describes the rows that only the target has in a table that the source truncates; `None` if it keeps no such rows, or if `on_ddl`
/// gives them up.
fn discarded_by_truncate(draft: &Draft<'_>, table: &SourceTable) -> Planned<Option<String>> {
    if draft.settings.on_ddl.applies_explicitly(DdlKind::Truncate) || surplus_rows(table) != SurplusRows::Kept {
        return Ok(None);
    }
    let name = table.target_name();
    Ok(draft
        .has_rows(name, RowSet::All)?
        .then(|| format!("the archived rows of {name}")))
}

/// Whether an application at the target's site may have changed the table's checksum.
fn admits_local_writes(draft: &Draft<'_>, statement: &PlannedStatement<'_>, table: &SourceTable) -> Planned<bool> {
    let current = draft.definition(table.target_name())?.unwrap_or_default();
    let foreign = ForeignParts::new(table, &current, &[&statement.target_definition(table)]);
    Ok(draft.settings.role == TargetRole::Active || foreign.stored_columns(&current).next().is_some())
}

fn is_exchange_refused(draft: &Draft<'_>, statement: &PlannedStatement<'_>) -> bool {
    let mut partitioned = statement.ddl.steps.iter().filter_map(|step| match step {
        DdlStep::Exchange { table, .. } => statement.outcome.table(table),
        _ => None,
    });
    partitioned.any(|table| !draft.refusals(table.target_name()).is_empty())
}

/// Whether both tables of an `EXCHANGE PARTITION` have exactly the source's rows on the target, in the same partitions.
fn can_exchange(draft: &Draft<'_>, statement: &PlannedStatement<'_>, names: [&TableName; 2]) -> Planned<bool> {
    if !statement.applies()
        || !statement.ddl.session.server.is_like(draft.settings.server)
        || is_exchange_refused(draft, statement)
    {
        return Ok(false);
    }
    let mut layouts = Vec::new();
    for name in names {
        let table = statement.known(name)?;
        let has_all_columns = table.map.as_ref().is_none_or(|map| map.columns.is_empty());
        if !statement.outcome.is_complete(name)
            || !has_all_columns
            || react(draft, statement, table, TableEvent::ExchangePartition)? != Reaction::Apply
        {
            return Ok(false);
        }
        let current = draft.definition(table.target_name())?.unwrap_or_default();
        layouts.push((current.columns.len(), current.indexes.len()));
    }
    // The server refuses the exchange if only one of the tables has a column or an index of its own.
    Ok(layouts[0] == layouts[1])
}
