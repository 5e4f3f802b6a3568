//! The facts about one job: its record, its claim and what its sink reports. A job's state and lag are derived here and nowhere else.

use peer_replication::diagnostic::Diagnostic;
use peer_replication::job::advice::{Situation, Standstill, advise};
use peer_replication::job::document::from_document;
use peer_replication::job::secret_advice::missing_secret;
use peer_replication::job::{ErrorReport, JobSpec, SinkPhase, Task};
use peer_replication::stream::retention::BinlogReport;
use serde::{Deserialize, Serialize};

use crate::health::observed_lags::ObservedLags;
use crate::job_table::merge::{EffectiveState, effective};
use crate::job_table::record::{Claim, Hold, HoldKind, JobRecord};
use crate::job_table::task_report::{TaskBrief, TaskReport};
use crate::membership::member::{Member, MemberState, find, name_of};
use crate::placement::summary::JobRankings;

pub struct JobSummary<'a> {
    pub record: &'a JobRecord,
    pub roster: &'a [Member],
    pub effective: EffectiveState,
    /// The spec in force, or the newest spec of a held job; `None` if this version cannot read it.
    pub spec: Option<JobSpec>,
    /// The claim of an owner that is alive and has not released the job.
    pub claim: Option<&'a Claim>,
    pub phase: JobPhase,
    brief: Option<TaskBrief>,
    observed: Option<&'a ObservedLags>,
    /// Binlog state. Gossip does not carry it, so it is `None` unless [`Self::with_report`] was called.
    pub(crate) binlog: Option<BinlogReport>,
    /// Whether a peer has failed to run the sink task and will retry. Like `binlog`, this is set only by [`Self::with_report`].
    pub(crate) is_retrying: bool,
}

impl<'a> JobSummary<'a> {
    /// Creates the summary. `briefs` are the status summaries that live peers publish for this job's sinks.
    pub fn new(record: &'a JobRecord, roster: &'a [Member], briefs: impl IntoIterator<Item = TaskBrief>) -> Self {
        let claim = record.claim.as_ref().filter(|claim| !claim.is_released);
        let owner = claim.and_then(|claim| find(roster, &claim.owner));
        let briefs = briefs.into_iter().filter(|brief| brief.incarnation == record.incarnation);
        // During a takeover, two peers may publish a brief. Only the one with the higher epoch can write.
        let mut brief = briefs.max_by_key(|brief| brief.epoch);
        if let Some(brief) = &mut brief {
            // The last brief of an unresponsive owner may be stale, so it cannot show that the job is caught up.
            brief.is_caught_up &= owner.is_some_and(|owner| owner.state == MemberState::Alive);
            // The release of a claim can arrive before gossip withdraws the brief of the sink that has ended.
            if (record.claim.as_ref()).is_some_and(|claim| claim.is_released && brief.epoch <= claim.epoch) {
                brief.lag_ms = None;
            }
        }
        let effective = effective(record);
        let spec = match &effective {
            EffectiveState::Run(run) => Some(&run.spec),
            EffectiveState::Held(held) => held.spec.as_ref(),
            EffectiveState::Absent => None,
        };
        let mut job = Self {
            record,
            roster,
            spec: spec.and_then(|json| from_document(json).ok()),
            effective,
            claim: claim.filter(|_| owner.is_some_and(Member::is_live)),
            phase: JobPhase::Starting,
            brief,
            observed: None,
            binlog: None,
            is_retrying: false,
        };
        job.phase = job.derive_phase();
        job
    }

    /// Adds the lags that this peer last observed for sinks that have since died.
    #[must_use]
    pub fn with_observed(self, observed: &'a ObservedLags) -> Self {
        Self {
            observed: Some(observed),
            ..self
        }
    }

    /// Replaces the measurements from gossip with the report from the job's peers. If no sink responded, the lag is unknown.
    #[must_use]
    pub fn with_report(mut self, report: &TaskReport) -> Self {
        self.binlog.clone_from(&report.binlog);
        self.is_retrying = !report.retries.is_empty();
        if let Some(sink) = &report.sink {
            self.brief = Some(TaskBrief::new(self.record.incarnation, sink, report.errors.last()));
            if self.phase.follows_source() {
                self.phase = if sink.is_stalled {
                    JobPhase::Stalled
                } else {
                    JobPhase::Streaming
                };
            }
        } else if let Some(brief) = &mut self.brief {
            (brief.lag_ms, brief.is_caught_up) = (None, false);
        }
        self
    }

