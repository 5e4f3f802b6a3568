//! The state that the steps of one schema change share, and the diagnostics that cite its statement.

use itertools::Itertools;
use peer_schema::definition::{TableDefinition, for_target, unportable_columns};
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::SourceTable;
use peer_schema::table::target_table::staging_name;

use crate::ddl::DdlOutcome;
use crate::ddl::takeover::{ApprovalReason, Attempt};
use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use crate::planner::draft::Draft;
use crate::planner::plan::{Planned, TargetSettings};
use crate::planner::safeguards;
use crate::planner::stops::unsuitable;
use crate::planner::writers::{self, Writer};
use crate::redactable;
use crate::scope::{TableSelector, with_map};
use crate::stream::{Ddl, DdlKind, DdlStep, Progress};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DdlMode {
    Apply,
    /// The target is left unchanged, and later rows include only the columns that both sides have.
    Skip,
    /// The statement originated on this target and was replicated to the source, so only the stored definitions need to change.
    Returning,
}

/// How the job is to handle one schema change.
#[derive(Clone, Debug)]
pub struct DdlRequest {
    pub mode: DdlMode,
    /// Set if an operator must approve the change, whatever it does.
    pub approval: Option<ApprovalReason>,
    /// The number of times that an operator has restarted or resumed the job. If this number has increased since the job paused
    /// at this change, the change counts as approved.
    pub restarts: u64,
    /// Whether the job has a `reverse_job`, and so knows which of the target's changes are on their way to the source.
    pub is_paired: bool,
    pub wanted: TableSelector,
    /// For a swap: the rows of the target table, if they were counted while the tool was running.
    pub counted_rows: Option<u64>,
}

#[derive(Debug)]
pub(super) struct PlannedStatement<'a> {
    pub settings: &'a TargetSettings,
    pub request: &'a DdlRequest,
    pub ddl: Ddl,
    /// What the journal says about earlier attempts.
    pub attempt: Attempt,
    /// Whether an earlier owner has renamed the tables, which implies that all preceding steps are done.
    pub is_renamed: bool,
    /// The state of the tables after the steps planned so far.
    pub outcome: DdlOutcome,
}

impl<'a> PlannedStatement<'a> {
    pub(super) fn new(settings: &'a TargetSettings, request: &'a DdlRequest, progress: &Progress, ddl: &Ddl) -> Self {
        let outcome = DdlOutcome::begin(progress, ddl, &request.wanted);
        let mut ddl = ddl.clone();
        if request.mode == DdlMode::Skip {
            ddl.skip_creation();
        }
        Self {
            settings,
            request,
            ddl,
            attempt: Attempt::None,
            is_renamed: false,
            outcome,
        }
    }

    pub(super) fn applies(&self) -> bool {
        self.request.mode == DdlMode::Apply
    }

    pub(super) fn is_skipped(&self) -> bool {
        self.request.mode == DdlMode::Skip
    }

    pub(super) fn renames_tables(&self) -> bool {
        self.applies() && self.ddl.steps.iter().any(|step| matches!(step, DdlStep::Rename { .. }))
    }

    pub(super) fn known(&self, name: &TableName) -> Planned<&SourceTable> {
        Ok(self.outcome.table(name).ok_or_else(|| self.unknown(name))?)
    }

    pub(super) fn other_writers(&self, draft: &Draft<'_>, table: &SourceTable) -> Planned<Vec<Writer>> {
        writers::others(draft, table, self.outcome.tables())
    }

    /// Returns the stop for a statement that the table's contract does not permit.
    pub(super) fn forbidden(&self, table: &SourceTable, others: &[Writer], fix: Action) -> Diagnostic {
        let description = safeguards::describe(table, others);
        self.not_replicable(
            redactable!("`{}`, while {description}", self.ddl.excerpt()),
            "a statement that leaves those rows and their keys as they are",
            fix,
        )
    }

