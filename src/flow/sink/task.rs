//! The sink task from top to bottom: take the target over, choose a source, apply what it sends, again and again.
//!
//! Started and stopped by `actors::tasks::sink_task`, which receives epochs and sources through `events` and acts on the
//! disposition of the error this ends with. The fence is held over changes of the source; it is given up on a stop and
//! when nobody shall try again. Which peers may run the source is not decided here but by `choose_source`.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::core::check::circular::Rivals;
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{ClusterId, Epoch, Generation, JobId, JobInstanceId, NodeId, Seq, SourceEpoch};
use crate::core::job::conflict_order::ConflictOrder;
use crate::core::job::skip::Skips;
use crate::core::job::spec::JobSpec;
use crate::core::job::status::SinkStatus;
use crate::core::ownership::crash_backoff::hold_after;
use crate::core::ownership::fence::{AcquireRequest, LostFence};
use crate::core::ownership::nomination::PROTECTION;
use crate::core::redactable::redactable;
use crate::flow::byte_channel::ChannelClosed;
use crate::flow::error::FlowError;
use crate::flow::patterns::compile_patterns;
use crate::flow::sink::meter::SinkMeter;
use crate::flow::sink::series::task_label;
use crate::flow::sink::source_choice::SourceChoice;
use crate::flow::sink::source_reachability::SourceReachability;
use crate::flow::sink::subscription::{self, SubscriptionEnd};
use crate::flow::sink::verify_feed::VerifyFeed;
use crate::flow::sink::window_budget::WindowBudget;
use crate::flow::sink::{OwnershipStore, Sink, prerequisites};
use crate::store::spill::SpillFolder;
use crate::transport::endpoint::Endpoint;

/// How long a stop may take.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Pause before the target is taken over again after it failed.
const ACQUIRE_PAUSE: Duration = Duration::from_millis(500);

/// Takeovers in a row without a single commit between them, after which the task above decides.
const ACQUIRES_IDLE_MAX: u32 = 3;

/// Pause before a source is asked for again when none is eligible.
const CHOICE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePeer {
    pub id: NodeId,
    pub name: String,
    /// Which of its starts this is.
    pub generation: Generation,
    pub addr: SocketAddr,
}

/// Chooses the peer for the source task, other than those to avoid. The error says why nobody is eligible.
pub type ChooseSource = Arc<dyn Fn(&[NodeId]) -> Result<SourcePeer, String> + Send + Sync>;

/// Completes when the source task had better leave this peer, which still serves, for another one that is eligible.
pub type LeaveSource = Arc<dyn Fn(NodeId) -> BoxFuture<'static, ()> + Send + Sync>;

/// Asks the other peers, and returns the name of one that may run the sink and reaches both the target and a source. Takes
/// seconds at most.
pub type BetterPlaced = Arc<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// What the actor that runs the flow must know at once.
#[derive(Debug)]
pub enum SinkEvent {
    Acquired {
        epoch: Epoch,
        target_uuid: String,
    },
    /// A source is about to be asked.
    SourceChosen {
        src_epoch: SourceEpoch,
        node: NodeId,
    },
    /// A source failed; another try follows. For the list of errors.
    SourceFailed {
        node: NodeId,
        error: FlowError,
    },
}

#[derive(Clone)]
pub struct SinkArgs {
    pub job: JobId,
    /// The job's spec when the flow started.
    pub spec: JobSpec,
    pub owner: NodeId,
    pub owner_name: String,
    pub generation: Generation,
    pub cluster_id: ClusterId,
    pub instance: JobInstanceId,
    /// The largest epoch seen in any claim.
    pub epoch_seen: Epoch,
    /// How far behind the target is as the flow starts, as earlier sinks of the job published it; `None` if none did.
    pub lag_before: Option<Duration>,
    /// `None` if the job has never committed. Otherwise the GTIDs that it is known to have applied, which may be empty.
    pub committed_before: Option<String>,
    /// How often an operator asked for a restart. A further restart approves a schema change at which the job paused.
    pub restarts: u64,
    /// Source transactions that an operator skipped.
    pub skips: Skips,
    pub conflict_order: Option<ConflictOrder>,
    /// Other jobs of the cluster that may conflict with this one and keep it from running.
    pub rivals: Rivals,
    pub endpoint: Endpoint,
    pub choose_source: ChooseSource,
    /// When to move the source away from a peer that works.
    pub leave_source: LeaveSource,
    /// Who else could serve when no source is reached from here.
    pub better_placed: BetterPlaced,
    pub events: mpsc::Sender<SinkEvent>,
    pub status: watch::Sender<SinkStatus>,
    /// Bytes of batches under way to begin with; cut to a quarter of `memory_bytes`.
    pub window_bytes: u64,
    /// What that may grow by, with other jobs.
    pub windows: WindowBudget,
    /// Bytes this flow may hold: a quarter each on the link and in the group, half in the channel between.
    pub memory_bytes: u64,
    /// For rows that wait longer than memory should.
    pub spill: SpillFolder,
    /// Tells the comparison that runs beside the sink which rows change.
    pub verify_feed: VerifyFeed,
    /// The job's current spec. It differs from `spec` only in settings that apply without a restart (`core::job::update_plan`).
    pub live: watch::Receiver<Arc<JobSpec>>,
}

