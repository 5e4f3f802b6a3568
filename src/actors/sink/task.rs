//! The main loop of the sink task: acquire the target, choose a source, apply what it sends, and repeat.
//!
//! `actors::tasks` starts and stops it, receives epochs and sources through `events`, and acts on the disposition of
//! the final error. The fence is kept when the source changes. It is released on a stop, and after an error that must not be
//! retried. `choose_source` decides which peers may run the source task.

use std::sync::Arc;
use std::time::Duration;

use peer_flow::byte_channel::ChannelClosed;
use peer_flow::error::FlowError;
use peer_flow::patterns::compile_patterns;
use peer_flow::sink::{OwnershipStore, Sink, SinkMeter, task_label};
use peer_replication::diagnostic::{Action, Diagnostic, Disposition, ErrorCode, Remedy};
use peer_replication::ids::{Epoch, Seq, SourceEpoch};
use peer_replication::job::backlog::RepeatedDamage;
use peer_replication::ownership::{LostFence, delay_after};
use peer_replication::planner::missed_drop_diagnostic;
use peer_replication::scope::RestartPermission;
use peer_replication::stream::TransactionSet;
use peer_replication::topology::lost_commits;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::actors::sink::args::{SinkArgs, SinkEvent, SourcePeer};
use crate::actors::sink::prerequisites;
use crate::actors::sink::source_choice::SourceChoice;
use crate::actors::sink::subscription::{self, SubscriptionEnd};

/// Maximum time that stopping the flow may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before the target is acquired again after an error on the target.
const ACQUIRE_DELAY: Duration = Duration::from_millis(500);

/// How many times in a row the target may be reacquired without a commit in between. After that, the target's error is returned
/// to the supervising task instead of being retried here.
const ACQUIRES_IDLE_MAX: u32 = 3;

/// Delay before the next attempt to choose a source peer, when no peer is eligible.
const CHOICE_DELAY: Duration = Duration::from_secs(1);

/// Runs until `stop`, or until an error that a different source cannot fix. On `stop`, it completes the commit in progress,
/// releases the fence and returns `Ok`. `target` holds the sink settings of `args.spec`, in the type specific to this kind of
/// sink.
pub async fn run<S: Sink>(args: SinkArgs, target: S::Spec, stop: CancellationToken) -> Result<(), FlowError> {
    let meter = Arc::new(SinkMeter::new(
        args.lag_before,
        args.verify_feed.clone(),
        args.table_stats.clone(),
    ));
    let ended = CancellationToken::new();
    let task = task_label(&args.request.job.name);
    let owning = async {
        let outcome = tokio::select! {
            outcome = check_and_run::<S>(&args, &target, &meter, &stop) => outcome,
            () = time_out(&stop) => Err(FlowError::StopTimedOut { limit: STOP_TIMEOUT }),
            // The target can no longer respond. The outcome of commits in flight is unknown; the next owner reads it from the
            // target.
            error = S::unreachable(&target, &meter) => Err(error),
            never = S::diagnose(&target, &args.request.job, &meter) => match never {},
        };
        ended.cancel();
        outcome
    };
    let (outcome, ()) = tokio::join!(owning, meter.publish(&task, &args.status, ended.clone()));
    if outcome.is_err() {
        args.table_stats.forget_verdicts();
    }
    outcome
}

async fn time_out(stop: &CancellationToken) {
    stop.cancelled().await;
    tokio::time::sleep(STOP_TIMEOUT).await;
}

/// Checks that the databases meet the job's requirements, then acquires the target and runs the job.
async fn check_and_run<S: Sink>(
    args: &SinkArgs,
    target: &S::Spec,
    meter: &Arc<SinkMeter>,
    stop: &CancellationToken,
) -> Result<(), FlowError> {
    compile_patterns(&args.spec.selection).await?;
    tokio::select! {
        () = stop.cancelled() => return Ok(()),
        checked = prerequisites::check_new_job::<S>(args, target) => checked.map_err(|error| error.classify(was_owned(args)))?,
    }
    match run_as_owner::<S>(args, target, meter, stop).await {
        Err(error) => Err(prerequisites::with_missing_privileges::<S>(error, target, &args.spec).await),
        ended => ended,
    }
}

/// Returns whether any peer owned the job before this task started.
fn was_owned(args: &SinkArgs) -> bool {
    args.request.epoch_seen > Epoch(0)
}

