//! A sink that runs on this peer, or ran here last: its actor, its claim, its status and its errors.
//!
//! `tasks` keeps one for each job. This module only tracks state: nomination decides whether and when a sink starts.

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::job_table::{Claim, Dot, ERRORS_MAX, FirstCommit, LastProgress, TaskBrief, TaskReport};
use peer_cluster::membership::member::name_of;
use peer_cluster::ownership::PROTECTION;
use peer_flow::error::FlowError;
use peer_flow::metrics::TASK_RESTARTS;
use peer_flow::sink::TableStats;
use peer_mysql::sink::TargetServers;
use peer_replication::ids::{Epoch, JobId, NodeId, SourceEpoch};
use peer_replication::job::{ErrorReport, JobSpec, SinkPhase, SinkStatus, Task};
use peer_replication::ownership::AcquireRequest;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::actors::job_table::table::JobTable;
use crate::actors::peer_context::PeerContext;
use crate::actors::sink::args::{SinkArgs, SinkEvent};
use crate::actors::targets;
use crate::actors::tasks::message::{StartSink, TasksMsg};
use crate::actors::tasks::source_choice::{source_chooser, source_monitor};
use crate::actors::tasks::task_actor::{LocalTaskId, TaskActor, TaskActorMsg};
use crate::gossip::keys::{Fact, TaskFact};

/// Capacity of a sink flow's event queue. A flow sends only a few events each time it runs.
const SINK_EVENTS_MAX: usize = 16;

pub(crate) struct LocalSink {
    start: StartSink,
    /// `None` once the task has ended. The other fields are kept, so that `peer status` can still show the errors.
    actor: Option<ActorRef<TaskActorMsg>>,
    status: watch::Receiver<SinkStatus>,
    table_stats: TableStats,
    /// Sends spec changes to the running flow.
    live: watch::Sender<Arc<JobSpec>>,
    /// The current claim. `None` before the fence is acquired and after it is released.
    claim: Option<Claim>,
    /// Up to `ERRORS_MAX` distinct errors, newest last.
    errors: Vec<ErrorReport>,
    /// The job's progress when its last sink ended on any peer, if known.
    last: Option<Box<LastProgress>>,
    /// Number of times that the sink was started on this peer.
    starts: u64,
    /// The status summary that was last published by gossip. `None` if none was published, or if it was withdrawn.
    published: Option<TaskBrief>,
}

/// Runs the sink flow, and forwards its events to `tasks`.
async fn run_flow(
    args: SinkArgs,
    servers: TargetServers,
    mut events: mpsc::Receiver<SinkEvent>,
    tasks: ActorRef<TasksMsg>,
    stop: CancellationToken,
) -> Result<(), FlowError> {
    let job = args.request.job.clone();
    let mut flow = std::pin::pin!(targets::run_sink(args, servers, stop));
    loop {
        tokio::select! {
            biased;
            // Ignore a closed event channel, because it only means that the flow is about to end.
            Some(event) = events.recv() => drop(tasks.cast(TasksMsg::SinkEvent { job: job.clone(), event })),
            result = &mut flow => return result,
        }
    }
}

