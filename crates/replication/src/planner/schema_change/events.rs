//! The events that a source's statement causes.

use itertools::Itertools;
use peer_schema::table::{TableAttributes, TargetRole};

use crate::ddl::DdlAction;
use crate::ddl::takeover::{ApprovalReason, Attempt, JournalEntry, definition_hash};
use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use crate::planner::draft::{Draft, PlannerEvent};
use crate::planner::facts::Question;
use crate::planner::plan::{Halt, Planned, gather};
use crate::planner::schema_change::review::Exchange;
use crate::planner::schema_change::statement::{DdlRequest, PlannedStatement};
use crate::planner::schema_change::{alter, effects, review};
use crate::planner::step::{Step, TableAlteration};
use crate::planner::stops::schema_change_diagnostic;
use crate::planner::writers;
use crate::redactable;
use crate::stream::{CatalogChange, Ddl, DdlStep, Progress, ProgressEdit};

/// The source has run a statement. The outcome is the change to `progress`.
#[derive(Debug)]
pub struct SchemaChange<'a> {
    pub progress: &'a Progress,
    pub ddl: &'a Ddl,
    pub request: &'a DdlRequest,
}

impl PlannerEvent for SchemaChange<'_> {
    type Outcome = ProgressEdit;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<ProgressEdit> {
        let mut statement = PlannedStatement::new(draft.settings, self.request, self.progress, self.ddl);
        statement.attempt = earlier_attempt(draft, self.progress, self.ddl)?;
        if statement.attempt.has_asked(ApprovalReason::Outcome)
            && !statement.attempt.is_approved(ApprovalReason::Outcome, self.request.restarts)
        {
            return Err(unknown_outcome(&statement).into());
        }
        require_approvals(draft, &statement)?;
        if statement.renames_tables() && statement.attempt.is_begun() {
            statement.is_renamed = draft.facts.is_renamed.ok_or(Question::IsRenamed)?;
        }
        refresh_contracts(draft, &mut statement)?;
        // The plan for a swap depends on the tool that the same statement may reveal.
        for step in &statement.ddl.steps {
            if let DdlStep::Catalog(change @ CatalogChange::GhostTool { .. }) = step {
                statement.outcome.note(change, &statement.ddl);
            }
        }
        let mut review = review::review(draft, &statement, &self.progress.tables)?;
        // A begun statement counts as approved, but the resynchronization that replaces a begun exchange has not been.
        if let Attempt::Begun { before } = &statement.attempt
            && review.exchange == Exchange::Impossible
            && statement
                .ddl
                .steps
                .iter()
                .any(|step| matches!(step, DdlStep::Exchange { .. }))
        {
            statement.attempt = Attempt::Refused { before: before.clone() };
        }
        if review.has_unknown_outcome {
            return pause(draft, &statement, &[ApprovalReason::Outcome], unknown_outcome(&statement));
        }
        if let Some(objection) = review.objection.take() {
            if !statement.attempt.is_approved(ApprovalReason::Plan, self.request.restarts) {
                return pause(draft, &statement, &[ApprovalReason::Plan], objection);
            }
            draft.warn(
                None,
                "continuing, because an operator has approved the schema change",
                Some(objection.one_line()),
            );
        }
        let renames = statement.renames_tables();
        if (renames || review.intent.is_some()) && !statement.attempt.is_begun() {
            let attempt = review.intent.take().unwrap_or(Attempt::Begun { before: String::new() });
            draft.push(Step::RecordIntent {
                entry: journal_entry(self.ddl, attempt),
                renames,
            })?;
        }
        effects::plan_steps(draft, &mut statement, review)?;
        let edit = statement.outcome.finish(self.progress);
        for (_, table) in edit.tables.changed() {
            draft.require_writable(table.target_name())?;
        }
        Ok(edit)
    }
}

/// An online schema change is running, and is expected to end with this swap. The outcome is the change for which the target can rebuild
/// the table in advance, or the reason why it cannot.
#[derive(Debug)]
pub struct RebuildStart<'a>(pub SchemaChange<'a>);

impl PlannerEvent for RebuildStart<'_> {
    type Outcome = Result<TableAlteration, &'static str>;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<Self::Outcome> {
        let Self(swap) = self;
        if draft.settings.on_ddl.action(swap.ddl.kind) != DdlAction::Apply {
            return Ok(Err("`on_ddl` skips the change, or pauses the job at it"));
        }
        if draft.journal()?.is_some_and(JournalEntry::is_of_statement) {
            return Ok(Err("a schema change has been interrupted"));
        }
        // Assume that the tool omits no row. If it does, the table is resynchronized after the swap.
        let request = DdlRequest {
            counted_rows: Some(0),
            ..swap.request.clone()
        };
        let mut statement = PlannedStatement::new(draft.settings, &request, swap.progress, swap.ddl);
        statement.ddl.ghost_rows = Some(0);
        refresh_contracts(draft, &mut statement)?;
        Ok(match alter::assess(draft, &statement, &statement.ddl.steps[0])?.change {
            Some(change) => change.into_rebuild(),
            None => Err("the table needs a new copy, or already has the new definition"),
        })
    }
}

