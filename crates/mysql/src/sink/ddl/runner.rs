//! Takes events from their facts to their outcomes, on the job's session for schema changes.

use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::planner::{Halt, PlanNote, Refusal, Step, TargetFacts, TargetPlan, TargetSettings};
use peer_replication::stream::Progress;
use peer_schema::sql::name::TableName;
use tracing::field::display;
use tracing::{debug, info, warn};

use crate::error::Error;
use crate::sink::committer::Committer;
use crate::sink::ddl::executor::{Executor, write_journal};
use crate::sink::ownership::journal;
use crate::sink::tables::{facts, shared};

const TABLE_EXISTS: u16 = 1050;

/// Nothing may be in flight while it exists. It keeps its facts and its locks from one event to the next.
#[derive(Debug)]
pub(super) struct PlanRunner {
    pub executor: Executor,
    settings: TargetSettings,
    facts: TargetFacts,
}

impl PlanRunner {
    pub(super) async fn open(committer: &mut Committer, settings: TargetSettings) -> Result<Self, Error> {
        Ok(Self {
            executor: Executor::open(committer.owner()).await?,
            settings,
            facts: TargetFacts::default(),
        })
    }

    pub(super) fn facts(&self) -> &TargetFacts {
        &self.facts
    }

    /// Plans and executes one event, and returns its outcome. `planner` calls `planner::plan` with that event.
    pub(super) async fn run<T: Send>(
        &mut self,
        committer: &mut Committer,
        planner: impl Fn(&TargetSettings, &Progress, &TargetFacts) -> Result<TargetPlan<T>, Halt> + Send + Sync,
    ) -> Result<T, Error> {
        let mut done = Vec::new();
        // The steps that have run, but are not part of the present plan.
        let mut abandoned = Vec::new();
        let mut refused: Option<(Step, Error)> = None;
        loop {
            let plan = self.plan(committer, &planner).await?;
            let steps = plan.steps_after(&done).to_vec();
            abandoned.extend(done.drain(plan.steps.len() - steps.len()..));
            if let Some((step, error)) = refused.take() {
                if steps.first() == Some(&step) {
                    return Err(give_up(committer, &step, error).await);
                }
                info!(%error, "the target has refused a step, so the job tries another plan");
            }
            for step in steps {
                debug!(step = %Redactable::sensitive(step.to_string()), "changing the target");
                // After a lock wait timeout, the job then plans again, as it does after a crash.
                let may_expire = self.facts.may_expire_for(&step);
                self.executor.session().set_repeats_lock_waits(!may_expire);
                let executed = Box::pin(self.executor.execute(&step, committer, &mut self.facts)).await;
                self.executor.session().set_repeats_lock_waits(true);
                let Err(error) = executed else {
                    done.push(step);
                    continue;
                };
                match (&step, refusal(&step, &error)) {
                    (_, Some((table, refusal))) => self.facts.table_mut(table).refusals.push(refusal),
                    // Another job that starts at the same time may have created it.
                    (Step::CreateTable { table, .. }, None) if error.server_code() == Some(TABLE_EXISTS) => {
                        self.facts.forget(&table.name)
                    }
                    // A statement that has begun counts as approved, but the next plan may find new rows to ask about.
                    _ if may_expire && step.is_journaled() && error.is_lock_conflict() => {
                        return Err(record_refusal(committer, error).await);
                    }
                    _ => return Err(give_up(committer, &step, error).await),
                }
                refused = Some((step, error));
                break;
            }
            if refused.is_none() {
                self.facts.outdate(&abandoned);
                self.facts.outdate(&plan.steps);
                return Ok(plan.outcome);
            }
        }
    }

    async fn plan<T: Send>(
        &mut self,
        committer: &mut Committer,
        planner: &(impl Fn(&TargetSettings, &Progress, &TargetFacts) -> Result<TargetPlan<T>, Halt> + Sync),
    ) -> Result<TargetPlan<T>, Error> {
        let meta = committer.owner().meta().clone();
        loop {
            match planner(&self.settings, committer.committed().get(), &self.facts) {
                Ok(plan) => {
                    for note in &plan.notes {
                        log(note);
                    }
                    return Ok(plan);
                }
                Err(Halt::Ask(questions)) => {
                    let reading = facts::read(
                        self.executor.session(),
                        &meta,
                        &self.settings.job,
                        &questions,
                        &mut self.facts,
                    );
                    committer.with_heartbeats(Box::pin(reading)).await??;
                }
                Err(Halt::Stop(diagnostic)) => return Err(Error::stopped(diagnostic)),
                Err(Halt::Pause { diagnostic, entry }) => {
                    write_journal(committer, &entry).await?;
                    return Err(Error::stopped(diagnostic));
                }
            }
        }
    }

    /// Releases the locks. Call it after the outcomes have been committed.
    pub(super) async fn close(self, committer: &mut Committer) -> Result<(), Error> {
        let locks = self.facts.locked_tables().map(shared::lock_name).collect();
        self.executor.close(committer, locks).await
    }
}

/// Returns the fact that a failure establishes; `None` if another plan could not help.
fn refusal<'a>(step: &'a Step, error: &Error) -> Option<(&'a TableName, Refusal)> {
    match step {
        _ if error.disposition() != Disposition::Fatal => None,
        Step::SwapRebuiltTable(alteration) => Some((&alteration.table, Refusal::RebuiltTable)),
        _ if error.is_missing_privilege() => None,
        Step::Alter(alteration) => Some((&alteration.table, Refusal::Statement(error.server_code()))),
        Step::ExchangePartition { table, .. } | Step::RestoreForeignKey { table, .. } => {
            Some((table, Refusal::Statement(error.server_code())))
        }
        Step::Expect { table, .. } => Some((table, Refusal::Definition)),
        _ => None,
    }
}

/// Records in the journal if the failure proves that its statement has not run. Returns the error with which the job stops.
async fn give_up(committer: &mut Committer, step: &Step, error: Error) -> Error {
    if !step.is_journaled() || error.server_code().is_none() || error.disposition() != Disposition::Fatal {
        return error;
    }
    record_refusal(committer, error).await
}

async fn record_refusal(committer: &mut Committer, error: Error) -> Error {
    let owner = committer.owner();
    let refused = journal::refused_statement(owner.meta(), owner.job());
    let next = committer.committed().next();
    committer.commit(&[refused], next, 0).await.err().unwrap_or(error)
}

fn log(note: &PlanNote) {
    let table = note.table.as_ref().map(display);
    let reason = note.reason.as_ref().map(display);
    if note.is_warning {
        warn!(table, reason, "{}", note.message);
    } else {
        info!(table, reason, "{}", note.message);
    }
}