impl fmt::Debug for SinkArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SinkArgs")
            .field("job", &self.job)
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}

/// Runs until `stop` (Ok: what is being committed is finished, the fence released) or an error that no new source heals.
/// `target` is the sink of `args.spec`, in the type of its kind.
pub async fn run<S: Sink>(args: SinkArgs, target: S::Spec, stop: CancellationToken) -> Result<(), FlowError> {
    let meter = Arc::new(SinkMeter::new(args.lag_before, args.verify_feed.clone()));
    let ended = CancellationToken::new();
    let task = task_label(&args.job.name);
    let owning = async {
        let outcome = tokio::select! {
            outcome = prepared::<S>(&args, &target, &meter, &stop) => outcome,
            () = time_out(&stop) => Err(FlowError::StopTimedOut { limit: STOP_LIMIT }),
            // No answer can arrive any more. The outcome of commits in flight is unknown; the next owner reads it from the
            // target.
            error = S::unreachable(&target, &meter) => Err(error),
            never = S::diagnose(&target, &args.job, &meter) => match never {},
        };
        ended.cancel();
        outcome
    };
    let (outcome, ()) = tokio::join!(owning, meter.publish(&task, &args.status, ended.clone()));
    outcome
}

async fn time_out(stop: &CancellationToken) {
    stop.cancelled().await;
    tokio::time::sleep(STOP_LIMIT).await;
}

/// Checks that the databases have what the job needs, then owns the target.
async fn prepared<S: Sink>(
    args: &SinkArgs,
    target: &S::Spec,
    meter: &Arc<SinkMeter>,
    stop: &CancellationToken,
) -> Result<(), FlowError> {
    compile_patterns(&args.spec.selection).await?;
    tokio::select! {
        () = stop.cancelled() => return Ok(()),
        checked = prerequisites::of_new_job::<S>(args, target) => checked.map_err(|error| error.judged(was_owned(args)))?,
    }
    match own::<S>(args, target, meter, stop).await {
        Err(error) => Err(prerequisites::with_missing_rights::<S>(error, target, &args.spec).await),
        ended => ended,
    }
}

/// Returns whether some peer had the target before this task began.
fn was_owned(args: &SinkArgs) -> bool {
    args.epoch_seen > Epoch(0)
}