impl LocalSink {
    /// Starts the task. `old` is the job's previous sink on this peer; its errors are carried over.
    ///
    /// # Errors
    /// The actor did not start.
    pub(crate) async fn start(
        mut start: StartSink,
        old: Option<Self>,
        me: &PeerContext,
        jobs: &JobTable,
        tasks: &ActorRef<TasksMsg>,
    ) -> Result<Self, ActorProcessingErr> {
        let published = old.as_ref().and_then(|old| old.published.clone());
        // Discard the errors and progress of a purged job with the same name.
        let old = old.filter(|old| old.start.job == start.job);
        start.began = start.began.or_else(|| old.as_ref()?.start.began.clone());
        let (status_in, status) = watch::channel(SinkStatus::default());
        // If the sink has run elsewhere in the meantime, the earlier counts have a gap.
        let earlier_stats = old
            .as_ref()
            .filter(|_| start.moved_from.is_none())
            .map(|old| old.table_stats.clone());
        let table_stats = me
            .table_stats()
            .begin(&start.job, earlier_stats, status.clone(), me.wall_ms());
        let (events_in, events) = mpsc::channel(SINK_EVENTS_MAX);
        let (live, live_out) = watch::channel(Arc::new(start.spec.clone()));
        let known = old
            .as_ref()
            .and_then(|old| old.last.clone())
            .into_iter()
            .chain(start.last.clone());
        let last = known.max_by_key(|last| last.at_ms);
        let lag_before = me.view().observed_lags.lag_ms(&start.job, last.as_deref(), me.wall_ms());
        let choose_source = source_chooser(live_out.clone(), me.roster(), jobs.clone());
        let flow = SinkArgs {
            request: AcquireRequest {
                epoch_seen: start.epoch_seen,
                protection: PROTECTION,
                ..me.acquire_request(start.job.clone(), start.instance.clone())
            },
            spec: start.spec.clone(),
            spill: me.spill().clone(),
            other_writers: crate::actors::targets::other_writers(jobs),
            lag_before: lag_before.map(Duration::from_millis),
            committed_before: start
                .began
                .as_ref()
                .map(|_| last.as_ref().map(|last| last.applied.clone()).unwrap_or_default()),
            last_commit: last.as_ref().map(|last| (last.target_uuid.clone(), last.seq)),
            restarts: start.restarts,
            event_count: start.event_count,
            skips: start.skips.clone(),
            resolve_request: start.resolve_request.clone(),
            rivals: start.rivals.clone(),
            prechecks_source: !me.is_embedded(),
            endpoint: me.endpoint().clone(),
            leave_source: source_monitor(choose_source.clone(), live_out.clone(), me.roster()),
            choose_source,
            events: events_in,
            status: status_in,
            window_bytes: me.window_bytes(),
            windows: me.windows().clone(),
            memory_bytes: me.window_bytes() * 2,
            verify_feed: me.verify_feeds().begin(&start.job),
            table_stats: table_stats.clone(),
            live: live_out,
        };
        let task = TaskActor {
            id: LocalTaskId::Sink(start.job.clone()),
            tasks: tasks.clone(),
        };
        let stop = CancellationToken::new();
        let flow = Box::pin(run_flow(flow, me.targets().clone(), events, tasks.clone(), stop.clone()));
        let (actor, _) = TaskActor::spawn_linked(None, task, (flow, stop), tasks.get_cell()).await?;
        if let Some(old) = &old {
            let newest = old.errors.last().map_or("none", |error| error.class.as_str());
            TASK_RESTARTS.with_label(newest).increment(1);
        }
        let (errors, starts) = old.map_or_else(Default::default, |old| (old.errors, old.starts));
        Ok(Self {
            start,
            actor: Some(actor),
            status,
            table_stats,
            live,
            claim: None,
            last,
            errors,
            starts: starts + 1,
            published,
        })
    }

    pub(crate) fn job(&self) -> &JobId {
        &self.start.job
    }

    pub(crate) fn is_running(&self) -> bool {
        self.actor.is_some()
    }

    pub(crate) fn is_run_by(&self, cell: &ActorCell) -> bool {
        self.actor.as_ref().is_some_and(|actor| actor.get_id() == cell.get_id())
    }

    /// Asks the task to stop gracefully. Returns whether it is running.
    pub(crate) fn stop(&self) -> bool {
        if let Some(actor) = &self.actor {
            // If the send fails, the actor has already stopped and `tasks` is about to be notified.
            let _ = actor.cast(TaskActorMsg::Stop);
        }
        self.is_running()
    }

    /// Records that the task ended at `now_ms` (wall clock). Returns the claim, updated with the job's last progress, so that the
    /// job table can show that progress while the job is not running. Returns `None` if this run never owned the target or has
    /// nothing new to report.
    pub(crate) fn ended(&mut self, now_ms: u64) -> Option<Claim> {
        self.updated_claim();
        self.actor = None;
        let claim = self.claim.as_mut()?;
        let last = Box::new(LastProgress::new(&self.status.borrow(), &claim.target_uuid, now_ms)?);
        claim.last = Some(last.clone());
        claim.rewrites += 1;
        self.last = Some(last);
        Some(claim.clone())
    }

