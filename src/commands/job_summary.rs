//! What a peer knows of a job without asking its owner: the record, the claim, and what gossip publishes.
//!
//! Made from the job table and the gossip view, used by `jobs`, `status` and `plan`. A job's state is derived here and nowhere else.

use serde::{Deserialize, Serialize};

use crate::actors::cluster_view::ClusterView;
use crate::core::ids::NodeId;
use crate::core::job::failure::{CONFLICT_REASON, SCHEMA_CHANGE_REASON};
use crate::core::job::merge::{Effective, effective};
use crate::core::job::record::{Claim, HoldKind, JobRecord, LastProgress};
use crate::core::job::spec::JobSpec;
use crate::core::job::status::SinkPhase;
use crate::core::job::task_report::TaskBrief;
use crate::core::member::name_of;
use crate::core::placement::summary::Placed;

/// Peers asked about a job that nobody owns. Trades a whole list of errors against questions in a large cluster; a guess.
const ASKED_MAX: usize = 32;

/// One living job, as this peer sees it.
pub struct JobSummary<'a> {
    /// The record.
    pub record: &'a JobRecord,
    /// The roster and what peers publish.
    pub view: &'a ClusterView,
    /// What should run according to the job table.
    pub effective: Effective,
    /// The claim of an owner that is alive and has not released.
    pub claim: Option<&'a Claim>,
    /// What that owner publishes by gossip.
    pub brief: Option<TaskBrief>,
}

impl<'a> JobSummary<'a> {
    /// Puts together what is known.
    #[must_use]
    pub fn new(record: &'a JobRecord, view: &'a ClusterView) -> Self {
        let claim = record
            .claim
            .as_ref()
            .filter(|claim| !claim.is_released && view.is_live(&claim.owner));
        let briefs = view
            .sinks(&record.name)
            .map(|(_, brief)| brief)
            .filter(|brief| brief.incarnation == record.incarnation);
        // Two peers may publish a brief of one job while an owner changes: the larger epoch is the effective one.
        let brief = briefs.max_by_key(|brief| brief.epoch);
        Self {
            record,
            view,
            effective: effective(record),
            claim,
            brief,
        }
    }

    /// Whether the peer that answers owns the job.
    #[must_use]
    pub fn is_owned_here(&self) -> bool {
        let me = self.view.roster.iter().find(|member| member.is_self);
        self.claim.zip(me).is_some_and(|(claim, me)| claim.owner == me.id)
    }

    /// The peers to ask about it: the owner; without one every live peer, since each may have tried.
    #[must_use]
    pub fn report_from(&self) -> Vec<NodeId> {
        match self.claim {
            Some(claim) => vec![claim.owner.clone()],
            None => {
                let live = self.view.facts.iter().filter(|peer| peer.is_live());
                live.map(|peer| peer.id.clone()).take(ASKED_MAX).collect()
            }
        }
    }

    /// How far a sink of the job was when it ended last; `None` if that is not known, or does not matter because the job is done.
    #[must_use]
    pub fn last(&self) -> Option<&LastProgress> {
        let claim = self.record.claim.as_ref().filter(|_| self.phase() != JobPhase::Done)?;
        claim.last.as_deref()
    }

    /// How far behind the target is: as its sink says, else by the time that nothing was written.
    #[must_use]
    pub fn lag_ms(&self, now_ms: u64) -> Option<u64> {
        let published_lag = self.running().and_then(|brief| brief.lag_ms);
        published_lag.or_else(|| self.last().map(|last| last.lag_ms(now_ms)))
    }

    /// What a sink publishes that runs and is meant to.
    #[must_use]
    pub fn running(&self) -> Option<&TaskBrief> {
        self.brief.as_ref().filter(|_| matches!(self.effective, Effective::Run(_)))
    }

    /// The spec in force, or the newest one of a held job.
    #[must_use]
    pub fn spec(&self) -> Option<JobSpec> {
        let json = match &self.effective {
            Effective::Run(run) => Some(run.spec.clone()),
            Effective::Held(held) => held.spec.clone(),
            Effective::Absent => None,
        };
        json.and_then(|json| serde_json::from_value(json).ok())
    }

    /// What operators asked for.
    #[must_use]
    pub fn desired(&self) -> Desired {
        match &self.effective {
            Effective::Held(held) if held.kind == HoldKind::Stop => Desired::Stop,
            Effective::Held(held) if held.kind == HoldKind::Pause && !is_own_pause(&held.reason) => Desired::Pause,
            _ => Desired::Run,
        }
    }

