//! What a sink task receives from its actor, and the events that it sends back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use peer_cluster::check::PrecedingJobs;
use peer_flow::disk::SpillFolder;
use peer_flow::error::FlowError;
use peer_flow::sink::{OtherWriters, TableStats, VerifyFeed};
use peer_replication::ids::{Epoch, Generation, NodeId, Seq, SourceEpoch};
use peer_replication::job::skip::Skips;
use peer_replication::job::{JobSpec, ResolveRequest, SinkStatus, backlog};
use peer_replication::ownership::AcquireRequest;
use peer_replication::scope::LOST_PROGRESS;
use peer_replication::stream::Progress;
use tokio::sync::{mpsc, watch};

use crate::actors::sink::window_budget::WindowBudget;
use crate::transport::endpoint::Endpoint;
use crate::transport::links::Destination;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePeer {
    pub id: NodeId,
    pub name: String,
    /// The peer's generation, which increases each time the peer starts.
    pub generation: Generation,
    pub addr: SocketAddr,
}

impl SourcePeer {
    pub(crate) fn destination(&self) -> Destination {
        Destination::peer(self.id.clone(), self.addr)
    }
}

/// Chooses the peer for the source task, given the peers to avoid. The error explains why no peer is eligible.
pub type ChooseSource = Arc<dyn Fn(&[NodeId]) -> Result<SourcePeer, String> + Send + Sync>;

/// Completes when the source task should move from the given peer to another eligible peer, even though the given peer still
/// works.
pub type SourceMonitor = Arc<dyn Fn(NodeId) -> BoxFuture<'static, ()> + Send + Sync>;

/// Events that are reported immediately to the actor that runs the flow.
#[derive(Debug)]
pub enum SinkEvent {
    Acquired {
        epoch: Epoch,
        target_uuid: String,
    },
    /// A source peer was chosen, and the sink is about to subscribe to it.
    SourceChosen {
        src_epoch: SourceEpoch,
        node: NodeId,
    },
    /// A source failed and will be retried. Reported for the job's error list.
    SourceFailed {
        node: NodeId,
        error: FlowError,
    },
}

#[derive(Clone)]
pub struct SinkArgs {
    /// The job, and this peer's request for its fence.
    pub request: AcquireRequest,
    /// The job's spec when the flow started.
    pub spec: JobSpec,
    /// The target's lag when the flow starts, as last published by earlier sinks of the job; `None` if they published no lag.
    pub lag_before: Option<Duration>,
    /// `None` if the job has never committed. Otherwise the GTIDs that it is known to have applied, which may be empty.
    pub committed_before: Option<String>,
    /// The server on which the previous sink ended, and the number of its last commit there; `None` if unknown.
    pub last_commit: Option<(String, Seq)>,
    /// Number of restarts that operators have requested. If the job paused at a schema change, the next restart approves that
    /// change.
    pub restarts: u64,
    /// See `JobRecord::event_count`.
    pub event_count: u64,
    /// Source transactions that an operator skipped.
    pub skips: Skips,
    pub resolve_request: Option<ResolveRequest>,
    /// Other jobs of the cluster that may conflict with this one and keep it from running.
    pub rivals: PrecedingJobs,
    /// Whether the source is checked before the fence is taken. The source task checks it in any case, before a table is changed.
    pub prechecks_source: bool,
    pub endpoint: Endpoint,
    pub choose_source: ChooseSource,
    /// Decides when to move the source task away from a working peer.
    pub leave_source: SourceMonitor,
    pub events: mpsc::Sender<SinkEvent>,
    pub status: watch::Sender<SinkStatus>,
    /// Initial limit on bytes of batches in flight; capped at a quarter of `memory_bytes`.
    pub window_bytes: u64,
    /// The budget from which the window may grow, shared with other jobs.
    pub windows: WindowBudget,
    /// Memory limit of this flow: a quarter for the link, a quarter for the group, and half for the channel between them.
    pub memory_bytes: u64,
    /// Disk space for rows that wait too long to be kept in memory.
    pub spill: SpillFolder,
    pub other_writers: OtherWriters,
    /// Reports changed rows to continuous verification.
    pub verify_feed: VerifyFeed,
    pub table_stats: TableStats,
    /// The job's current spec. It differs from `spec` only in settings that apply without a restart (`peer_replication::job::update_plan`).
    pub live: watch::Receiver<Arc<JobSpec>>,
}

impl SinkArgs {
    /// Whether an operator has asked to resynchronize the job after its target had lost the progress, and no owner has run since.
    pub(super) fn may_recover(&self) -> bool {
        let asked_at = self.spec.resyncs.get(LOST_PROGRESS);
        asked_at.is_some_and(|epoch| self.request.epoch_seen <= Epoch(*epoch))
    }

    /// Returns the version of the `peer resync JOB` that lets the job skip its backlog after `error`; `None` if the error stands.
    pub(super) fn request_that_skips(&self, error: &FlowError, progress: &Progress) -> Option<u64> {
        let spec = self.live.borrow();
        let request = progress.scope.as_ref()?.open_request(&spec.scope())?;
        let is_skipped = backlog::is_skipped_after(error.code(), error.diagnostic().fix.remedy(), &spec, &progress.tables);
        is_skipped.then_some(request)
    }
}
