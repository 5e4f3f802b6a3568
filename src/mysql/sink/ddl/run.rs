//! Runs a schema change of the source on the target exactly once, even if the owner crashes partway through
//! (docs/algorithms/ddl.md).
//!
//! `applier` drives the phases once all earlier groups are committed: `begin` opens a session and reads the journal, `plan` works
//! out the result, `record_intent` commits the intent, `run` executes, and `commit` stores the new definitions and the GTID. Both
//! commits are fenced. `plan` and `run` use only their own session, so the caller can keep the owner's other sessions alive.

use crate::core::ddl::outcome::DdlOutcome;
use crate::core::ddl::rewrite::{self, Engine, IgnoredKeys};
use crate::core::ddl::takeover::{Attempt, TakeoverDecision};
use crate::core::disposition::Disposition;
use crate::core::ids::Seq;
use crate::core::redactable::redactable;
use crate::core::scope::protected_schemas::ProtectedSchemas;
use crate::core::scope::selector::TableSelector;
use crate::core::stream::catalog::{Catalog, CatalogChange};
use crate::core::stream::progress_edit::ListEdit;
use crate::core::stream::schema_change::{Ddl, DdlKind, DdlStep, RowEffect};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::sink::committer::Committer;
use crate::mysql::sink::ddl::alteration::{self, EarlierAttempts};
use crate::mysql::sink::ddl::context::{DdlContext, DdlMode};
use crate::mysql::sink::ddl::expectation::{self, DdlExpectation};
use crate::mysql::sink::ddl::journal::{self, Intent, Marker};
use crate::mysql::sink::ddl::steps::{StepPlan, Steps};
use crate::mysql::sink::tables::shared;

/// The job's settings for one schema change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DdlRequest {
    pub mode: DdlMode,
    /// Whether `on_ddl` requires an operator to approve the change.
    pub needs_approval: bool,
    /// The number of times that an operator has restarted or resumed the job. If this number has increased since the job paused
    /// at this change, the change counts as approved.
    pub restarts: u64,
}

#[derive(Debug)]
pub(crate) struct DdlRun {
    session: Session,
    marker: Marker,
    at: DdlContext,
    restarts: u64,
    /// Sequence number of the commit that wrote the intent to the journal, or 0 if no intent has been written yet.
    seq: Seq,
    attempt: Attempt,
    plan: StepPlan,
    /// `None` unless the plan has a statement that must not run twice.
    expectation: Option<DdlExpectation>,
    is_refused: bool,
}

impl DdlRun {
    /// Opens the session, kills any session of an earlier owner, and reads from the journal how far that owner got.
    pub(crate) async fn begin(
        ddl: &Ddl,
        request: DdlRequest,
        wanted: TableSelector,
        protected: ProtectedSchemas,
        committer: &mut Committer,
    ) -> Result<Self, Error> {
        let meta = committer.owner().meta().clone();
        let job = committer.owner().job().clone();
        let mut session = committer.owner().connect_for_schema_change().await?;
        let has_loop_guard = committer.owner().has_loop_guard();
        if has_loop_guard {
            let origin = ddl.origin.through(&committer.committed().get().source_uuid);
            session.set_origin(origin.signed(committer.owner().origin().key()));
        }
        let progress = committer.committed().get();
        let (seq, attempt) = match journal::pending(&mut session, &meta, &job).await? {
            Some(intent) if intent.gtid == ddl.gtid.to_string() => (intent.seq, intent.attempt),
            // Ignore an unfinished journal entry if progress already includes its transaction. This happens when the affected
            // table was copied again in the meantime.
            Some(intent) if !intent.gtid.parse().is_ok_and(|gtid| progress.executed.contains(&gtid)) => {
                return Err(intent_mismatch(&intent, ddl));
            }
            _ => (Seq(0), Attempt::None),
        };
        let outcome = DdlOutcome::begin(progress, ddl, &wanted);
        let engine = engine_after(ddl, &outcome);
        let at = DdlContext {
            ddl: for_target(ddl, request.mode, engine, &wanted, outcome.catalog()),
            outcome,
            engine,
            protected,
            mode: request.mode,
            meta,
            job,
            wanted,
            has_loop_guard,
        };
        let mut run = Self {
            session,
            marker: Marker::new(&at.meta, &at.job),
            at,
            restarts: request.restarts,
            seq,
            attempt,
            plan: StepPlan::default(),
            expectation: None,
            is_refused: false,
        };
        if engine == Engine::WithoutOwnRows && request.mode == DdlMode::Apply && !ddl.is_preparatory() {
            return Err(run.at.refused(
                "the table's storage engine does not store rows itself",
                "InnoDB, MyISAM or a similar engine",
            ));
        }
        run.require_sole_writer().await?;
        if request.needs_approval && matches!(run.attempt, Attempt::None | Attempt::Asked { .. }) && !run.is_approved() {
            run.record_pause(committer).await?;
            return Err(approval_required(ddl));
        }
        Ok(run)
    }