    /// Whether a sink that reports this scope digest is still using an older table selection than the job's spec.
    pub fn is_outdated(&self, scope: &str) -> bool {
        !scope.is_empty() && self.spec.as_ref().is_some_and(|spec| spec.scope().digest() != scope)
    }

    fn derive_phase(&self) -> JobPhase {
        if let EffectiveState::Held(held) = &self.effective {
            return match held.kind {
                HoldKind::Stop => JobPhase::Stopped,
                HoldKind::Pause => JobPhase::Paused,
                HoldKind::Failed => JobPhase::Failed,
                HoldKind::Done => JobPhase::Done,
                HoldKind::Arbitration | HoldKind::Other(_) => JobPhase::Held,
            };
        }
        let has_no_peer = |placed: JobRankings| placed.sink.eligible.is_empty() || placed.source.eligible.is_empty();
        match &self.brief {
            Some(brief) if self.claim.is_some() => match brief.phase {
                SinkPhase::Starting if self.lacks_source_peer() => JobPhase::Unplaced,
                SinkPhase::Starting => JobPhase::Starting,
                SinkPhase::Copying => JobPhase::Copying,
                // The spec asks for tables that the target does not have yet.
                SinkPhase::Streaming if self.is_outdated(&brief.scope) => JobPhase::Copying,
                SinkPhase::Streaming if brief.is_stalled => JobPhase::Stalled,
                SinkPhase::Streaming => JobPhase::Streaming,
            },
            None if self.placed().is_none_or(has_no_peer) => JobPhase::Unplaced,
            _ => JobPhase::Starting,
        }
    }

    /// Whether no live peer runs the source task, and none is eligible to.
    fn lacks_source_peer(&self) -> bool {
        let running = self.claim.and_then(|claim| find(self.roster, claim.source.as_ref()?));
        running.is_none_or(|peer| !peer.is_live()) && self.placed().is_some_and(|placed| placed.source.eligible.is_empty())
    }

    /// Returns why this peer cannot read the job, if it should run.
    pub fn unknown_setting(&self) -> Option<Diagnostic> {
        let EffectiveState::Run(run) = &self.effective else {
            return None;
        };
        Some(run.job_spec().err()?.diagnostic(&self.record.name))
    }

    /// Whether the local peer owns the job.
    pub fn is_owned_locally(&self) -> bool {
        let owner = self.claim.and_then(|claim| find(self.roster, &claim.owner));
        owner.is_some_and(|owner| owner.is_self)
    }

    /// Returns the lag measured by the sink. If there is no measurement, returns the time since the target was last known to be
    /// up to date.
    pub fn lag_ms(&self, now_ms: u64) -> Option<u64> {
        let measured = self.brief.as_ref().and_then(|brief| brief.lag_ms);
        let last = self.record.last_progress();
        measured.or_else(|| match self.observed.filter(|_| self.phase != JobPhase::Done) {
            Some(observed) => observed.lag_ms(&self.record.job_id(), last, now_ms),
            None => last.map(|last| last.lag_ms(now_ms)),
        })
    }

    /// Returns the sink's brief; `None` if there is no sink or the job is held.
    pub fn running(&self) -> Option<&TaskBrief> {
        self.brief
            .as_ref()
            .filter(|_| matches!(self.effective, EffectiveState::Run(_)))
    }