/// Takes the target over, as often as its connections are lost, and follows sources while it is ours.
async fn own<S: Sink>(
    args: &SinkArgs,
    target: &S::Spec,
    meter: &Arc<SinkMeter>,
    stop: &CancellationToken,
) -> Result<(), FlowError> {
    let mut idle = 0;
    let mut last: Option<(Epoch, Seq)> = None;
    loop {
        if let Some((epoch, _)) = last {
            expect_fence::<S>(args, target, epoch).await?;
        }
        let is_first = last.is_none();
        let has_run = !is_first || was_owned(args);
        let acquired = S::acquire(target, request(args)).await;
        let mut sink = acquired.map_err(|error| error.judged(has_run))?;
        let (epoch, seq) = (sink.epoch(), sink.progress().seq);
        if sink.progress().is_fresh()
            && let Some(applied) = meter.committed_so_far().or(args.committed_before.clone())
        {
            drop(sink.release().await);
            return Err(lost_progress(&applied).into());
        }
        idle = if last.is_some_and(|(_, before)| before == seq) {
            idle + 1
        } else {
            0
        };
        last = Some((epoch, seq));
        meter.conflicts(sink.conflicts());
        meter.acquired(epoch, sink.progress());
        info!(job = %args.job, epoch = epoch.0, seq = seq.0, "target acquired");
        send(
            args,
            SinkEvent::Acquired {
                epoch,
                target_uuid: sink.server_id().to_owned(),
            },
        )
        .await?;
        if is_first && let Some(time) = hold_after(sink.deaths_before()) {
            hold(args, sink.deaths_before(), time, meter, stop).await;
            if stop.is_cancelled() {
                return sink.release().await;
            }
            // The fence is acquired again, so that the target records when the work really began.
            sink.close().await;
            continue;
        }
        let error = match follow_sources(args, &mut sink, meter, stop).await {
            Ok(()) => return sink.release().await,
            Err(error) => error.judged(!sink.progress().is_fresh()),
        };
        meter.conflicts(sink.conflicts());
        match error.disposition() {
            Disposition::Superseded => sink.close().await,
            Disposition::Retry if matches!(error, FlowError::Database(_)) && idle < ACQUIRES_IDLE_MAX => {
                warn!(job = %args.job, epoch = epoch.0, %error, "target failed, taking it over again");
                meter.stuck(
                    None,
                    redactable!("the target failed: {}", error.message()),
                    Some(error.code()),
                );
                sink.close().await;
                tokio::select! {
                    () = stop.cancelled() => return Ok(()),
                    () = tokio::time::sleep(ACQUIRE_PAUSE) => continue,
                }
            }
            // The error matters more than a release that fails behind it.
            _ => drop(sink.release().await),
        }
        return Err(error);
    }
}

fn lost_progress(applied: &str) -> Fault {
    let resume = match applied {
        "" => String::new(),
        applied => format!(
            ". If its copy was complete and the target still has the rows, you can submit it with start = {{ gtid = \"{applied}\" }} instead, and then run `peer verify JOB`"
        ),
    };
    Fault::new(
        ErrorCode::ProgressLost,
        "target",
        "no progress, although the job has committed before",
        "the job's position: it was deleted, or this is another server",
        format!(
            "point the job at the right target and run `peer restart JOB`. To copy again, run `peer purge JOB`, and submit the job with \
             existing_table = \"truncate\" and start = \"snapshot\"{resume}"
        ),
    )
}

/// Waits before the start, because the job seems to have crashed its previous owners. An operator's restart ends the wait.
async fn hold(args: &SinkArgs, deaths: u32, time: Duration, meter: &SinkMeter, stop: &CancellationToken) {
    warn!(job = %args.job, deaths, hold = ?time, "job held: peers ended right after they took it, one after the other");
    let until = Instant::now() + time;
    while Instant::now() < until && !stop.is_cancelled() {
        meter.stuck(None, held("sink task", deaths, until - Instant::now(), args).into(), None);
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep(CHOICE_PAUSE) => {}
        }
    }
}

/// Returns the text that explains this wait to operators.
fn held(task: &str, deaths: u32, left: Duration, args: &SinkArgs) -> String {
    format!(
        "held for {} s more: the last {deaths} peers that took the {task} of this job ended right after that, and the next one may too. Look at their \
         logs; `peer restart {}` starts it at once",
        left.as_secs() + 1,
        args.job.name
    )
}

fn request(args: &SinkArgs) -> AcquireRequest {
    AcquireRequest {
        job: args.job.clone(),
        cluster_id: args.cluster_id.clone(),
        instance: args.instance.clone(),
        owner: args.owner.clone(),
        owner_name: args.owner_name.clone(),
        generation: args.generation,
        epoch_seen: args.epoch_seen,
        protection: PROTECTION,
    }
}

/// Checks whether the connections were killed by a new owner. That must not be retried like a fault, or two owners would take the
/// job from each other for ever.
async fn expect_fence<S: Sink>(args: &SinkArgs, target: &S::Spec, held: Epoch) -> Result<(), FlowError> {
    let fence = S::ownership(target).inspect(&args.job).await.map_err(Into::into)?;
    match fence.map(|fence| fence.epoch) {
        Some(found) if found == held => Ok(()),
        found => Err(LostFence { held, found }.into()),
    }
}

