//! The job state shared by the steps of one schema change, and the translation of names between source and target.

use itertools::Itertools;
use peer_replication::contract::{Reaction, TableEvent, surplus_reaction};
use peer_replication::ddl::takeover::ApprovalReason;
use peer_replication::ddl::{DdlOutcome, DdlPolicy};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_replication::ids::JobId;
use peer_replication::redactable;
use peer_replication::scope::{ProtectedSchemas, TableSelector, with_map};
use peer_replication::stream::{Ddl, DdlKind, DdlStep};
use peer_schema::definition::compare::DefinitionDifference;
use peer_schema::definition::{ServerVersion, TableDefinition, for_target, unportable_columns};
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::target_table::staging_name;
use peer_schema::table::{RowHistory, TableSchema, TargetRole};

use crate::error::Error;
use crate::error::schema_change;
use crate::session::Session;
use crate::sink::committer::Committer;
use crate::sink::ownership::meta::Meta;
use crate::sink::tables::shared::{self, SharedTableWriter};
use crate::sink::tables::{contracts, create};
use crate::suggested_sql::rename_to_backup;

/// Maximum characters of a definition shown in an error.
const SHOWN_MAX: usize = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DdlMode {
    Apply,
    /// The target is left unchanged, and later rows include only the columns that both sides have.
    Skip,
    /// The statement originated on this target and was replicated to the source, so only the stored definitions need to change.
    Returning,
}

/// The job's settings for one schema change.
#[derive(Clone, Debug)]
pub(crate) struct DdlRequest {
    pub mode: DdlMode,
    pub policy: DdlPolicy,
    /// What the job's settings say about rows that it finds on the target.
    pub existing_rows: RowHistory,
    /// Set if an operator must approve the change, whatever it does.
    pub approval: Option<ApprovalReason>,
    /// The number of times that an operator has restarted or resumed the job. If this number has increased since the job paused
    /// at this change, the change counts as approved.
    pub restarts: u64,
    /// Whether the job has a `reverse_job`.
    pub is_paired: bool,
    pub wanted: TableSelector,
    pub protected: ProtectedSchemas,
    /// For a swap: the rows of the target table, if they were counted while the tool was running.
    pub counted_rows: Option<u64>,
}

#[derive(Debug)]
pub(super) struct DdlContext {
    pub meta: Meta,
    pub job: JobId,
    pub protected: ProtectedSchemas,
    pub wanted: TableSelector,
    pub ddl: Ddl,
    pub mode: DdlMode,
    pub server: ServerVersion,
    pub role: TargetRole,
    pub policy: DdlPolicy,
    /// What the job's settings say about rows that it finds on the target.
    pub existing_rows: RowHistory,
    /// Whether the job has a `reverse_job`, and so knows which of the target's changes are on their way to the source.
    pub is_paired: bool,
    /// See `DdlRequest::counted_rows`.
    pub counted_rows: Option<u64>,
    /// The state of the tables after the steps executed so far.
    pub outcome: DdlOutcome,
}

impl DdlContext {
    pub(super) fn new(ddl: &Ddl, request: DdlRequest, committer: &Committer) -> Self {
        let owner = committer.owner_ref();
        let outcome = DdlOutcome::begin(committer.committed().get(), ddl, &request.wanted);
        let mut ddl = ddl.clone();
        if request.mode == DdlMode::Skip {
            ddl.skip_creation();
        }
        Self {
            ddl,
            outcome,
            meta: owner.meta().clone(),
            job: owner.job().clone(),
            server: owner.flavor().server(),
            role: owner.target_role(),
            protected: request.protected,
            mode: request.mode,
            wanted: request.wanted,
            policy: request.policy,
            existing_rows: request.existing_rows,
            is_paired: request.is_paired,
            counted_rows: request.counted_rows,
        }
    }

    pub(super) fn known(&self, name: &TableName) -> Result<&TableSchema, Error> {
        self.outcome.table(name).ok_or_else(|| self.unknown(name))
    }

    /// Returns the other source tables that are replicated into the same target table.
    pub(super) async fn other_writers(
        &self,
        session: &mut Session,
        name: &TableName,
        target: &TableName,
    ) -> Result<Vec<SharedTableWriter>, Error> {
        let tables: Vec<&TableSchema> = self.outcome.tables().filter(|table| table.name != *name).collect();
        shared::writers_of(session, &self.meta, &self.job, tables.into_iter(), target).await
    }

