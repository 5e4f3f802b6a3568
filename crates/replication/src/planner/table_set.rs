//! Plans a job's first start, an update of its tables, and `peer resync` (docs/algorithms/copy.md#scope).
//!
//! The first plan checks the change as a whole. Each further plan prepares one table, and sees the effects of those before it. All
//! steps are safe to repeat, and remove no rows. One fenced commit then records the new tables, and which of them must be emptied.

use std::collections::{BTreeSet, HashMap};

use itertools::Itertools;
use peer_schema::sql::name::TableName;
use peer_schema::table::{ResyncCommand, RowProvenance, SourceTable, TableState};

use crate::contract::{SurplusRows, surplus_rows};
use crate::copy::deferred_indexes;
use crate::ddl::DdlAction;
use crate::ddl::takeover::{ApprovalReason, JournalEntry};
use crate::diagnostic::{Action, Diagnostic, ErrorCode};
use crate::job::backlog::UpdateGap;
use crate::planner::admission::{self, TableAdmission};
use crate::planner::copy_events::AbandonedStaging;
use crate::planner::draft::{Draft, PlannerEvent};
use crate::planner::plan::{Halt, Planned, TargetSettings, gather};
use crate::planner::resync::{self, CopyStart};
use crate::planner::safeguards::{at_risk_in_gap, require_no_orphaned_rows};
use crate::planner::skipped_columns;
use crate::planner::step::Step;
use crate::planner::stops::{missed_drop_diagnostic, require_features};
use crate::planner::writers::{self, TargetIndex, Writer};
use crate::resync::definition::without_skipped_columns;
use crate::stream::{CopyPlan, CopyRow, DdlKind, ExistingRowsAction, Progress, ScopeChange};

/// Plan it, and pass the outcome to `advance`, until it `is_complete`.
#[derive(Debug)]
pub struct TableSetChange {
    /// At the first start, this has no tables.
    before: Progress,
    /// The positions in `before.tables`.
    known: HashMap<TableName, usize>,
    /// `None` at the first start.
    update: Option<ScopeChange>,
    /// See `DdlRequest::restarts`.
    restarts: u64,
    /// The job's tables after the change, beginning with those that it does not affect.
    tables: Vec<SourceTable>,
    index: TargetIndex,
    first_affected: usize,
    /// The position of the next table to prepare; `None` until the change has been checked.
    next: Option<usize>,
    copy: Vec<CopyRow>,
    /// The positions in `copy`.
    copied: HashMap<TableName, usize>,
}

/// The outcome of one plan; `None` for the first.
#[derive(Debug)]
pub struct PreparedTable(Option<(SourceTable, CopyStart)>);

impl TableSetChange {
    /// `first` is the job's first progress, without copy rows.
    ///
    /// # Errors
    /// Returns the element of `copy` whose table does not exist.
    pub fn start(mut first: Progress, copy: &[CopyPlan]) -> Result<Self, &CopyPlan> {
        let tables = std::mem::take(&mut first.tables);
        let mut rows = Vec::new();
        for plan in copy {
            let table = tables.get(plan.table.0 as usize).ok_or(plan)?;
            rows.push(CopyRow::started(table.name.clone(), plan.rows_estimate));
        }
        Ok(Self::new(first, None, tables, 0, rows))
    }

    /// # Errors
    /// A rule needs a column whose addition `on_ddl` skips.
    pub fn update(settings: &TargetSettings, before: Progress, change: &ScopeChange, restarts: u64) -> Result<Self, Diagnostic> {
        let change = with_contracts(settings, &before, change)?;
        let mut tables: Vec<SourceTable> = before
            .tables
            .iter()
            .filter(|table| !change.affects(&table.name))
            .cloned()
            .collect();
        let first_affected = tables.len();
        tables.extend(change.copied.iter().map(|by| by.table.clone()));
        let rows = change.copied.iter().map(|by| CopyRow {
            since: by.since.clone(),
            ..CopyRow::started(by.table.name.clone(), by.rows_estimate)
        });
        let rows = rows.collect();
        Ok(Self {
            restarts,
            ..Self::new(before, Some(change), tables, first_affected, rows)
        })
    }

    fn new(
        before: Progress,
        update: Option<ScopeChange>,
        tables: Vec<SourceTable>,
        first_affected: usize,
        copy: Vec<CopyRow>,
    ) -> Self {
        Self {
            known: before.tables.iter().map(|table| table.name.clone()).zip(0..).collect(),
            copied: copy.iter().map(|row| row.table.clone()).zip(0..).collect(),
            index: TargetIndex::new(&tables),
            before,
            update,
            restarts: 0,
            tables,
            first_affected,
            next: None,
            copy,
        }
    }

