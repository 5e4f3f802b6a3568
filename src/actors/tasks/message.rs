//! Messages of the `tasks` actor: the contract between it and placement, the streams of other peers, and its children.
//!
//! Commands, events and summaries only; rows never pass a mailbox.

use ractor::{ActorRef, RpcReplyPort};
use tokio::sync::watch;

use crate::actors::peer_context::PeerContext;
use crate::actors::placement_message::PlacementMsg;
use crate::core::check::circular::Rivals;
use crate::core::ids::{Epoch, Incarnation, JobId, JobInstanceId, JobName, SourceEpoch};
use crate::core::job::conflict_order::ConflictOrder;
use crate::core::job::record::{Claim, Dot, FirstCommit, LastProgress};
use crate::core::job::skip::Skips;
use crate::core::job::spec::{JobSpec, SinkSpec};
use crate::core::job::status::SourceStatus;
use crate::core::job::task_report::TaskReport;
use crate::flow::error::FlowError;
use crate::flow::sink::task::SinkEvent;
use crate::gossip::Leaving;
use crate::mysql::stages::source_flow::SourceArgs;

/// Which subscription a source task serves; a larger one of the same job replaces it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubscriptionId {
    pub incarnation: Incarnation,
    pub epoch: Epoch,
    /// Its count of source tasks.
    pub src_epoch: SourceEpoch,
    pub job: JobName,
}

#[derive(Clone, Debug)]
pub struct StartSink {
    pub job: JobId,
    pub spec: JobSpec,
    /// Which version of the spec that is.
    pub dot: Dot,
    /// Distinguishes two jobs of one name in the target.
    pub instance: JobInstanceId,
    /// The largest epoch any claim named.
    pub epoch_seen: Epoch,
    /// How often the sink has moved between peers, including a move to this one.
    pub moves: u64,
    /// How far the job was when its last sink ended, as the job table has it.
    pub last: Option<Box<LastProgress>>,
    pub began: Option<Box<FirstCommit>>,
    pub restarts: u64,
    /// Source transactions that an operator skipped.
    pub skips: Skips,
    pub conflict_order: Option<ConflictOrder>,
    /// Other jobs in the job table that may conflict with this one and keep it from running.
    pub rivals: Rivals,
}

impl StartSink {
    /// The claim of the peer `me` that just won the fence with `epoch`.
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
    /// From `peer`, once: who decides.
    Placement(ActorRef<PlacementMsg>),
    /// From `placement`: own this job.
    StartSink(Box<StartSink>),
    /// From `placement`: the spec of a job that runs here has changed, and the task can apply all changes without a restart.
    ChangeSink {
        job: JobId,
        spec: Box<JobSpec>,
        /// Which version of it that is.
        dot: Dot,
    },
    /// From `placement`: stop owning it, in good order.
    StopSink {
        job: JobName,
        reason: String,
    },
    /// From `placement`: others may take the job at once.
    ReleaseClaim {
        job: JobId,
        /// This peer's claim as the table holds it.
        claim: Option<Box<Claim>>,
    },
    /// From `placement`: a job that last ran here was purged, so its progress is to be deleted from the target.
    CleanTarget {
        job: JobId,
        sink: Box<SinkSpec>,
    },
    /// From `incoming`: a sink of another peer (or this one) wants changes.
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
    /// From `handle` and `incoming`: what is known of a job here. Answered at once.
    Report {
        job: JobName,
        /// Gets the report; `None` if no task of it ever ran here.
        reply: RpcReplyPort<Option<TaskReport>>,
    },
    /// From `handle`: does nothing run here? Answered at once.
    IsIdle(RpcReplyPort<bool>),
    /// From itself: publish the tasks by gossip.
    Publish,
    /// From `peer`: stop everything.
    StopAll {
        /// For a restart the claims stay: the sinks wait for this peer.
        leaving: Leaving,
        /// Answered when nothing runs.
        reply: RpcReplyPort<()>,
    },
}