    /// Brings the contracts of the statement's tables up to date.
    pub(super) async fn refresh_contracts(&mut self, session: &mut Session) -> Result<(), Error> {
        let names: Vec<TableName> = self.ddl.steps.iter().flat_map(DdlStep::tables).cloned().collect();
        for name in &names {
            let Some(mut table) = self.outcome.table(name).cloned() else {
                continue;
            };
            let others = self.other_writers(session, name, table.target_name()).await?;
            table.set_contract(self.role, table.contract().history().clone());
            contracts::refresh(session, &self.meta, &self.job, &mut table, &others).await?;
            self.outcome.put(table);
        }
        Ok(())
    }

    /// Returns the reaction to a statement that acts on a whole table or partition.
    ///
    /// # Errors
    /// The job must stop.
    pub(super) async fn decide(&self, session: &mut Session, table: &TableSchema, event: TableEvent) -> Result<Reaction, Error> {
        let others = self.other_writers(session, &table.name, table.target_name()).await?;
        if table.state.is_staged {
            contracts::require_replaceable(session, table).await?;
        }
        let reaction = contracts::tenancy(session, table, &others).await?.decide(event);
        if reaction != Reaction::Stop {
            return Ok(reaction);
        }
        // A resynchronization would also skip the deletes that follow the statement, and cannot repeat them in a shared table.
        let drops = self.ddl.steps.iter().filter(|step| matches!(step, DdlStep::Drop { .. }));
        let drops_one_table = self.ddl.kind == DdlKind::DropTable && drops.count() == 1;
        let fix = match (self.role, event) {
            (_, TableEvent::Truncate) | (TargetRole::Active, TableEvent::DropTable) => Remedy::Skip,
            (_, TableEvent::DropTable) if drops_one_table => Remedy::Skip,
            _ => Remedy::Resync,
        };
        let note = match (surplus_reaction(table), fix) {
            (Reaction::Skip, Remedy::Skip) => "The source table's old rows stay. Delete them first if their keys will be reused.",
            (Reaction::Skip, _) => "Rows that any shard has removed until then stay until you delete them.",
            _ => "",
        };
        Err(self.stop(table, &others, Action::from(fix).note(note)))
    }

