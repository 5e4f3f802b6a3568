//! The interface between the sink task and each kind of sink.
//!
//! The task delivers the items. The sink decides how to group them, on which connections and in which form to write them, and how
//! to handle schema changes and indexes. `peer_mysql` and `peer_kafka` implement [`Sink`]; the tests add a third sink that writes
//! lines to a file. One call applies a whole stream, so there is no dynamic dispatch per row.

mod job_registry;
mod live_limits;
mod meter;
mod other_writers;
mod series;
mod table_stats;
mod verify_feed;

use async_trait::async_trait;
pub use live_limits::LiveLimits;
pub use meter::{Committed, SinkMeter, StallSource};
pub use other_writers::OtherWriters;
use peer_replication::diagnostic::Diagnostic;
pub use series::task_label;
pub use table_stats::{ObservedTable, TableStats, TableStatsByJob};
pub use verify_feed::{Applied, VerifyFeed, VerifyFeeds};

use std::convert::Infallible;
use std::sync::Arc;

use peer_replication::apply::TargetInspection;
use peer_replication::ids::{ClusterId, Epoch, JobId, JobInstanceId, NodeId, SourceEpoch};
use peer_replication::job::skip::Skips;
use peer_replication::job::{JobSpec, ResolveRequest, StartPoint};
use peer_replication::ownership::{AcquireRequest, EvictedOwner, FenceRow};
use peer_replication::stream::{Item, Progress, Resumption, ResyncAnswer};
use peer_schema::table::SchemaId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::byte_channel::ByteReceiver;
use crate::disk::spill::SpillFolder;
use crate::error::FlowError;

/// The items that arrive from the source, in source order.
pub type ItemReceiver = ByteReceiver<ReceivedItem>;

/// The owner of a job on its target. Only the newest owner can commit. Progress is committed in the same transaction as the rows,
/// so a crash neither loses nor repeats changes.
#[async_trait]
pub trait Sink: Sized + Send {
    type Spec: Send + Sync;

    /// Gives a peer access to a job's fence and progress on the target without owning the job.
    type Ownership: OwnershipStore;

    fn ownership(spec: &Self::Spec) -> Self::Ownership;

    /// Checks whether the target meets this job's requirements. Read-only.
    async fn precheck(spec: &Self::Spec, job: &JobSpec) -> Result<Vec<Diagnostic>, FlowError>;

    /// Completes when this peer can no longer reach the target, or when the target's address has changed. It works independently
    /// of any operation that the sink is waiting for.
    async fn unreachable(spec: &Self::Spec, meter: &SinkMeter) -> FlowError;

    /// While the flow runs, diagnoses why the target keeps the job waiting, and reports the cause to `meter`.
    async fn diagnose(spec: &Self::Spec, job: &JobId, meter: &SinkMeter) -> Infallible {
        let _ = (spec, job, meter);
        std::future::pending().await
    }

    /// Takes over the job: acquires the fence with a new epoch, then reads the progress of earlier owners.
    async fn acquire(spec: &Self::Spec, request: AcquireRequest) -> Result<Self, FlowError>;

    fn epoch(&self) -> Epoch;

    /// The identifier that the target server reports for itself.
    fn server_id(&self) -> &str;

    fn progress(&self) -> &Progress;

    /// Returns the number of conflicting rows so far.
    fn conflicts(&self) -> u64 {
        0
    }

    /// Returns how many previous owners in a row died right after acquiring the job, without committing anything.
    fn previous_crashes(&self) -> u32 {
        0
    }

    /// Returns the epoch in which the job moved to a former replica, until that server's rows have been found equal to the source's.
    fn inherited_at(&self) -> Option<Epoch> {
        None
    }

    /// Records the peer that is about to run the source task, and returns that task's epoch.
    async fn record_source(&mut self, source: &NodeId) -> Result<SourceEpoch, FlowError>;

    /// Applies items until they end or `stop` is cancelled. A commit in progress is completed; the remaining items will be sent
    /// again.
    async fn apply(
        &mut self,
        job: &ApplyJob,
        items: ItemReceiver,
        report: &SinkReporter,
        stop: &CancellationToken,
    ) -> Result<StreamEnd, FlowError>;

    /// Keeps the connections alive while there is no source, and continues work that does not need one.
    async fn idle(&mut self, meter: &SinkMeter) -> Result<(), FlowError>;

    /// Releases the job, so that the next owner does not have to wait.
    async fn release(self) -> Result<(), FlowError>;

    /// Closes the connections and leaves the fence as it is.
    async fn close(self);
}

/// Gives a peer access to the fences and progress of the jobs on one target, without owning those jobs.
#[async_trait]
pub trait OwnershipStore: Send + Sync {
    type Error: Into<FlowError> + Send;

    /// Returns a job's fence; `None` if it was never acquired.
    async fn inspect(&self, job: &JobId) -> Result<Option<FenceRow>, Self::Error>;

    /// Returns a job's progress and its conflicting rows.
    async fn inspect_progress(&self, job: &JobId) -> Result<TargetInspection, Self::Error>;

    /// Returns the earlier incarnations of the job that this cluster left on the target, each with its instance id. They were
    /// purged from the cluster but not from the target, so an owner that is unaware of the purge may still be writing.
    async fn earlier_incarnations(&self, request: &AcquireRequest) -> Result<Vec<(JobId, JobInstanceId)>, Self::Error>;