    /// Refuses a statement that acts on a whole target table if that table also contains rows from other writers.
    async fn require_sole_writer(&mut self) -> Result<(), Error> {
        let is_whole = |step: &&DdlStep| {
            matches!(
                step,
                DdlStep::Drop { .. } | DdlStep::Truncate { .. } | DdlStep::Replace { .. } | DdlStep::Rename { .. }
            )
        };
        let steps = self.at.ddl.steps.iter().filter(|_| self.at.mode == DdlMode::Apply);
        let names: Vec<&TableName> = steps.filter(is_whole).flat_map(DdlStep::tables).collect();
        for name in names {
            if let Some(table) = self.at.outcome.table(name) {
                self.at.require_sole_writer(&mut self.session, table).await?;
            }
        }
        Ok(())
    }

    /// Returns whether the change is approved. A change that was already started counts as approved.
    fn is_approved(&self) -> bool {
        match self.attempt {
            Attempt::Asked { restarts, .. } => self.restarts > restarts,
            ref attempt => attempt.is_begun(),
        }
    }

    /// Records in the journal that the job is waiting for an operator at this change, unless that is already recorded.
    async fn record_pause(&mut self, committer: &mut Committer) -> Result<(), Error> {
        if !matches!(self.attempt, Attempt::Asked { .. }) {
            let before = expectation::current_hash(&mut self.session, &self.at).await?;
            write_intent(
                &self.at.ddl,
                &Attempt::Asked {
                    restarts: self.restarts,
                    before,
                },
                committer,
            )
            .await?;
        }
        Ok(())
    }

    fn renames(&self) -> bool {
        self.at.mode == DdlMode::Apply && self.at.ddl.steps.iter().any(|step| matches!(step, DdlStep::Rename { .. }))
    }

    /// Plans the steps, and determines whether an earlier owner has already run them. Does not change the job's tables.
    pub(crate) async fn plan(&mut self) -> Result<(), Error> {
        let planned = Box::pin(self.plan_steps()).await;
        planned.map_err(|error| with_context(&self.at.ddl, error))
    }

    async fn plan_steps(&mut self) -> Result<(), Error> {
        self.plan.is_renamed = self.renames() && self.attempt.is_begun() && self.marker.is_renamed(&mut self.session).await?;
        let earlier = EarlierAttempts {
            is_renamed: self.plan.is_renamed,
            is_approved: self.is_approved(),
        };
        // First record any information about the online schema change tool (gh-ost or pt-online-schema-change), because the plan
        // for swapping in the ghost table depends on it.
        for step in &self.at.ddl.steps {
            if let DdlStep::Catalog(change @ CatalogChange::GhostTool { .. }) = step {
                self.at.outcome.note(change, &self.at.ddl, None);
            }
        }
        let session = &mut self.session;
        let at = &self.at;
        for step in &at.ddl.steps {
            match step {
                DdlStep::Execute { table, .. } | DdlStep::Swap { table, .. } => {
                    let alteration = self
                        .plan
                        .alteration
                        .insert(alteration::plan(session, at, step, earlier).await?);
                    if let Some(statement) = &alteration.statement {
                        let tables = (at.known(table)?, alteration.table.as_ref());
                        self.expectation = Some(expectation::predict(session, at, tables, statement, &self.attempt).await?);
                    }
                }
                DdlStep::Exchange { table, with } if can_exchange(session, at, [table, with]).await? => {
                    self.plan.exchange = at.source_statement(&at.chosen(table)?);
                    self.expectation =
                        Some(expectation::predict_exchange(session, at.known(with)?.target_name(), &self.attempt).await?);
                }
                _ => {}
            }
        }
        self.plan.is_executed = self
            .expectation
            .as_ref()
            .is_some_and(|expectation| expectation.verdict == TakeoverDecision::Done);
        Ok(())
    }