    /// Returns the error for a statement that the table's contract does not permit.
    pub(super) fn stop(&self, table: &TableSchema, others: &[SharedTableWriter], fix: Action) -> Error {
        let description = contracts::describe(table, others);
        Error::not_replicable(
            self.ddl.gtid.to_string(),
            redactable!("`{}`, while {description}", self.ddl.excerpt()),
            "a statement that leaves those rows and their keys as they are",
            fix,
        )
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
    pub(super) fn target_definition(&self, table: &TableSchema) -> TableDefinition {
        let mut definition = create::translated(&table.live_target_definition(), self.server);
        definition.map_parents(|parent| Some(self.referenced_name(parent)));
        definition
    }

    /// Returns the source table that the statement creates or alters, with the job's mapping and what is known about its target table.
    /// Columns in `left_out` are not replicated.
    pub(super) fn resolved_table(&self, name: &TableName, left_out: &[String]) -> Result<TableSchema, Error> {
        let mut table = self
            .ddl
            .resolved_table()
            .filter(|table| table.name == *name)
            .ok_or_else(|| self.unknown(name))?
            .clone();
        let before = self.outcome.table(name);
        table.state = before.map(|before| before.state.clone()).unwrap_or_default();
        table.choose_plain_columns(self.server);
        if let Some(before) = before {
            // If the operator has given the target an expression for such a column, the column stays generated.
            let mut computed = unportable_columns(&before.definition, self.server);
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
        let mut table = with_map(table, &self.wanted, left_out).map_err(|faults| self.violates_rules(&faults))?;
        match before {
            Some(before) => table.set_contract(self.role, before.contract().history().clone()),
            None => contracts::take_on_empty(&mut table, self.role, &self.existing_rows),
        }
        Ok(table)
    }

    /// Returns the features that the statement adds to a table and for which the target has no equivalent.
    pub(super) fn missing_features(&self) -> Vec<String> {
        let missing = |table: &TableSchema| {
            let table = table.live_target_definition();
            for_target(&table.definition, &table.name.table, self.server).missing
        };
        let looked_up = self.ddl.steps.iter().find_map(|step| match step {
            DdlStep::Replace { by: Some(by), .. } => Some(by.table.clone()),
            _ => None,
        });
        let after = looked_up.or_else(|| self.resolved_table(&self.ddl.resolved_table()?.name, &[]).ok());
        let Some(after) = after.filter(|_| self.mode == DdlMode::Apply && !self.ddl.is_preparatory()) else {
            return Vec::new();
        };
        let known = self.outcome.table(&after.name).map(missing).unwrap_or_default();
        missing(&after)
            .into_iter()
            .filter(|feature| !known.contains(feature))
            .collect()
    }

    /// Returns the error for a target table whose definition is not the one that the statement should have given it.
    pub(super) fn unexpected_definition(
        &self,
        table: &TableName,
        differences: &[DefinitionDifference],
        expected: &TableDefinition,
    ) -> Error {
        let shown = |text: String| {
            text.lines()
                .map(str::trim)
                .join(" ")
                .chars()
                .take(SHOWN_MAX)
                .collect::<String>()
        };
        let found = Redactable::sensitive(shown(differences.iter().map(|difference| &difference.text).join("; ")));
        let expected = Redactable::sensitive(shown(expected.show(table)));
        let outcome = redactable!("was started, but table {table} on the target matches neither the old nor the new definition");
        let fix = format!("change {table} on the target to either the expected or the previous definition");
        let diagnostic = schema_change(
            ErrorCode::DdlFailed,
            &self.ddl.gtid.to_string(),
            &self.ddl.excerpt(),
            &outcome,
            fix,
        );
        Error::refused(diagnostic.with_detail(redactable!("{}; expected {}", found, expected)))
    }

    pub(super) fn violates_rules(&self, faults: &[Diagnostic]) -> Error {
        let texts: Vec<String> = faults.iter().map(|fault| fault.finding().to_string()).collect();
        self.refused(
            &texts.join("; "),
            "a table that still fits `columns`, `to.columns`, `where`, `add` and `mask` in its [[tables]] entry",
        )
    }

    /// Returns the error for a statement that the job's rules do not allow. The target has not been changed yet.
    pub(super) fn refused(&self, found: &str, expected: &str) -> Error {
        Error::not_replicable(
            self.ddl.gtid.to_string(),
            redactable!("`{}`: {found}", self.ddl.excerpt()),
            expected,
            Action::edit_job("correct the job's [[tables]] entries").then(Remedy::Resync),
        )
    }

    /// Returns the error for a statement that cannot be skipped, because the target's rows would then differ from the source's.
    pub(super) fn not_skippable(&self) -> Error {
        let kind = self.ddl.kind.as_str();
        Error::not_replicable(
            self.ddl.gtid.to_string(),
            redactable!(
                "`{}`, which changes the table's rows but is skipped by the job's policy",
                self.ddl.excerpt()
            ),
            format!("{kind} that leaves the rows unchanged"),
            Action::edit_job(format!("remove {kind} from `on_ddl` and `filter.skip`")),
        )
    }

    /// Returns the error raised when a new table's name is already taken by a non-empty table on the target.
    pub(super) fn name_conflict(&self, target: &TableName) -> Error {
        Error::unsuitable(
            format!("table {target} on the target"),
            redactable!("existing rows when the source ran `{}`", self.ddl.excerpt()),
            "a table that is empty or does not exist",
            rename_to_backup(target),
        )
    }

    /// Like `name_conflict`, for a target table that also has rows of other origins, or rows that are marked as deleted.
    pub(super) fn rows_conflict(&self, table: &TableSchema) -> Error {
        let rows = table
            .transforms()
            .part_filter()
            .or(table.contract().widest_boundary())
            .unwrap_or_default();
        Error::unsuitable(
            format!("table {} on the target", table.target_name()),
            redactable!("existing rows with {rows} when the source ran `{}`", self.ddl.excerpt()),
            format!("no rows that count as rows of the new table {}", table.name),
            format!("move the rows with {rows} to another table"),
        )
    }

    /// Returns the error for a step on an unknown table. That is a bug, because steps are planned only for known tables.
    fn unknown(&self, table: &TableName) -> Error {
        Error::unsuitable(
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