/// Acquires the target, and applies changes from sources for as long as this task owns it. Acquires the target again after each
/// connection loss.
async fn run_as_owner<S: Sink>(
    args: &SinkArgs,
    target: &S::Spec,
    meter: &Arc<SinkMeter>,
    stop: &CancellationToken,
) -> Result<(), FlowError> {
    let mut idle = 0;
    let mut last: Option<(Epoch, Seq)> = None;
    let mut last_commit = args.last_commit.clone();
    let mut skipping_request = None;
    loop {
        if let Some((epoch, _)) = last {
            expect_fence::<S>(args, target, epoch).await?;
        }
        let is_first = last.is_none();
        let has_run = !is_first || was_owned(args);
        let acquired = S::acquire(target, args.request.clone()).await;
        let mut sink = acquired.map_err(|error| error.classify(has_run))?;
        let epoch = sink.epoch();
        let seq = sink.progress().seq;
        if sink.progress().is_fresh()
            && let Some(applied) = (meter.committed_position()).or(args.committed_before.clone().filter(|_| !args.may_recover()))
        {
            drop(sink.release().await);
            return Err(lost_progress(&applied).into());
        }
        let keeps_dropped_tables = (args.spec.sink.as_mysql()).is_some_and(|mysql| mysql.on_ddl.keeps_dropped_tables());
        if sink.progress().is_fresh() && args.may_recover() && keeps_dropped_tables {
            drop(sink.release().await);
            return Err(missed_drop_diagnostic(false).into());
        }
        let stored = sink.progress().scope.as_deref();
        let restarts = stored.is_some_and(|scope| scope.restart_permission(&args.spec.scope()) == RestartPermission::Now);
        if let Err(error) = check_replay(&sink, last_commit.as_ref().filter(|_| !restarts)) {
            drop(sink.release().await);
            return Err(error);
        }
        let known_position = meter.committed_position().or_else(|| args.committed_before.clone());
        if let Some(warning) = left_on_former_primary(&sink, last_commit.as_ref(), &known_position.unwrap_or_default()) {
            warn!(job = %args.request.job, warning = %warning.one_line(), "the target has failed over to a server that is behind");
            meter.set_lost_commits(warning);
        }
        idle = if last.is_some_and(|(_, before)| before == seq) {
            idle + 1
        } else {
            0
        };
        last = Some((epoch, seq));
        meter.conflicts(sink.conflicts());
        meter.set_inherited(sink.inherited_at());
        meter.acquired(epoch, sink.progress());
        info!(job = %args.request.job, epoch = epoch.0, seq = seq.0, "target acquired");
        send(
            args,
            SinkEvent::Acquired {
                epoch,
                target_uuid: sink.server_id().to_owned(),
            },
        )
        .await?;
        if is_first && let Some(time) = delay_after(sink.previous_crashes()) {
            back_off(args, sink.previous_crashes(), time, meter, stop).await;
            if stop.is_cancelled() {
                return sink.release().await;
            }
            // Acquire the fence again after the backoff, so that the target records when this owner really started working.
            sink.close().await;
            continue;
        }
        let error = match follow_sources(args, &mut sink, meter, skipping_request, stop).await {
            Ok(()) => return sink.release().await,
            Err(error) => error.classify(!sink.progress().is_fresh()),
        };
        meter.conflicts(sink.conflicts());
        last_commit = Some((sink.server_id().to_owned(), sink.progress().seq));
        let request = args.request_that_skips(&error, sink.progress());
        let is_recovering = sink.progress().is_fresh() && args.committed_before.is_some();
        match error.disposition() {
            Disposition::Fatal if request > skipping_request => {
                warn!(job = %args.request.job, %error, "the backlog cannot be applied, so the resynchronization skips the rest of it");
                skipping_request = request;
                sink.close().await;
                continue;
            }
            Disposition::Superseded => sink.close().await,
            disposition
                if disposition.is_transient()
                    && matches!(error, FlowError::Database(_) | FlowError::Interrupted(_))
                    && idle < ACQUIRES_IDLE_MAX =>
            {
                warn!(job = %args.request.job, epoch = epoch.0, %error, "target failed, acquiring it again");
                meter.set_stalled(None, error.diagnostic());
                sink.close().await;
                tokio::select! {
                    () = stop.cancelled() => return Ok(()),
                    () = tokio::time::sleep(ACQUIRE_DELAY) => continue,
                }
            }
            // The original error matters more than a subsequent failure to release the fence.
            _ => drop(sink.release().await),
        }
        if matches!(error.code(), ErrorCode::TargetTableMissing | ErrorCode::StatementRefused)
            && let Some(applied) = meter.committed_position()
            && matches!(S::ownership(target).inspect(&args.request.job).await, Ok(None))
        {
            // The statement failed because the meta schema is gone.
            return Err(lost_progress(&applied).into());
        }
        return Err(if is_recovering { during_recovery(error) } else { error });
    }
}

