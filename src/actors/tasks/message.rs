//! Messages that the `tasks` actor receives from placement, from the streams of other peers, and from its child actors.
//!
//! Messages carry only commands, events and summaries. Row data never passes through an actor mailbox.

use peer_cluster::check::PrecedingJobs;
use peer_cluster::job_table::{Claim, Dot, FirstCommit, LastProgress, TaskReport};
use peer_flow::error::FlowError;
use peer_replication::ids::{Epoch, Incarnation, JobId, JobInstanceId, JobName, SourceEpoch};
use peer_replication::job::skip::Skips;
use peer_replication::job::{JobSpec, ResolveRequest, SinkSpec, SourceStatus};
use ractor::{ActorRef, RpcReplyPort};
use tokio::sync::watch;

use crate::actors::peer_context::PeerContext;
use crate::actors::placement_message::PlacementMsg;
use crate::actors::sink::args::SinkEvent;
use crate::actors::source::task::SourceArgs;
use crate::gossip::Departure;

/// Identifies the subscription that a source task serves. A subscription with a greater id for the same job replaces the task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubscriptionId {
    pub incarnation: Incarnation,
    pub epoch: Epoch,
    /// A counter that the sink increments for each new source task.
    pub src_epoch: SourceEpoch,
    pub job: JobName,
}

impl SubscriptionId {
    pub(crate) fn job_id(&self) -> JobId {
        JobId::new(self.job.clone(), self.incarnation)
    }
}

#[derive(Clone, Debug)]
pub struct StartSink {
    pub job: JobId,
    pub spec: JobSpec,
    /// The version identifier of `spec`.
    pub dot: Dot,
    /// Distinguishes jobs with the same name on the target.
    pub instance: JobInstanceId,
    /// The highest epoch seen in any claim for the job.
    pub epoch_seen: Epoch,
    /// How often the sink has moved between peers, including a move to this one.
    pub moves: u64,
    /// Name of the peer that last claimed the sink task. `None` if that is this peer, or if the job has no claim.
    pub moved_from: Option<String>,
    /// The job's progress when its last sink ended, according to the job table.
    pub last: Option<Box<LastProgress>>,
    pub began: Option<Box<FirstCommit>>,
    pub restarts: u64,
    /// See `JobRecord::event_count`.
    pub event_count: u64,
    /// Source transactions that an operator skipped.
    pub skips: Skips,
    pub resolve_request: Option<ResolveRequest>,
    /// Other jobs in the job table that may conflict with this one and keep it from running.
    pub rivals: PrecedingJobs,
}

impl StartSink {
    /// Builds the claim for the peer `me`, which has just acquired the fence with `epoch`.
    pub fn claim(&self, me: &PeerContext, epoch: Epoch, target_uuid: String) -> Claim {
        Claim {
            incarnation: self.job.incarnation,
            epoch,
            owner: me.node().clone(),
            owner_name: me.name().to_owned(),
            generation: me.generation(),
            instance: self.instance.clone(),
            target_uuid,
            spec: self.dot.clone(),
            moves: self.moves,
            began: self.began.clone(),
            ..Claim::default()
        }
    }
}

pub enum TasksMsg {
    /// From `peer`, once at startup: the address of the `placement` actor.
    Placement(ActorRef<PlacementMsg>),
    /// From `placement`: start this job's sink.
    StartSink(Box<StartSink>),
    /// From `placement`: the spec of a job that runs here has changed, and the task can apply all changes without a restart.
    ChangeSink {
        job: JobId,
        spec: Box<JobSpec>,
        /// The version identifier of `spec`.
        dot: Dot,
    },
    /// From `placement`: stop this job's sink gracefully.
    StopSink {
        job: JobName,
        reason: String,
    },
    /// From `placement`: release the claim, so that other peers can take over the job immediately.
    ReleaseClaim {
        job: JobId,
        /// This peer's claim, as recorded in the job table.
        claim: Option<Box<Claim>>,
    },
    /// From `placement`: a job that last ran here was purged, so its progress is to be deleted from the target.
    CleanTarget {
        job: JobId,
        instance: JobInstanceId,
        sink: Box<SinkSpec>,
    },
    /// From `incoming`: a sink on this or another peer subscribes to a job's changes.
    Subscribe {
        subscription: SubscriptionId,
        flow: Box<SourceArgs>,
        status: watch::Receiver<SourceStatus>,
    },
    SinkEvent {
        job: JobId,
        event: SinkEvent,
    },
    SinkEnded {
        job: JobId,
        result: Result<(), FlowError>,
    },
    SourceEnded {
        subscription: SubscriptionId,
        result: Result<(), FlowError>,
    },
    /// From `JobReports`: asks for the status of a job's tasks on this peer. Answered immediately.
    Report {
        job: JobName,
        /// Receives the report, or `None` if no task of the job has run on this peer.
        reply: RpcReplyPort<Option<TaskReport>>,
    },
    /// From `handle`: asks whether this peer has no running tasks. Answered immediately.
    IsIdle(RpcReplyPort<bool>),
    /// Periodic timer tick: publish the status of the tasks by gossip.
    Publish,
    /// From `peer`: stop all tasks.
    StopAll {
        /// The kind of shutdown. For a restart, the claims are kept so that other peers do not take over the sinks.
        leaving: Departure,
        /// Notified once all tasks have stopped.
        reply: RpcReplyPort<()>,
    },
}