    /// Returns an updated claim to publish if the job has just made its first commit, or if this sink now reports its own progress,
    /// which removes the previous sink's progress from the claim.
    pub(crate) fn updated_claim(&mut self) -> Option<Claim> {
        let claim = self.claim.as_mut().filter(|_| self.actor.is_some())?;
        let status = self.status.borrow();
        let has_begun = claim.began.is_none() && status.phase != SinkPhase::Starting;
        let is_measured = claim.last.is_some() && !status.read.is_empty();
        if has_begun {
            let source_uuid = status.source_uuid.clone();
            let target_uuid = claim.target_uuid.clone();
            claim.began = Some(Box::new(FirstCommit {
                source_uuid,
                target_uuid,
            }));
            self.start.began.clone_from(&claim.began);
        }
        if is_measured {
            (claim.last, self.last) = (None, None);
        }
        (has_begun || is_measured).then(|| {
            claim.rewrites += 1;
            claim.clone()
        })
    }

    /// Keeps an error for `peer status`.
    pub(crate) fn record_error(&mut self, report: ErrorReport) {
        report.add_to(&mut self.errors);
        let superfluous = self.errors.len().saturating_sub(ERRORS_MAX);
        self.errors.drain(..superfluous);
    }

    /// Records that the task acquired the fence, and returns the claim to publish.
    pub(crate) fn acquired(&mut self, me: &PeerContext, epoch: Epoch, target_uuid: String) -> Claim {
        if let Some(previous) = self.start.moved_from.take() {
            info!(job = %self.start.job, epoch = epoch.0, peer = %previous, "sink task moved here from another peer");
        }
        let claim = Claim {
            last: self.last.clone(),
            ..self.start.claim(me, epoch, target_uuid)
        };
        self.claim.insert(claim).clone()
    }

    /// Records the source peer that the task chose. Returns the claim to publish, or `None` if the task has no claim.
    pub(crate) fn source_chosen(&mut self, me: &PeerContext, src_epoch: SourceEpoch, node: NodeId) -> Option<Claim> {
        let claim = self.claim.as_mut()?;
        claim.src_epoch = src_epoch;
        claim.source_name = name_of(&me.roster().borrow(), &node);
        claim.source = Some(node);
        Some(claim.clone())
    }

    /// Passes a new spec to the running task, and returns the claim to publish. Returns `None` if the task is not running or
    /// already has that spec. Also returns `None` if the task has no claim yet; its first claim will then refer to the new spec.
    pub(crate) fn change(&mut self, spec: JobSpec, dot: Dot) -> Option<Claim> {
        if self.actor.is_none() || self.start.dot == dot {
            return None;
        }
        self.live.send_replace(Arc::new(spec.clone()));
        (self.start.spec, self.start.dot) = (spec, dot.clone());
        let claim = self.claim.as_mut()?;
        claim.spec = dot;
        claim.rewrites += 1;
        Some(claim.clone())
    }

    /// Removes and returns the current claim.
    pub(crate) fn take_claim(&mut self) -> Option<Claim> {
        self.claim.take()
    }

    /// Publishes the sink's status summary by gossip if it has changed. Withdraws the summary once the task has ended.
    pub(crate) fn publish_brief(&mut self, me: &PeerContext) {
        let brief = self
            .is_running()
            .then(|| TaskBrief::new(self.start.job.incarnation, &self.status.borrow(), self.errors.last()));
        if brief == self.published {
            return;
        }
        self.published.clone_from(&brief);
        let job = &self.start.job.name;
        if brief.is_some() {
            me.publish(&Fact::Task(TaskFact {
                job: job.clone(),
                kind: Task::Sink,
                brief,
            }));
        } else {
            me.withdraw_sink(job);
        }
    }

    pub(crate) fn report(&self) -> TaskReport {
        TaskReport {
            sink: self.is_running().then(|| self.status.borrow().clone()),
            errors: self.errors.clone(),
            restarts: self.starts.saturating_sub(1),
            ..TaskReport::default()
        }
    }
}