/// Chooses sources and applies what they send until `stop`. An error is one of the target, or final.
async fn follow_sources<S: Sink>(
    args: &SinkArgs,
    sink: &mut S,
    meter: &Arc<SinkMeter>,
    stop: &CancellationToken,
) -> Result<(), FlowError> {
    let (mut choice, mut reachability) = (SourceChoice::default(), SourceReachability::default());
    while !stop.is_cancelled() {
        let peer = match choice.choose(&args.choose_source) {
            Ok(peer) => peer,
            Err(reason) => {
                meter.stuck(None, reason.into(), None);
                reachability.nobody();
                reachability.relocate(&args.better_placed).await?;
                rest(sink, meter, CHOICE_PAUSE, stop).await?;
                continue;
            }
        };
        if let Some((deaths, left)) = choice.held() {
            meter.stuck(None, held("source task", deaths, left, args).into(), None);
            rest(sink, meter, CHOICE_PAUSE, stop).await?;
            continue;
        }
        let pause = choice.pause(&peer.id);
        if !pause.is_zero() {
            rest(sink, meter, pause, stop).await?;
            continue;
        }
        let src_epoch = sink.record_source(&peer.id).await?;
        meter.source(peer.id.clone());
        send(
            args,
            SinkEvent::SourceChosen {
                src_epoch,
                node: peer.id.clone(),
            },
        )
        .await?;
        let before = sink.progress().seq;
        let ended = follow(args, sink, meter, &peer, src_epoch, stop).await;
        meter.forget_received();
        let error = match ended? {
            SubscriptionEnd::Stopped if stop.is_cancelled() => return Ok(()),
            SubscriptionEnd::Stopped => {
                info!(job = %args.job, peer = %peer.name, "the source leaves this peer, choosing again");
                reachability.reached();
                continue;
            }
            SubscriptionEnd::SchemaChanged => {
                info!(job = %args.job, peer = %peer.name, "schema changed, subscribing anew");
                reachability.reached();
                continue;
            }
            SubscriptionEnd::WholeImagesNeeded(error) => {
                info!(job = %args.job, peer = %peer.name, %error, "subscribing anew for whole rows");
                reachability.reached();
                continue;
            }
            SubscriptionEnd::SourceFailed(error) => error.judged(!sink.progress().is_fresh()),
        };
        if error.disposition() == Disposition::Fatal {
            return Err(error);
        }
        warn!(job = %args.job, peer = %peer.name, %error, "source failed, choosing again");
        let reason = error
            .message()
            .map(|error| format!("the source on {} failed: {error}", peer.name));
        meter.stuck(Some(peer.id.clone()), reason, Some(error.code()));
        choice.failed(&peer, &error, sink.progress().seq != before);
        reachability.failed(&error);
        send(args, SinkEvent::SourceFailed { node: peer.id, error }).await?;
        reachability.relocate(&args.better_placed).await?;
    }
    Ok(())
}

/// Follows one source, and ends it between two transactions when the source task should run on another peer.
async fn follow<S: Sink>(
    args: &SinkArgs,
    sink: &mut S,
    meter: &Arc<SinkMeter>,
    peer: &SourcePeer,
    src_epoch: SourceEpoch,
    stop: &CancellationToken,
) -> Result<SubscriptionEnd, FlowError> {
    let until = stop.child_token();
    let following = subscription::run(args, sink, meter, peer, src_epoch, &until);
    tokio::pin!(following);
    tokio::select! {
        ended = &mut following => return ended,
        () = (args.leave_source)(peer.id.clone()) => until.cancel(),
    }
    following.await
}

/// Waits, and lets the sink look after itself.
async fn rest<S: Sink>(sink: &mut S, meter: &SinkMeter, pause: Duration, stop: &CancellationToken) -> Result<(), FlowError> {
    tokio::select! {
        () = stop.cancelled() => return Ok(()),
        () = tokio::time::sleep(pause) => {}
    }
    sink.idle(meter).await
}

/// Reports to the actor; when that is gone, the flow ends too.
async fn send(args: &SinkArgs, event: SinkEvent) -> Result<(), FlowError> {
    args.events.send(event).await.map_err(|_| ChannelClosed.into())
}