    /// Commits a journal entry for the change before it runs. Does nothing if the entry already exists or if every step is safe
    /// to repeat.
    pub(crate) async fn record_intent(&mut self, committer: &mut Committer) -> Result<(), Error> {
        let is_needed = self.renames() || (self.expectation.is_some() && !self.plan.is_executed);
        if !is_needed || self.attempt.is_begun() {
            return Ok(());
        }
        if self.renames() {
            self.marker.create(&mut self.session).await?;
        }
        let repeatable = Attempt::Begun {
            before: String::new(),
            after: None,
        };
        self.attempt = self.expectation.as_ref().map_or(repeatable, DdlExpectation::attempt);
        self.seq = write_intent(&self.at.ddl, &self.attempt, committer).await?;
        Ok(())
    }

    /// Executes the steps, without a time limit.
    pub(crate) async fn run(&mut self) -> Result<(), Error> {
        let steps = Steps {
            session: &mut self.session,
            at: &mut self.at,
            marker: &self.marker,
            plan: std::mem::take(&mut self.plan),
            is_refused: &mut self.is_refused,
        };
        steps.run().await.map_err(|error| with_context(&self.at.ddl, error))
    }

    /// Records a failure in the journal for the next attempt. The entry says either that the statement definitely did not run, or
    /// that the job is waiting for an operator.
    pub(crate) async fn record_failure(&mut self, error: &Error, committer: &mut Committer) -> Result<(), Error> {
        if matches!(error, Error::ShardsDisagree { .. }) {
            return self.record_pause(committer).await;
        }
        if !self.is_refused {
            return Ok(());
        }
        let refused = journal::refused_statement(&self.at.meta, &self.at.job, self.seq);
        let next = committer.committed().next();
        committer.commit(&[refused], next, 0).await.map(drop)
    }

    /// Commits the new definitions and the GTID. Returns the number of the commit, and the changes to the list of tables.
    pub(crate) async fn commit(mut self, committer: &mut Committer) -> Result<(Seq, ListEdit<TableSchema>), Error> {
        let renames = self.renames();
        let DdlContext {
            ddl,
            meta,
            job,
            outcome,
            has_loop_guard,
            protected,
            ..
        } = self.at;
        let edit = outcome.finish(committer.committed().get());
        if let Some((_, table)) = edit
            .tables
            .changed()
            .find(|(_, table)| has_loop_guard && table.state.is_staged)
        {
            return Err(shared::two_way_ddl_error(&ddl, table));
        }
        for (_, table) in edit.tables.changed() {
            protected.check_writable(table.target_name()).map_err(Error::unsuitable)?;
        }
        let tables = edit.tables.clone();
        let mut next = committer.committed().next();
        next.edit = Some(Box::new(edit));
        if !ddl.has_rows() {
            next.executed.add(&ddl.gtid);
            next.fingerprint.record(&ddl.gtid, ddl.commit_us);
            next.position.clone_from(&ddl.position);
        }
        let done = journal::done_statements(&meta, &job, self.seq, &ddl.gtid);
        let seq = committer
            .commit(if self.seq == Seq(0) { &[] } else { &done }, next, ddl.commit_us)
            .await?;
        if renames {
            self.marker.remove(&mut self.session).await?;
        }
        committer.owner().close_session(self.session).await?;
        Ok((seq, tables))
    }
}

fn engine_after(ddl: &Ddl, outcome: &DdlOutcome) -> Engine {
    let model = ddl.steps.iter().find_map(|step| match step {
        DdlStep::Create { like, .. } => like.as_ref(),
        DdlStep::Execute { table, .. } => Some(table),
        _ => None,
    });
    let inherited = match model.and_then(|name| outcome.table(name)) {
        Some(table) if !table.is_innodb() => Engine::Other,
        _ => Engine::InnoDb,
    };
    rewrite::engine(&ddl.statement, ddl.session.parse_mode()).unwrap_or(inherited)
}

