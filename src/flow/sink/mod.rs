//! What a kind of sink does for the flow, and what it gets from it.
//!
//! `flow` ends where items arrive. How they are grouped, on which connections and in which form they are written, and what a schema change or
//! an index means there belongs to the kind of sink. `sink_flow` drives a `Sink` that `mysql::sink` or `kafka` implements, and in the tests a third one
//! that writes lines to a file. The kind is a type parameter: nothing is looked up while rows pass.

pub(crate) mod live_limits;
pub mod meter;
pub(crate) mod prerequisites;
pub mod receiver;
pub(crate) mod series;
pub(crate) mod source_choice;
pub(crate) mod source_reachability;
pub(crate) mod subscription;
pub mod task;
pub(crate) mod verify_feed;
pub mod window_budget;

use std::convert::Infallible;
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::core::apply::conflict::TargetInspection;
use crate::core::check::finding::Finding;
use crate::core::ids::{ClusterId, Epoch, JobId, JobInstanceId, NodeId, SourceEpoch};
use crate::core::job::conflict_order::ConflictOrder;
use crate::core::job::skip::Skips;
use crate::core::job::spec::{JobSpec, StartPoint};
use crate::core::ownership::fence::{AcquireRequest, EndedOwner, FenceRow};
use crate::core::stream::progress::Progress;
use crate::core::stream::progress_edit::Resumption;
use crate::core::table::schema::SchemaId;
use crate::flow::byte_channel::ByteReceiver;
use crate::flow::error::FlowError;
use crate::flow::sink::live_limits::LiveLimits;
use crate::flow::sink::meter::SinkMeter;
use crate::flow::sink::receiver::Arrived;
use crate::store::spill::SpillFolder;

/// What arrives from the source, in its order.
pub type ItemReceiver = ByteReceiver<Arrived>;

/// The owner of a job in its target. While it is the newest one nobody else can commit there, and its progress is committed in the same
/// transaction as the rows, so that a crash loses nothing and repeats nothing.
pub trait Sink: Sized + Send {
    type Spec: Send + Sync;

    /// The fences and the progress of jobs in a target, as others see them.
    type Ownership: OwnershipStore;

    fn ownership(spec: &Self::Spec) -> Self::Ownership;

    /// Looks for what the target lacks for this job. Changes nothing.
    fn examine(spec: &Self::Spec, job: &JobSpec) -> impl Future<Output = Result<Vec<Finding>, FlowError>> + Send;

    /// Completes when the target cannot be reached from this peer or its address has moved, whatever the sink is waiting for at that time.
    fn unreachable(spec: &Self::Spec, meter: &SinkMeter) -> impl Future<Output = FlowError> + Send;

    /// Finds out, as long as the flow runs, why the target keeps the job waiting, and reports that to `meter`.
    fn diagnose(spec: &Self::Spec, job: &JobId, meter: &SinkMeter) -> impl Future<Output = Infallible> + Send {
        let _ = (spec, job, meter);
        std::future::pending()
    }

    /// Takes the job over: the fence with a new epoch, then the progress that earlier owners left.
    fn acquire(spec: &Self::Spec, request: AcquireRequest) -> impl Future<Output = Result<Self, FlowError>> + Send;

    fn epoch(&self) -> Epoch;

    /// The target server, by the name that it has for itself.
    fn server_id(&self) -> &str;

    fn progress(&self) -> &Progress;

    /// Rows that did not fit so far.
    fn conflicts(&self) -> u64 {
        0
    }

    /// How many consecutive earlier owners ended right after they took the job, without a commit.
    fn deaths_before(&self) -> u32 {
        0
    }

    /// Records the peer that is about to run the source task, and returns the number of that task.
    fn record_source(&mut self, source: &NodeId) -> impl Future<Output = Result<SourceEpoch, FlowError>> + Send;

    /// Applies items until they end or `stop`. What is being committed then is finished; the rest comes again.
    fn apply(
        &mut self,
        job: &ApplyJob,
        items: ItemReceiver,
        report: &SinkReporter,
        stop: &CancellationToken,
    ) -> impl Future<Output = Result<StreamEnd, FlowError>> + Send;

    /// Keeps the connections alive while there is no source, and goes on with work that needs none.
    fn idle(&mut self, meter: &SinkMeter) -> impl Future<Output = Result<(), FlowError>> + Send;

    /// Gives the job up, so that the next owner need not wait.
    fn release(self) -> impl Future<Output = Result<(), FlowError>> + Send;

    /// Closes the connections and leaves the fence as it is.
    fn close(self) -> impl Future<Output = ()> + Send;
}

/// Fence and progress of jobs in one target, for those who do not own them.
pub trait OwnershipStore: Send + Sync {
    type Error: Into<FlowError> + Send;