    /// Returns the stop that asks an operator to give up `data`.
    pub(super) fn objection(&self, reason: &str, data: &str) -> Diagnostic {
        let found = Redactable::sensitive(format!("{reason}. Making the table equal to the source would discard {data}"));
        let note = match self.ddl.kind {
            DdlKind::Truncate => "First save what only the target has. To keep it instead, set on_ddl.truncate = \"skip\".",
            _ => "First save what only the target has.",
        };
        self.not_replicable(
            redactable!("`{}`, after which {}", self.ddl.excerpt(), found),
            "a change that is known to give the same rows on both servers",
            Action::from(Remedy::Approve).note(note),
        )
    }

    /// Like `objection`, for all of these losses; `None` if there are none.
    pub(super) fn objection_to(&self, reason: &str, losses: Vec<Option<String>>) -> Option<Diagnostic> {
        let losses: Vec<String> = losses.into_iter().flatten().unique().collect();
        (!losses.is_empty()).then(|| self.objection(reason, &losses.join(", and ")))
    }

    pub(super) fn not_replicable(&self, found: Redactable, expected: impl Into<String>, fix: Action) -> Diagnostic {
        Diagnostic::not_replicable(&self.ddl.gtid.to_string(), found, expected, fix)
    }

    /// Returns the name that a foreign key must use for this target table. If the table has a staging table, that is the one to
    /// refer to, because the live table may still have an older definition.
    pub(super) fn referenced_name(&self, parent: &TableName) -> TableName {
        let is_staged = self
            .outcome
            .tables()
            .any(|table| table.state.is_staged && table.target_name() == parent);
        if is_staged { staging_name(parent) } else { parent.clone() }
    }

    /// Returns the definition that the table must have on the target.
    pub(super) fn target_definition(&self, table: &SourceTable) -> TableDefinition {
        let mut definition = table.live_target_definition().translated(self.settings.server);
        definition.map_parents(|parent| Some(self.referenced_name(parent)));
        definition
    }

    /// Returns the source table that the statement creates or alters, with the job's mapping and what is known about its target table.
    /// Columns in `left_out` are not replicated.
    pub(super) fn resolved_table(&self, name: &TableName, left_out: &[String]) -> Planned<SourceTable> {
        let mut table = self
            .ddl
            .resolved_table()
            .filter(|table| table.name == *name)
            .ok_or_else(|| self.unknown(name))?
            .clone();
        let before = self.outcome.table(name);
        table.state = before.map(|before| before.state.clone()).unwrap_or_default();
        table.choose_plain_columns(self.settings.server);
        if let Some(before) = before {
            // If the operator has given the target an expression for such a column, the column stays generated.
            let mut computed = unportable_columns(&before.definition, self.settings.server);
            computed.retain(|old| !before.is_plain(old) && !has_name(&self.ddl.intent.dropped_columns, old));
            let is_computed = |name: &String| computed.iter().any(|old| self.ddl.intent.new_column_name(old) == name);
            table.state.plain_columns.retain(|name| !is_computed(name));
            // An ordinary column stays so until the table is copied again, because the target might compute other values for it.
            for old in &before.state.plain_columns {
                let column = table.definition.column(self.ddl.intent.new_column_name(old));
                if let Some(column) = column.filter(|column| column.generated.is_some() && !table.is_plain(&column.name)) {
                    table.state.plain_columns.push(column.name.clone());
                }
            }
        }
        table.schema_collation = self.ddl.schema_collation.clone().or_else(|| before?.schema_collation.clone());
        for cascade in &mut table.cascades {
            cascade.is_unlogged = self.ddl.has_unlogged_cascades;
        }
        let mut table = with_map(table, &self.request.wanted, left_out).map_err(|faults| self.violates_rules(&faults))?;
        match before {
            Some(before) => table.set_contract(self.settings.role, before.contract().history().clone()),
            None => writers::take_on_empty(&mut table, self.settings.role, &self.settings.existing_rows),
        }
        Ok(table)
    }