    /// Returns the hold that explains the phase. The strongest kind wins, then a hold caused by an error, then the oldest.
    pub(crate) fn hold(&self) -> Option<&'a Hold> {
        let holds = self.record.holds.values();
        holds.min_by_key(|hold| (&hold.kind, hold.cause.is_none(), &hold.at))
    }

    /// Returns the error that stopped the job, if any.
    pub fn fatal_error(&self) -> Option<&'a ErrorReport> {
        let mut holds = self.record.holds.values().rev();
        holds.find_map(|hold| Some(&hold.cause.as_ref()?.error))
    }

    /// Describes a secret that the job names, and that every peer is known to lack. Two missing passwords get one fix.
    pub fn missing_secret(&self) -> Option<Diagnostic> {
        let spec = self.spec.as_ref()?;
        let lacks = |member: &Member, name: &str| member.secrets.as_ref().is_some_and(|held| !held.contains(name));
        let missing = [Task::Source, Task::Sink].map(|task| {
            let name = spec
                .secret_names(task)
                .find(|name| self.roster.iter().all(|member| lacks(member, name)))?;
            Some(missing_secret(spec, task, name))
        });
        match missing {
            [Some(mut source), Some(target)] if source.code == target.code && spec.sink.as_mysql().is_some() => {
                source = source.with_detail(target.sentence());
                source.fix = source.fix.then(target.fix).note("Reset unknown passwords first.");
                Some(source)
            }
            [source, target] => source.or(target),
        }
    }

    /// Completes the action of a diagnostic with the commands that fit the job's holds.
    pub fn advise(&self, diagnostic: Diagnostic) -> Diagnostic {
        let Some(spec) = &self.spec else { return diagnostic };
        let standstill = match self.fatal_error() {
            _ if self.record.has_failed() => Standstill::Failed,
            Some(_) => Standstill::Paused,
            None => Standstill::Retrying,
        };
        let is_held = self
            .record
            .holds
            .values()
            .any(|hold| hold.kind.is_manual() && hold.cause.is_none());
        advise(
            diagnostic,
            Situation::Job {
                spec,
                standstill,
                is_held,
            },
        )
    }

    /// Applies [`Self::advise`] to every diagnostic of an error.
    pub fn advise_all(&self, error: ErrorReport) -> ErrorReport {
        ErrorReport {
            diagnostics: error.diagnostics.map(|diagnostic| self.advise(diagnostic)),
            ..error
        }
    }

    pub fn desired(&self) -> Desired {
        let is_requested = |hold: &Hold| hold.kind == HoldKind::Pause && hold.cause.is_none();
        match self.phase {
            JobPhase::Stopped => Desired::Stop,
            JobPhase::Paused if self.record.holds.values().any(is_requested) => Desired::Pause,
            _ => Desired::Run,
        }
    }

    /// Ranks the peers for both tasks, using this peer's roster. Returns `None` if this version cannot read the spec.
    pub fn placed(&self) -> Option<JobRankings> {
        let owner = self.claim.map(|claim| &claim.owner);
        let source = self.claim.and_then(|claim| claim.source.as_ref());
        Some(JobRankings::new(self.spec.as_ref()?, self.roster, owner, source))
    }

    pub fn sink_peer(&self) -> Option<String> {
        Some(name_of(self.roster, &self.claim?.owner))
    }

    pub fn source_peer(&self) -> Option<String> {
        Some(name_of(self.roster, self.claim?.source.as_ref()?))
    }
}

/// The state of a job.
///
/// The normal sequence is unplaced → starting → copying → streaming ⇄ stalled → done. From any of these states, a job can become
/// paused, stopped, held or failed. It returns to unplaced when its holds are lifted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::VariantArray)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum JobPhase {
    /// No peer is eligible for one of its tasks.
    #[default]
    Unplaced,
    Starting,
    Copying,
    Streaming,
    /// The copy is complete and a sink is running, but the sink makes no progress or cannot confirm that it is connected to the
    /// job's current servers.
    Stalled,
    /// Paused by an operator, by a conflict, or by a schema change that needs approval.
    Paused,
    Stopped,
    /// Blocked by any other hold, such as conflicting concurrent edits.
    Held,
    Failed,
    Done,
}

impl JobPhase {
    /// Whether a sink runs and its copy is complete.
    pub fn follows_source(self) -> bool {
        matches!(self, Self::Streaming | Self::Stalled)
    }

    /// Whether a sink runs and has committed.
    pub fn has_started(self) -> bool {
        self == Self::Copying || self.follows_source()
    }

    /// The name, as in JSON.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The state that operators requested. It remains `Run` for a job that paused itself or failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Desired {
    #[default]
    Run,
    Pause,
    Stop,
}

impl Desired {
    /// The name, as in JSON.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