/// Adapts an error that has ended the recovery from a lost position. The permission to recover has expired, so a restart would not help.
fn during_recovery(error: FlowError) -> FlowError {
    let fault = error.diagnostic();
    if error.disposition() != Disposition::Fatal || fault.fix.remedy().is_some() {
        return error;
    }
    Diagnostic {
        fix: fault.fix.then(Remedy::ResyncKeepingPosition),
        ..fault
    }
    .into()
}

fn lost_progress(applied: &str) -> Diagnostic {
    let last_known = match applied {
        "" => String::new(),
        applied => format!(" (its last known position is {applied})"),
    };
    Diagnostic::new(
        ErrorCode::ProgressLost,
        "target",
        format!("no saved position, although the job has committed transactions before{last_known}"),
        "the position that the job saved earlier (if the position was not deleted, the target is a different server)",
        Action::from(Remedy::Resync)
            .note("First check that this is the intended server, and that shared tables have merge = true."),
    )
}

/// Fails if the target is now another server with an older position, and the job has a table without a key. That server may have
/// received rows without the position, and only a key would reveal that they are applied twice.
fn check_replay<S: Sink>(sink: &S, last_commit: Option<&(String, Seq)>) -> Result<(), FlowError> {
    let progress = sink.progress();
    let newer = last_commit.filter(|(server, seq)| server != sink.server_id() && *seq > progress.seq);
    let Some((server, _)) = newer else { return Ok(()) };
    let Some(keyless) = progress.tables.iter().find(|table| table.key.is_none()) else {
        return Ok(());
    };
    let fault = Diagnostic::new(
        ErrorCode::ProgressLost,
        "target",
        format!(
            "a position that is older than the one that the job saved on server {server}; rows of {}, which has no key, could be \
             applied twice",
            keyless.name
        ),
        "a server that has replicated all of the job's commits, including those in the meta schema",
        Action::from(Remedy::Resync).note("First make sure that this is the intended server."),
    );
    Err(fault.into())
}

/// Reports the commits that the job has made on another server, and that the target lacks. `applied` is the job's position there.
fn left_on_former_primary<S: Sink>(sink: &S, last_commit: Option<&(String, Seq)>, applied: &str) -> Option<Diagnostic> {
    let (server, seq) = last_commit.filter(|(server, _)| server != sink.server_id())?;
    let applied = TransactionSet::parse(applied).unwrap_or_default();
    let progress = sink.progress();
    lost_commits(server, (*seq, &applied), (progress.seq, progress.executed.gtids()))
}

/// Backs off before starting, because the job appears to have crashed its previous owners. A restart by an operator ends the
/// wait.
async fn back_off(args: &SinkArgs, deaths: u32, time: Duration, meter: &SinkMeter, stop: &CancellationToken) {
    warn!(job = %args.request.job, deaths, hold = ?time, "job start delayed: several peers in a row exited right after starting it");
    let until = Instant::now() + time;
    while Instant::now() < until && !stop.is_cancelled() {
        meter.set_stalled(None, crash_backoff("sink task", deaths, until - Instant::now()));
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep(CHOICE_DELAY) => {}
        }
    }
}

fn crash_backoff(task: &str, deaths: u32, left: Duration) -> Diagnostic {
    let sentence = format!(
        "start delayed for another {} s: the last {deaths} peers that started the {task} of this job exited right afterwards",
        left.as_secs() + 1
    );
    let fix = Action::manual("find the cause in the logs of those peers").then(Action::job_command("restart", &[]));
    Diagnostic::stating(ErrorCode::TaskDied, task, sentence, fix)
}

/// Fails if the fence no longer has this task's epoch, which means that the connections were lost because a new owner killed
/// them. The task must not reacquire the job then, or the two owners would keep taking the job from each other.
async fn expect_fence<S: Sink>(args: &SinkArgs, target: &S::Spec, held: Epoch) -> Result<(), FlowError> {
    let fence = S::ownership(target).inspect(&args.request.job).await.map_err(Into::into)?;
    match fence.map(|fence| fence.epoch) {
        Some(found) if found == held => Ok(()),
        found => Err(LostFence { held, found }.into()),
    }
}