    /// Returns the features that the statement adds to a table and for which the target has no equivalent.
    pub(super) fn missing_features(&self) -> Vec<String> {
        let missing = |table: &SourceTable| {
            let table = table.live_target_definition();
            for_target(&table.definition, &table.name.table, self.settings.server).missing
        };
        let looked_up = self.ddl.steps.iter().find_map(|step| match step {
            DdlStep::Replace { by: Some(by), .. } => Some(by.table.clone()),
            _ => None,
        });
        let after = looked_up.or_else(|| self.resolved_table(&self.ddl.resolved_table()?.name, &[]).ok());
        let Some(after) = after.filter(|_| self.applies() && !self.ddl.is_preparatory()) else {
            return Vec::new();
        };
        let known = self.outcome.table(&after.name).map(missing).unwrap_or_default();
        missing(&after)
            .into_iter()
            .filter(|feature| !known.contains(feature))
            .collect()
    }

    pub(super) fn violates_rules(&self, faults: &[Diagnostic]) -> Diagnostic {
        let texts: Vec<String> = faults.iter().map(|fault| fault.finding().to_string()).collect();
        self.refused(
            &texts.join("; "),
            "a table that still fits `columns`, `to.columns`, `where`, `add` and `mask` in its [[tables]] entry",
        )
    }

    /// Returns the error for a statement that the job's rules do not allow. The target has not been changed yet.
    pub(super) fn refused(&self, found: &str, expected: &str) -> Diagnostic {
        self.not_replicable(
            redactable!("`{}`: {found}", self.ddl.excerpt()),
            expected,
            Action::edit_job("correct the job's [[tables]] entries").then(Remedy::Resync),
        )
    }

    /// Returns the error for a statement that cannot be skipped, because the target's rows would then differ from the source's.
    pub(super) fn not_skippable(&self) -> Diagnostic {
        let kind = self.ddl.kind.as_str();
        self.not_replicable(
            redactable!(
                "`{}`, which changes the table's rows but is skipped by the job's policy",
                self.ddl.excerpt()
            ),
            format!("{kind} that leaves the rows unchanged"),
            self.stop_skipping(),
        )
    }

    /// Returns the fix for a statement that cannot be skipped.
    pub(super) fn stop_skipping(&self) -> Action {
        let kind = self.ddl.kind.as_str();
        Action::edit_job(format!(
            "set {kind} = \"apply\" in `on_ddl`, and remove it from `filter.skip`"
        ))
    }

    /// Returns the error raised when a new table's name is already taken by a non-empty table on the target.
    pub(super) fn name_conflict(&self, target: &TableName, fix: Action) -> Diagnostic {
        unsuitable(
            target,
            redactable!("existing rows when the source ran `{}`", self.ddl.excerpt()),
            "a table that is empty or does not exist",
            fix,
        )
    }

    /// Like `name_conflict`, for a target table that also has rows of other origins, or rows that are marked as deleted.
    pub(super) fn rows_conflict(&self, table: &SourceTable) -> Diagnostic {
        let rows = table
            .transforms()
            .part_filter()
            .or(table.contract().widest_boundary())
            .unwrap_or_default();
        unsuitable(
            table.target_name(),
            redactable!("existing rows with {rows} when the source ran `{}`", self.ddl.excerpt()),
            format!("no rows that count as rows of the new table {}", table.name),
            format!("move the rows with {rows} to another table"),
        )
    }

    /// Returns the error for a step on an unknown table. That is a bug, because steps are planned only for known tables.
    fn unknown(&self, table: &TableName) -> Diagnostic {
        Diagnostic::new(
            ErrorCode::Unsuitable,
            format!("transaction {} on the source", self.ddl.gtid),
            redactable!(
                "table {table} in `{}`, for which the target has no stored definition",
                self.ddl.excerpt()
            ),
            "a table of the job",
            "this is a bug: report it with the job file",
        )
    }
}