fn journal_entry(ddl: &Ddl, attempt: Attempt) -> JournalEntry {
    JournalEntry {
        gtid: ddl.gtid.to_string(),
        statement: Redactable::sensitive(String::from_utf8_lossy(&ddl.statement)),
        attempt,
    }
}

fn earlier_attempt(draft: &Draft<'_>, progress: &Progress, ddl: &Ddl) -> Planned<Attempt> {
    match draft.journal()?.filter(|entry| entry.is_of_statement()) {
        Some(entry) if entry.gtid == ddl.gtid.to_string() => Ok(entry.attempt.clone()),
        // The progress includes an unfinished statement if its table was copied again in the meantime.
        Some(entry) if !entry.gtid.parse().is_ok_and(|gtid| progress.executed.contains(&gtid)) => Err(Diagnostic::new(
            ErrorCode::Unsuitable,
            "the journal of schema changes on the target",
            redactable!(
                "transaction {}, `{}`, started but not finished",
                Redactable::from(entry.gtid.clone()),
                entry.statement
            ),
            format!("transaction {}, which comes next on this source", ddl.gtid),
            Remedy::ResyncKeepingPosition,
        )
        .into()),
        _ => Ok(Attempt::None),
    }
}

fn unknown_outcome(statement: &PlannedStatement<'_>) -> Diagnostic {
    let note = match statement.settings.role {
        TargetRole::Active => "Use sql_log_bin = 0.",
        _ => "",
    };
    let fix = Action::manual("look at the values on the target, and run the statement there only if they have not moved");
    statement.not_replicable(
        redactable!(
            "`{}`, which was interrupted on the target, and which moves values without changing a definition",
            statement.ddl.excerpt()
        ),
        "a table that shows whether the statement has run, because it must not run twice",
        fix.then(Remedy::Confirm).note(note),
    )
}

/// Pauses for the reasons that do not depend on the target's tables.
fn require_approvals(draft: &Draft<'_>, statement: &PlannedStatement<'_>) -> Planned<()> {
    let PlannedStatement {
        ddl, request, attempt, ..
    } = statement;
    let missing = statement.missing_features();
    let reasons = request
        .approval
        .into_iter()
        .chain((!missing.is_empty()).then_some(ApprovalReason::Feature))
        .collect_vec();
    if matches!(attempt, Attempt::Refused { .. }) || reasons.iter().all(|reason| attempt.is_approved(*reason, request.restarts)) {
        return Ok(());
    }
    let diagnostic = if missing.is_empty() {
        let outcome = format!("waits: `on_ddl` pauses for {}", ddl.kind.as_str()).into();
        schema_change_diagnostic(
            ErrorCode::DdlPaused,
            &ddl.gtid.to_string(),
            &ddl.excerpt(),
            &outcome,
            Remedy::Approve,
        )
    } else {
        statement.not_replicable(
            redactable!(
                "`{}`, but {} has no equivalent of {}",
                ddl.excerpt(),
                Redactable::from(draft.settings.server.to_string()),
                Redactable::sensitive(missing.join(", or of "))
            ),
            "a definition that the target can express",
            Action::from(Remedy::Approve).note("The target's table then lacks this feature."),
        )
    };
    pause(draft, statement, &reasons, diagnostic)
}

/// Stops, and has the journal record those of the reasons that it lacks.
fn pause<T>(draft: &Draft<'_>, statement: &PlannedStatement<'_>, new: &[ApprovalReason], diagnostic: Diagnostic) -> Planned<T> {
    let (before, known) = match statement.attempt.clone() {
        Attempt::Asked { before, reasons } => (before, reasons),
        Attempt::Refused { before } => (before, Vec::new()),
        Attempt::None | Attempt::Begun { .. } => {
            let altered = statement
                .ddl
                .resolved_table()
                .and_then(|table| statement.outcome.table(&table.name));
            let current = altered
                .map(|table| draft.definition(table.target_name()))
                .transpose()?
                .flatten();
            (definition_hash(&current.unwrap_or_default()), Vec::new())
        }
    };
    let new = new.iter().map(|reason| (*reason, statement.request.restarts));
    let reasons = known
        .iter()
        .copied()
        .chain(new)
        .unique_by(|(reason, _)| *reason)
        .collect_vec();
    if reasons == known {
        return Err(diagnostic.into());
    }
    Err(Halt::Pause {
        diagnostic: Box::new(diagnostic),
        entry: journal_entry(&statement.ddl, Attempt::Asked { reasons, before }),
    })
}

/// Brings the contracts of the statement's tables up to date.
fn refresh_contracts(draft: &Draft<'_>, statement: &mut PlannedStatement<'_>) -> Planned<()> {
    // Taking the lock later would outdate the facts.
    let altered = statement.ddl.steps.iter().filter_map(|step| match step {
        DdlStep::Execute { table } | DdlStep::Swap { table, .. } if statement.applies() => statement.outcome.table(table),
        _ => None,
    });
    for table in altered.filter(|table| !TableAttributes::of(table).excludes_other_writers()) {
        draft.lock(table.target_name())?;
    }
    let tables = statement
        .ddl
        .steps
        .iter()
        .flat_map(DdlStep::tables)
        .filter_map(|name| statement.outcome.table(name));
    for table in gather(tables.map(|table| writers::refreshed(draft, table, &statement.other_writers(draft, table)?)))? {
        statement.outcome.put(table);
    }
    Ok(())
}