    /// The fence of a job; `None` if it was never taken.
    fn inspect(&self, job: &JobId) -> impl Future<Output = Result<Option<FenceRow>, Self::Error>> + Send;

    /// How far a job is, and which rows did not fit.
    fn inspect_progress(&self, job: &JobId) -> impl Future<Output = Result<TargetInspection, Self::Error>> + Send;

    /// Earlier incarnations of the job that this cluster left in the target, each with its instance. Their purge did not reach it, so an
    /// owner that does not know of the purge may still write.
    fn earlier(&self, request: &AcquireRequest) -> impl Future<Output = Result<Vec<(JobId, JobInstanceId)>, Self::Error>> + Send;

    /// Ends the owner. From then on only a peer that has seen the new epoch can take the fence. `None` if the job never had an
    /// owner.
    fn fence_out(&self, request: &AcquireRequest) -> impl Future<Output = Result<Option<EndedOwner>, Self::Error>> + Send;

    /// Transfers the progress of another cluster or job instance to the requester, and ends its owner. `None` if there is no such
    /// progress, or if the requester has it already.
    fn adopt(&self, request: &AcquireRequest) -> impl Future<Output = Result<Option<EndedOwner>, Self::Error>> + Send;

    /// Ends the owner and forgets fence and progress. False if there was nothing.
    fn purge(&self, job: &JobId) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// What the job asks of its sink for one stream.
#[derive(Clone, Debug)]
pub struct ApplyJob {
    /// The job when the stream began, with the tables that the target's progress was made with.
    pub spec: Arc<JobSpec>,
    /// Limits and the conflict policy, which change while the sink runs.
    pub limits: LiveLimits,
    /// How often an operator asked for a restart. A further restart approves a schema change at which the job paused.
    pub restarts: u64,
    /// Source transactions that an operator skipped.
    pub skips: Skips,
    pub conflict_order: Option<ConflictOrder>,
    /// Part of the identity with which the sink reads the target's binary log.
    pub cluster_id: ClusterId,
    /// For rows that wait longer than memory should.
    pub spill: SpillFolder,
}

impl ApplyJob {
    /// Returns whether the job ends when its copy is complete. It does not while a change of its tables is pending.
    pub fn ends_with_copy(&self, progress: &Progress) -> bool {
        self.spec.source.start == StartPoint::SnapshotOnly
            && !progress
                .scope
                .as_deref()
                .is_some_and(|scope| self.limits.has_other_scope(scope))
    }
}

/// Why a sink ended a stream without an error of its target.
#[derive(Debug)]
pub enum StreamEnd {
    Stopped,
    /// The stream ended; whole transactions that came before are committed.
    Drained,
    /// A schema change, or a change of the job's tables, is committed: the next stream has the new definitions.
    SchemaChanged,
    /// Rows that came with minimal images do not fit, or are to be compared: they must come again with whole ones.
    WholeImagesNeeded(FlowError),
}

/// What a sink reports to the source and to status.
#[derive(Debug)]
pub struct SinkReporter {
    meter: Arc<SinkMeter>,
    applied: watch::Sender<u64>,
    minimal: watch::Sender<Vec<SchemaId>>,
    resumption: watch::Sender<Option<Resumption>>,
}

/// What a [`SinkReporter`] has for the source.
#[derive(Debug)]
pub struct SinkFeedback {
    /// Credit of everything applied so far, in bytes. It is also touched after each commit.
    pub consumed: watch::Receiver<u64>,
    /// Tables of which minimal images are enough.
    pub minimal: watch::Receiver<Vec<SchemaId>>,
    pub resumption: watch::Receiver<Option<Resumption>>,
}

impl SinkReporter {
    pub fn new(meter: Arc<SinkMeter>) -> (Self, SinkFeedback) {
        let reporter = Self {
            meter,
            applied: watch::Sender::default(),
            minimal: watch::Sender::default(),
            resumption: watch::Sender::default(),
        };
        let feedback = SinkFeedback {
            consumed: reporter.applied.subscribe(),
            minimal: reporter.minimal.subscribe(),
            resumption: reporter.resumption.subscribe(),
        };
        (reporter, feedback)
    }

    /// Lets the source continue after a committed schema change. A sink may end with [`StreamEnd::SchemaChanged`] instead.
    pub fn resume(&self, resumption: Resumption) {
        self.resumption.send_replace(Some(resumption));
    }

    pub fn meter(&self) -> &SinkMeter {
        &self.meter
    }

    /// Returns credit to the source, which may then send that many more bytes.
    pub fn give_credit(&self, credit: u64) {
        self.applied.send_modify(|total| *total += credit);
    }

    /// Tells the source for which tables the key and the changed columns are enough. It sends whole rows of all others.
    pub fn accept_minimal_images(&self, tables: Vec<SchemaId>) {
        self.minimal.send_replace(tables);
    }
}