    /// Returns the tables that enter the job or are copied again.
    pub fn affected_tables(&self) -> &[SourceTable] {
        &self.tables[self.first_affected..]
    }

    pub fn prepared_count(&self) -> usize {
        self.next.map_or(0, |next| next - self.first_affected)
    }

    pub fn is_complete(&self) -> bool {
        self.next == Some(self.tables.len())
    }

    pub fn advance(&mut self, outcome: PreparedTable) {
        let Some(((table, start), position)) = outcome.0.zip(self.next) else {
            self.next = Some(self.first_affected);
            return;
        };
        if let Some(row) = self.copied.get(&table.name).map(|index| &mut self.copy[*index]) {
            row.old_rows = start.old_rows;
            row.lacks_indexes =
                start.lacks_indexes || start.is_new && !deferred_indexes(&table.on_target(), row.rows_estimate).is_empty();
        }
        self.tables[position] = table;
        self.next = Some(position + 1);
    }

    /// Returns the progress to commit, without its number, and the event that follows the commit.
    pub fn finish(mut self) -> (Progress, AbandonedStaging) {
        let Some(mut change) = self.update else {
            let first = Progress {
                tables: self.tables,
                copy: self.copy,
                ..self.before
            };
            return (first, AbandonedStaging(Vec::new()));
        };
        for (by, table) in change.copied.iter_mut().zip(self.tables.drain(self.first_affected..)) {
            by.table = table;
        }
        let is_kept = |table: &SourceTable| {
            change
                .copied
                .iter()
                .any(|by| by.table.name == table.name && by.table.has_same_destination(table))
        };
        let is_given_up = |table: &&SourceTable| table.state.is_staged && change.affects(&table.name) && !is_kept(table);
        let given_up = self.before.tables.iter().filter(is_given_up).cloned().collect();
        (change.progress_after(self.before, self.copy), AbandonedStaging(given_up))
    }

    fn others(&self, draft: &Draft<'_>, table: &SourceTable) -> Planned<Vec<Writer>> {
        writers::others(
            draft,
            table,
            self.index.positions(table).iter().map(|position| &self.tables[*position]),
        )
    }

    fn known(&self, name: &TableName) -> Option<&SourceTable> {
        self.known.get(name).map(|position| &self.before.tables[*position])
    }

    fn check(&self, draft: &mut Draft<'_>) -> Planned<()> {
        let tables = self.affected_tables();
        if let Some(change) = &self.update {
            if change.restart.is_some() && tables.iter().any(|table| self.known(&table.name).is_some()) {
                require_approved_gap(draft, change, self.restarts)?;
            }
            let abandoned = self.before.tables.iter().filter(|table| change.abandons(&table.name));
            let unwanted = abandoned.filter(|_| !draft.settings.on_ddl.keeps_dropped_tables());
            gather(unwanted.map(|table| require_no_orphaned_rows(draft, table, &self.others(draft, table)?)))?;
            gather(UpdateGap::all(change, &self.before).iter().map(|gap| {
                match at_risk_in_gap(draft, &self.before.tables, &gap.known.name, Some(gap.present))? {
                    Some(at_risk) => Err(gap.error(&at_risk).into()),
                    None => Ok(()),
                }
            }))?;
        }
        let is_merged = |table: &SourceTable| -> Planned<bool> {
            Ok(self.index.positions(table).len() > 1 || !draft.writers_of_other_jobs(table.target_name())?.is_empty())
        };
        let are_merged = gather(tables.iter().map(is_merged))?;
        let merged = tables.iter().zip(&are_merged).filter(|(_, is_merged)| **is_merged);
        gather(merged.map(|(table, _)| draft.lock(table.target_name())))?;
        let existence = gather(tables.iter().map(|table| draft.exists(table.target_name())))?;
        match &self.update {
            Some(change) if change.restart.is_some() => self.drop_former_constraints(draft, change),
            Some(_) => Ok(()),
            None => {
                let independent = (0..tables.len()).filter(|index| !existence[*index] && !are_merged[*index]);
                create_in_parallel(draft, independent.map(|index| &tables[index]))
            }
        }
    }