/// Returns the schema change with its statement rewritten to mean the same on the target as on the source.
fn for_target(ddl: &Ddl, mode: DdlMode, engine: Engine, wanted: &TableSelector, catalog: &Catalog) -> Ddl {
    let (mut ddl, reading) = (ddl.clone(), ddl.session.parse_mode());
    let rule_of = |table: &TableName| {
        let original = ddl.steps.iter().find_map(|step| match step {
            DdlStep::Catalog(CatalogChange::GhostCreated { original, .. }) => Some(original),
            _ => catalog.ghost(table).map(|ghost| &ghost.original),
        });
        wanted.choice(original.unwrap_or(table))?.rule
    };
    let plain_columns = ddl
        .defined_table()
        .and_then(rule_of)
        .map(|rule| rule.to.plain_columns)
        .unwrap_or_default();
    ddl.statement = rewrite::self_contained(&ddl.statement, reading, ddl.schema_collation.as_deref());
    if engine != Engine::InnoDb {
        ddl.statement = rewrite::without_ignored_keys(&ddl.statement, reading, IgnoredKeys::All);
    }
    if let Some(plain) = rewrite::with_plain_columns(&ddl.statement, reading, &plain_columns) {
        ddl.statement = plain;
        // The target stores this generated column as a plain column, so only the source can compute its values for existing rows.
        match ddl.steps.first_mut() {
            Some(DdlStep::Execute { rows, .. }) => *rows = RowEffect::Unpredictable,
            Some(DdlStep::Catalog(CatalogChange::GhostAltered { ghost })) => {
                let outdated = CatalogChange::GhostOutdated { ghost: ghost.clone() };
                ddl.steps.push(DdlStep::Catalog(outdated));
            }
            _ => {}
        }
    }
    if mode == DdlMode::Skip
        && ddl.kind == DdlKind::CreateTable
        && let Some(step) = ddl.steps.last_mut()
        && let DdlStep::Create { table, .. } | DdlStep::Replace { table, .. } = step
    {
        *step = DdlStep::Catalog(CatalogChange::Skipped { table: table.clone() });
    }
    ddl
}

/// Whether both tables of an `EXCHANGE PARTITION` have exactly the source's rows on the target.
async fn can_exchange(session: &mut Session, at: &DdlContext, names: [&TableName; 2]) -> Result<bool, Error> {
    let mut is_possible = at.mode == DdlMode::Apply;
    for name in names {
        let table = at.known(name)?;
        is_possible = is_possible
            && at.outcome.is_complete(name)
            && table
                .map
                .as_ref()
                .is_none_or(|map| map.has_all_rows() && map.columns.is_empty())
            && at.other_writers(session, name, table.target_name()).await?.is_empty();
    }
    Ok(is_possible)
}

async fn write_intent(ddl: &Ddl, attempt: &Attempt, committer: &mut Committer) -> Result<Seq, Error> {
    let next = committer.committed().next();
    let owner = committer.owner();
    let intent = journal::intent_statements(owner.meta(), owner.job(), next.seq, ddl, attempt);
    committer.commit(&intent, next, 0).await
}

/// Converts the target's refusal of a statement into an error that includes both the statement and the server's message.
fn with_context(ddl: &Ddl, error: Error) -> Error {
    match error {
        Error::Server { code, ref message, .. } if error.disposition() == Disposition::Fatal => Error::DdlFailed {
            gtid: ddl.gtid.to_string(),
            statement: ddl.excerpt(),
            reason: redactable!("error {code}: {}", message),
        },
        other => other,
    }
}

fn approval_required(ddl: &Ddl) -> Error {
    Error::DdlWaits {
        gtid: ddl.gtid.to_string(),
        statement: ddl.excerpt(),
        kind: ddl.kind.as_str(),
    }
}

fn intent_mismatch(intent: &Intent, ddl: &Ddl) -> Error {
    Error::Unsuitable {
        object: "the journal of schema changes on the target".into(),
        found: intent
            .statement
            .map(|statement| format!("transaction {}, `{statement}`, started but not finished", intent.gtid)),
        expected: format!("transaction {}, which comes next on this source", ddl.gtid),
        fix: "point the job at the source that it used before, or copy the tables again".into(),
    }
}