    /// Where placement would put the tasks, as seen from here; `None` if this version cannot read the spec.
    #[must_use]
    pub fn placed(&self) -> Option<Placed> {
        let owner = self.claim.map(|claim| &claim.owner);
        let source = self.claim.and_then(|claim| claim.source.as_ref());
        self.spec().map(|spec| Placed::of(&spec, &self.view.roster, owner, source))
    }

    /// The state of the job.
    #[must_use]
    pub fn phase(&self) -> JobPhase {
        if let Effective::Held(held) = &self.effective {
            return match held.kind {
                HoldKind::Stop => JobPhase::Stopped,
                HoldKind::Pause => JobPhase::Paused,
                HoldKind::Failed => JobPhase::Failed,
                HoldKind::Done => JobPhase::Done,
                HoldKind::Arbitration | HoldKind::Other(_) => JobPhase::Held,
            };
        }
        match &self.brief {
            Some(brief) if self.claim.is_some() => match brief.phase {
                SinkPhase::Starting => JobPhase::Starting,
                SinkPhase::Copying => JobPhase::Copying,
                // Tables are still to come that the job asks for by now.
                SinkPhase::Streaming if self.is_to_change(&brief.scope) => JobPhase::Copying,
                SinkPhase::Streaming => JobPhase::Streaming,
            },
            Some(_) => JobPhase::Starting,
            None if self.has_nowhere() => JobPhase::Unplaced,
            None => JobPhase::Starting,
        }
    }

    /// The job asks for other tables than those that the target has.
    fn is_to_change(&self, scope: &str) -> bool {
        !scope.is_empty() && self.spec().is_some_and(|spec| spec.scope().digest() != scope)
    }

    /// No peer may run one of the two tasks.
    fn has_nowhere(&self) -> bool {
        let is_empty = |placed: Placed| placed.sink.eligible.is_empty() || placed.source.eligible.is_empty();
        self.placed().is_none_or(is_empty)
    }

    /// Name of the sink's peer.
    #[must_use]
    pub fn sink_peer(&self) -> Option<String> {
        self.claim.map(|claim| name_of(&self.view.roster, &claim.owner))
    }

    /// Name of the source's peer, as the claim has it.
    #[must_use]
    pub fn source_peer(&self) -> Option<String> {
        let source = self.claim?.source.as_ref()?;
        Some(name_of(&self.view.roster, source))
    }
}

/// The job paused itself, and nobody asked for that.
fn is_own_pause(reason: &str) -> bool {
    [CONFLICT_REASON, SCHEMA_CHANGE_REASON].contains(&reason)
}

/// The state of a job. A conflict is `paused`, reason `conflict`; a schema change that waits for an operator too, reason `schema change`.
///
/// unplaced → starting → copying → streaming → done; any of them → paused | stopped | held (a hold) | failed, and back to
/// unplaced when the holds are gone or an operator restarts the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobPhase {
    /// No peer may or can run it.
    Unplaced,
    /// Placed; not yet moving rows.
    Starting,
    /// The copy is under way.
    Copying,
    /// Changes flow.
    Streaming,
    /// An operator, a row that did not fit, or a schema change that waits for consent paused it.
    Paused,
    /// An operator stopped it.
    Stopped,
    /// Another hold keeps it.
    Held,
    /// It gave up; the errors have the reason.
    Failed,
    /// A job that ends has ended.
    Done,
}

impl JobPhase {
    /// Every state, in the order in which a job has them.
    pub const ALL: [Self; 9] = [
        Self::Unplaced,
        Self::Starting,
        Self::Copying,
        Self::Streaming,
        Self::Paused,
        Self::Stopped,
        Self::Held,
        Self::Failed,
        Self::Done,
    ];

    /// The name, as in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unplaced => "unplaced",
            Self::Starting => "starting",
            Self::Copying => "copying",
            Self::Streaming => "streaming",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
            Self::Held => "held",
            Self::Failed => "failed",
            Self::Done => "done",
        }
    }
}

/// What operators asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Desired {
    /// No hold.
    Run,
    /// A pause is the strongest hold.
    Pause,
    /// A stop is.
    Stop,
}

impl Desired {
    /// The name, as in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Run => "run",
            Self::Pause => "pause",
            Self::Stop => "stop",
        }
    }
}