    /// Drops the constraints that tables have lost in the skipped part of the log, unless other rows depend on them. A rename may have
    /// given their names, which are unique in a schema, to another table. A table without a successor loses all that the job created,
    /// so that it does not block changes to its parents.
    fn drop_former_constraints(&self, draft: &mut Draft<'_>, change: &ScopeChange) -> Planned<()> {
        let names = |table: &SourceTable| -> BTreeSet<String> {
            let definition = table.live_target_definition().translated(draft.settings.server);
            definition.constraint_names().map(str::to_owned).collect()
        };
        let release = |table: &SourceTable| {
            let mut candidates = self.index.positions(table).iter().map(|position| &self.tables[*position]);
            let successor = candidates.find(|next| next.target_name() == table.target_name());
            let former = &names(table) - &successor.map(names).unwrap_or_default();
            if former.is_empty() || successor.is_none() && !change.abandons(&table.name) {
                return Ok(None);
            }
            let others = writers::others(draft, table, &self.before.tables)?;
            if writers::recorded_tenancy(&writers::refreshed(draft, table, &others)?, &others).has_other_rows() {
                return Ok(None);
            }
            let table = table.live_target_definition();
            let live = draft.definition(&table.name)?.unwrap_or_default();
            // After an online schema change, a key of the job may have another name on the target.
            let is_own = |key: &&_| successor.is_none() && table.definition.foreign_keys.iter().any(|own| own.is_equivalent(key));
            let renamed = live.foreign_keys.iter().filter(is_own).map(|key| key.name.clone());
            let only = renamed.chain(former).collect_vec();
            Ok(Some((table, only)))
        };
        for (table, only) in gather(self.before.tables.iter().map(release))?.into_iter().flatten() {
            let message = "dropping constraints that the source table no longer has";
            draft.inform(&table.name, message, Some(only.join(", ").into()));
            draft.push(Step::ReleaseConstraints {
                table: Box::new(table),
                only: Some(only),
            })?;
        }
        Ok(())
    }

    fn prepare(&self, draft: &mut Draft<'_>, position: usize) -> Planned<(SourceTable, CopyStart)> {
        let mut table = self.tables[position].clone();
        let others = self.others(draft, &table)?;
        if let Some(known) = self.known(&table.name).filter(|known| known.has_same_destination(&table))
            && draft.exists(table.target_name())?
        {
            if let Some(change) = &self.update
                && table.map.as_ref().is_some_and(|map| !map.left_out.is_empty())
            {
                table = skipped_columns::adopt(draft, table, &others, &change.scope.selector(), |_| true)?;
            }
            let start = self.resynchronize(draft, known, &mut table, &others)?;
            return Ok((table, start));
        }
        table.state = TableState::default();
        if let Some(known) = self.known(&table.name).filter(|known| known.has_same_destination(&table)) {
            table.state.recreations = Some(writers::next_recreation(known, &others));
        }
        let is_established = |other: &&Writer| {
            let has_same_target = |known: &SourceTable| writers::is_spelled_alike(known.target_name(), other.table.target_name());
            other.job.is_some() || self.known(&other.table.name).is_some_and(has_same_target)
        };
        let established = others.iter().filter(is_established).cloned().collect_vec();
        let is_earlier = |other: &usize| *other < position && self.tables[*other].target_name() == table.target_name();
        let admission = TableAdmission {
            others: &others,
            established: &established,
            is_in_use: !established.is_empty() || self.index.positions(&table).iter().any(is_earlier),
            is_copied: self.copied.contains_key(&table.name),
            is_abandoned: self.before.catalog.is_abandoned(&table) && !draft.settings.on_ddl.keeps_dropped_tables(),
            earlier: &self.tables[..position],
            later: &self.tables[position..],
        };
        let mut start = admission::admit(draft, &mut table, admission)?;
        if start.old_rows == ExistingRowsAction::Compared {
            start = resync::prepare(draft, None, &mut table, &others)?;
            table.state.resync_command = Some(ResyncCommand::Explicit);
        }
        Ok((table, start))
    }

    fn resynchronize(
        &self,
        draft: &mut Draft<'_>,
        known: &SourceTable,
        table: &mut SourceTable,
        others: &[Writer],
    ) -> Planned<CopyStart> {
        // `peer resync` declares the rows within the boundary to be the job's.
        let is_requested = self.update.as_ref().is_some_and(|change| {
            let has_request = self
                .before
                .scope
                .as_ref()
                .is_some_and(|scope| scope.is_older(&change.scope, &table.name));
            change.restart.is_some() || has_request
        });
        resync::move_boundary(draft, known, table, is_requested)?;
        writers::join(draft, table, others)?;
        if is_requested {
            table.amend_contract(|history| history.confirm(draft.settings.existing_rows.may_have_missed_truncate));
        }
        table.state.guards_foreign_values = self.guards_foreign_values(draft.settings, known);
        let start = resync::prepare(draft, Some(known), table, others)?;
        table.state.resync_command = Some(if is_requested {
            ResyncCommand::Explicit
        } else {
            ResyncCommand::JobUpdate
        });
        Ok(start)
    }