/// Chooses sources and applies what they send until `stop`. Returns only errors of the target and permanent errors.
async fn follow_sources<S: Sink>(
    args: &SinkArgs,
    sink: &mut S,
    meter: &Arc<SinkMeter>,
    skipping_request: Option<u64>,
    stop: &CancellationToken,
) -> Result<(), FlowError> {
    let mut choice = SourceChoice::default();
    let mut damage = RepeatedDamage::default();
    while !stop.is_cancelled() {
        let peer = match choice.choose(&args.choose_source) {
            Ok(peer) => peer,
            Err(reason) => {
                let fix = "start a peer that meets the job's constraints and can reach the source";
                meter.set_stalled(None, Diagnostic::stating(ErrorCode::NoPeerForDatabase, "source", reason, fix));
                idle_for(sink, meter, CHOICE_DELAY, stop).await?;
                continue;
            }
        };
        if let Some((deaths, left)) = choice.crash_delay() {
            meter.set_stalled(None, crash_backoff("source task", deaths, left));
            idle_for(sink, meter, CHOICE_DELAY, stop).await?;
            continue;
        }
        let pause = choice.retry_delay(&peer.id);
        if !pause.is_zero() {
            idle_for(sink, meter, pause, stop).await?;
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
        let ended = follow(args, sink, meter, &peer, src_epoch, skipping_request, stop).await;
        meter.forget_received();
        let error = match ended? {
            SubscriptionEnd::Stopped if stop.is_cancelled() => return Ok(()),
            SubscriptionEnd::Stopped => {
                info!(job = %args.request.job, peer = %peer.name, "the source task is moving off this peer, choosing another peer");
                continue;
            }
            SubscriptionEnd::SchemaChanged => {
                // The position may have been replaced.
                meter.acquired(sink.epoch(), sink.progress());
                info!(job = %args.request.job, peer = %peer.name, "schema changed, resubscribing");
                continue;
            }
            SubscriptionEnd::FullImagesNeeded(error) => {
                info!(job = %args.request.job, peer = %peer.name, %error, "resubscribing to get full row images");
                continue;
            }
            SubscriptionEnd::SourceFailed(error) => error.classify(!sink.progress().is_fresh()),
        };
        if error.disposition() == Disposition::Fatal {
            return Err(error);
        }
        damage.observe(error.diagnostic(), sink.progress().executed.gtids())?;
        warn!(job = %args.request.job, peer = %peer.name, %error, "source task failed, choosing a peer again");
        meter.set_stalled(Some(peer.id.clone()), error.diagnostic());
        choice.failed(&peer, &error, sink.progress().seq != before);
        send(args, SinkEvent::SourceFailed { node: peer.id, error }).await?;
    }
    Ok(())
}

/// Applies the stream of one source peer. If the source task should move to another peer, ends the stream between two
/// transactions.
async fn follow<S: Sink>(
    args: &SinkArgs,
    sink: &mut S,
    meter: &Arc<SinkMeter>,
    peer: &SourcePeer,
    src_epoch: SourceEpoch,
    skipping_request: Option<u64>,
    stop: &CancellationToken,
) -> Result<SubscriptionEnd, FlowError> {
    let until = stop.child_token();
    let following = subscription::run(args, sink, meter, peer, src_epoch, skipping_request, &until);
    tokio::pin!(following);
    tokio::select! {
        ended = &mut following => return ended,
        () = (args.leave_source)(peer.id.clone()) => until.cancel(),
    }
    following.await
}

/// Waits for `pause`, while letting the sink do its idle work, such as keeping its connections alive.
async fn idle_for<S: Sink>(sink: &mut S, meter: &SinkMeter, pause: Duration, stop: &CancellationToken) -> Result<(), FlowError> {
    tokio::select! {
        () = stop.cancelled() => return Ok(()),
        () = tokio::time::sleep(pause) => {}
    }
    sink.idle(meter).await
}

/// Reports an event to the actor. If the actor has ended, the flow ends too.
async fn send(args: &SinkArgs, event: SinkEvent) -> Result<(), FlowError> {
    args.events.send(event).await.map_err(|_| ChannelClosed.into())
}