    /// Fences out the owner by raising the epoch. Afterwards, only a peer that has seen the new epoch can acquire the fence.
    /// Returns `None` if the job never had an owner.
    async fn fence_out(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, Self::Error>;

    /// Transfers the progress of another cluster or job instance to the requester, and fences out the previous owner. Returns
    /// `None` if there is no such progress, or if the requester already owns it.
    async fn adopt(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, Self::Error>;

    /// Fences out the owner, and deletes the fence and progress. Returns false if there was nothing to delete. Refuses progress
    /// that belongs to another cluster or job instance, because a silent owner may still depend on it.
    async fn purge(&self, request: &AcquireRequest) -> Result<bool, Self::Error>;
}

/// The job settings and resources that a sink needs to apply one stream.
#[derive(Clone, Debug)]
pub struct ApplyJob {
    /// The job's spec at the start of the stream, with the tables that the target's progress refers to.
    pub spec: Arc<JobSpec>,
    /// Limits and the conflict policy, which change while the sink runs.
    pub limits: LiveLimits,
    /// Number of restarts that operators have requested. If the job paused at a schema change, the next restart approves that
    /// change.
    pub restarts: u64,
    /// A number that increases whenever the job is paused, resumed, restarted or updated, as of the start of the task.
    pub event_count: u64,
    /// Source transactions that an operator skipped.
    pub skips: Skips,
    pub resolve_request: Option<ResolveRequest>,
    /// Used to derive the replica IDs with which the sink reads the target's binary log in two-way replication.
    pub cluster_id: ClusterId,
    /// Disk space for rows that wait too long to be kept in memory.
    pub spill: SpillFolder,
    pub other_writers: OtherWriters,
}

impl ApplyJob {
    /// Returns whether the job ends when its copy is complete. Always false while a change to the job's table selection is
    /// pending.
    pub fn ends_with_copy(&self, progress: &Progress) -> bool {
        self.spec.source.start == StartPoint::SnapshotOnly && !self.has_pending_scope(progress)
    }

    /// Returns whether an update or a resynchronization has been requested that `progress` does not show yet.
    pub fn has_pending_scope(&self, progress: &Progress) -> bool {
        let recorded = progress.scope.as_deref();
        recorded.is_some_and(|scope| self.limits.has_other_scope(scope))
    }
}

/// Why a sink ended a stream, other than an error on the target.
#[derive(Debug)]
pub enum StreamEnd {
    Stopped,
    /// The stream ended. All complete transactions received before its end are committed.
    Drained,
    /// A schema change or a change to the job's table selection was committed. The next stream uses the new definitions.
    SchemaChanged,
    /// Rows with minimal images caused a conflict or must be compared, so they have to be sent again with full images.
    FullImagesNeeded(FlowError),
}

/// Collects a sink's feedback for the source task, and its measurements for the job's status.
#[derive(Debug)]
pub struct SinkReporter {
    meter: Arc<SinkMeter>,
    applied: watch::Sender<u64>,
    minimal: watch::Sender<Vec<SchemaId>>,
    resumption: watch::Sender<Option<Resumption>>,
    answers: watch::Sender<Vec<ResyncAnswer>>,
}

/// The feedback that a [`SinkReporter`] collects for the source.
#[derive(Debug)]
pub struct SinkFeedback {
    /// Total credit, in bytes, for everything applied so far. Watchers are also notified after each commit.
    pub consumed: watch::Receiver<u64>,
    /// Tables for which minimal row images are sufficient.
    pub minimal: watch::Receiver<Vec<SchemaId>>,
    pub resumption: watch::Receiver<Option<Resumption>>,
    /// See `answer_queue`.
    pub answers: watch::Sender<Vec<ResyncAnswer>>,
}

impl SinkReporter {
    pub fn new(meter: Arc<SinkMeter>) -> (Self, SinkFeedback) {
        let reporter = Self {
            meter,
            applied: watch::Sender::default(),
            minimal: watch::Sender::default(),
            resumption: watch::Sender::default(),
            answers: watch::Sender::default(),
        };
        let feedback = SinkFeedback {
            consumed: reporter.applied.subscribe(),
            minimal: reporter.minimal.subscribe(),
            resumption: reporter.resumption.subscribe(),
            answers: reporter.answers.clone(),
        };
        (reporter, feedback)
    }

    /// Lets the source continue after a committed schema change. Instead of calling this, a sink may end the stream with
    /// [`StreamEnd::SchemaChanged`].
    pub fn resume(&self, resumption: Resumption) {
        self.resumption.send_replace(Some(resumption));
    }

    pub fn answer(&self, answer: ResyncAnswer) {
        self.answers.send_modify(|answers| answers.push(answer));
    }

    pub fn meter(&self) -> &Arc<SinkMeter> {
        &self.meter
    }

    /// Returns credit to the source, which may then send that many more bytes.
    pub fn grant_credit(&self, credit: u64) {
        self.applied.send_modify(|total| *total += credit);
    }

    /// Tells the source which tables need only the key and the changed columns. The source sends full rows for all other tables.
    pub fn accept_minimal_images(&self, tables: Vec<SchemaId>) {
        self.minimal.send_replace(tables);
    }
}

/// An item, and the credit that is released when it has been applied.
#[derive(Debug)]
pub struct ReceivedItem {
    pub item: Item,
    /// The batch's size on the link if this is the last item of its batch, otherwise 0.
    pub credit: u64,
}