    /// A skipped part of the log may hide a swap. Only a request that names the table gives up the values, because a request for all
    /// tables may be the fix of another table's stop.
    fn guards_foreign_values(&self, settings: &TargetSettings, known: &SourceTable) -> bool {
        let skips_log = self.update.as_ref().is_some_and(|change| change.restart.is_some());
        let scopes = self.before.scope.as_ref().zip(self.update.as_ref());
        let is_named = scopes.is_some_and(|(scope, change)| scope.lacks_request_by_name(&change.scope, &known.name));
        skips_log && !settings.on_ddl.applies_explicitly(DdlKind::RenameTable) || known.state.guards_foreign_values && !is_named
    }
}

impl PlannerEvent for TableSetChange {
    type Outcome = PreparedTable;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<PreparedTable> {
        match self.next {
            None => self.check(draft).map(|()| PreparedTable(None)),
            Some(position) => Ok(PreparedTable(Some(self.prepare(draft, position)?))),
        }
    }
}

/// Pauses a resynchronization that skips a part of the log, if `on_ddl` keeps dropped tables. Nothing shows whether a table is still
/// the one that the job knows.
fn require_approved_gap(draft: &Draft<'_>, change: &ScopeChange, restarts: u64) -> Planned<()> {
    if !draft.settings.on_ddl.keeps_dropped_tables() {
        return Ok(());
    }
    let request = change.scope.resync_version();
    match draft.journal()? {
        // The journal has one entry, and this one is the only record that a statement may be partly applied.
        Some(entry) if entry.attempt.is_begun() => Err(missed_drop_diagnostic(false).into()),
        Some(entry) if entry.is_of_resync(request) && entry.attempt.is_approved(ApprovalReason::Plan, restarts) => Ok(()),
        Some(entry) if entry.is_of_resync(request) => Err(missed_drop_diagnostic(true).into()),
        _ => Err(Halt::Pause {
            diagnostic: Box::new(missed_drop_diagnostic(true)),
            entry: JournalEntry::of_resync(request, restarts),
        }),
    }
}

/// Creates those of the missing `tables` that need no decision.
fn create_in_parallel<'t>(draft: &mut Draft<'_>, tables: impl Iterator<Item = &'t SourceTable>) -> Planned<()> {
    /// With fewer tables, another session does not pay off.
    const TABLES_MIN: usize = 8;
    let server = draft.settings.server;
    let simple = tables.filter_map(|table| {
        let mut table = table.clone();
        table.choose_plain_columns(server);
        let on_target = table.on_target();
        (table.state.plain_columns.is_empty() && require_features(&on_target, server).is_ok()).then_some(on_target)
    });
    let simple = simple.collect_vec();
    if simple.len() < TABLES_MIN {
        return Ok(());
    }
    for table in simple.iter().unique_by(|table| &table.name.schema) {
        draft.push(Step::CreateSchema {
            table: table.name.clone(),
            collation: table.schema_collation.clone(),
        })?;
    }
    draft.push(Step::CreateInParallel(simple))
}

/// Returns the change without what `on_ddl` skips, and with the recorded state of each table that keeps its target table.
fn with_contracts(settings: &TargetSettings, before: &Progress, change: &ScopeChange) -> Result<ScopeChange, Diagnostic> {
    let mut change = change.clone();
    let policy = &settings.on_ddl;
    let is_skipped = |name: &TableName| {
        policy.action(DdlKind::CreateTable) == DdlAction::Skip
            && before.catalog.is_skipped(name)
            && !change.scope.resyncs().contains_key(&name.to_string())
    };
    for skipped in change.copied.extract_if(.., |by| is_skipped(&by.table.name)) {
        if let Some(restart) = &mut change.restart {
            restart.catalog.add_skipped(&skipped.table.name);
        }
    }
    let wanted = change.scope.selector();
    let recorded: HashMap<&TableName, &SourceTable> = before.tables.iter().map(|table| (&table.name, table)).collect();
    for table in change.copied.iter_mut().map(|by| &mut by.table) {
        let Some(&known) = recorded.get(&table.name).filter(|known| known.has_same_destination(table)) else {
            table.state = TableState::default();
            continue;
        };
        *table = without_skipped_columns(known, table.clone(), policy, &wanted).map_err(|mut faults| Diagnostic {
            code: ErrorCode::Unsuitable,
            fix: Action::edit_job("remove alter-table from `on_ddl` and `filter.skip`"),
            ..faults.swap_remove(0)
        })?;
        table.state = known.state.clone();
        let mut history = known.contract().history().clone();
        history.may_have_missed_truncate |= change.restart.is_some() && settings.existing_rows.may_have_missed_truncate;
        table.set_contract(settings.role, history);
        // The rows of a former archive are deleted only on request.
        if surplus_rows(known) == SurplusRows::Kept && surplus_rows(table) == SurplusRows::Deleted {
            table.amend_contract(|history| history.provenance = RowProvenance::Unconfirmed);
        }
    }
    Ok(change)
}
