//! Runs this peer's tasks: starts and stops sink tasks on behalf of placement, and runs source tasks for subscribing sinks.
//!
//! Messages come from `placement` (start, stop), `incoming` (subscriptions) and the child actors (events, results). The actor
//! reports ended tasks to placement, writes claims to the job table, and publishes the running tasks by gossip. Each job has at
//! most one sink task and one source task here. The actor never restarts a task: nomination decides whether and when to do that.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_cluster::job_table::{Claim, Dot, TaskReport};
use peer_cluster::membership::member::TaskCounts;
use peer_flow::error::FlowError;
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{JobId, JobName};
use peer_replication::job::{JobSpec, SourceStatus};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::actors::job_table::background_write::BackgroundWrite;
use crate::actors::job_table::table::JobTable;
use crate::actors::peer_context::PeerContext;
use crate::actors::placement_message::PlacementMsg;
use crate::actors::sink::args::SinkEvent;
use crate::actors::source::task::{self, SourceArgs};
use crate::actors::tasks::idle_lag::IdleLagGauges;
use crate::actors::tasks::local_sink::LocalSink;
use crate::actors::tasks::message::{StartSink, SubscriptionId, TasksMsg};
use crate::actors::tasks::target_cleanup::clean_target;
use crate::actors::tasks::task_actor::{LocalTaskId, TaskActor, TaskActorMsg};
use crate::gossip::keys::{Departure, Fact};

/// Interval at which task status changes are published by gossip. A shorter interval keeps `peer jobs` on other peers more
/// current, but increases gossip traffic.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct TasksState {
    me: PeerContext,
    jobs: JobTable,
    placement: Option<ActorRef<PlacementMsg>>,
    sinks: BTreeMap<JobName, LocalSink>,
    sources: BTreeMap<JobName, LocalSource>,
    published_counts: TaskCounts,
    idle_lags: IdleLagGauges,
    stopping: Option<(Departure, RpcReplyPort<()>)>,
    cleaning: TaskTracker,
}

struct LocalSource {
    subscription: SubscriptionId,
    actor: ActorRef<TaskActorMsg>,
    status: watch::Receiver<SourceStatus>,
}

pub(crate) struct Tasks;

impl TasksState {
    async fn start_sink(&mut self, start: StartSink, myself: &ActorRef<TasksMsg>) -> Result<(), ActorProcessingErr> {
        let name = start.job.name.clone();
        if self.stopping.is_some() || self.sinks.get(&name).is_some_and(LocalSink::is_running) {
            let report = FlowError::Died("another sink task of the job is still shutting down on this peer".into())
                .report(self.me.now_rfc3339());
            self.notify_placement(PlacementMsg::Ended {
                job: start.job,
                disposition: Some(Disposition::Retry),
                report: Some(report),
            });
            return Ok(());
        }
        let job = start.job.clone();
        let old = self.sinks.remove(&name);
        let sink = LocalSink::start(start, old, &self.me, &self.jobs, myself).await?;
        info!(job = %job, "sink task started");
        self.sinks.insert(name, sink);
        Ok(())
    }

    /// Passes a changed spec to the running sink, and updates the sink's claim to the new version.
    fn change_sink(&mut self, job: &JobId, spec: JobSpec, dot: Dot) {
        let sink = self.sinks.get_mut(&job.name).filter(|sink| sink.job() == job);
        if let Some(claim) = sink.and_then(|sink| sink.change(spec, dot)) {
            info!(job = %job, epoch = claim.epoch.0, "sink task picked up a new version of the job");
            self.claim(&job.name, claim);
        }
    }

    fn stop_sink(&mut self, job: &JobName, reason: &str) {
        if self.sinks.get(job).is_some_and(LocalSink::stop) {
            let reason = Some(reason).filter(|reason| !reason.is_empty());
            info!(job = %job, reason, "sink task was asked to stop");
        }
    }

    async fn subscribe(
        &mut self,
        subscription: SubscriptionId,
        flow: SourceArgs,
        status: watch::Receiver<SourceStatus>,
        myself: &ActorRef<TasksMsg>,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(old) = self.sources.get(&subscription.job) {
            if old.subscription >= subscription {
                warn!(job = %subscription.job_id(), "subscription refused: a newer subscription is being served");
                return Ok(());
            }
            let _ = old.actor.cast(TaskActorMsg::Stop);
        }
        if self.stopping.is_some() {
            return Ok(());
        }
        info!(job = %subscription.job_id(), epoch = subscription.epoch.0, "source task started");
        let task = TaskActor {
            id: LocalTaskId::Source(subscription.clone()),
            tasks: myself.clone(),
        };
        let stop = CancellationToken::new();
        let flow = Box::pin(task::run(flow, stop.clone()));
        let (actor, _) = TaskActor::spawn_linked(None, task, (flow, stop), myself.get_cell()).await?;
        self.sources.insert(
            subscription.job.clone(),
            LocalSource {
                subscription,
                actor,
                status,
            },
        );
        Ok(())
    }

    fn sink_event(&mut self, job: &JobId, event: SinkEvent) {
        let Some(sink) = self.sinks.get_mut(&job.name).filter(|sink| sink.job() == job) else {
            return;
        };
        let claim = match event {
            SinkEvent::Acquired { epoch, target_uuid } => {
                let claim = sink.acquired(&self.me, epoch, target_uuid);
                self.notify_placement(PlacementMsg::Acquired { job: job.clone(), epoch });
                claim
            }
            SinkEvent::SourceChosen { src_epoch, node } => {
                let Some(claim) = sink.source_chosen(&self.me, src_epoch, node) else {
                    return;
                };
                claim
            }
            SinkEvent::SourceFailed { node, error } => {
                let report = error.report(self.me.now_rfc3339());
                warn!(job = %job, peer = %node, error = %report.text(), "source failed, will retry");
                return sink.record_error(report);
            }
        };
        self.claim(&job.name, claim);
    }

    fn sink_ended(&mut self, job: &JobId, result: Result<(), FlowError>) {
        let Some(sink) = self.sinks.get_mut(&job.name).filter(|sink| sink.job() == job) else {
            return;
        };
        let stands_at = sink.ended(self.me.wall_ms());
        let disposition = result.as_ref().err().map(FlowError::disposition);
        let failure = result.as_ref().err();
        let report = failure.map(|error| error.sink_report(self.me.name(), self.me.now_rfc3339()));
        match (&report, disposition) {
            (None, _) => info!(job = %job, "sink task ended"),
            (Some(report), Some(Disposition::Superseded)) => {
                info!(job = %job, reason = %report.text(), "sink task lost the fence")
            }
            (Some(report), Some(Disposition::Fatal)) => error!(job = %job, error = %report.text(), "sink task failed"),
            (Some(report), _) => warn!(job = %job, error = %report.text(), "sink task ended, will retry"),
        }
        if let Some(report) = report.clone().filter(|_| disposition != Some(Disposition::Superseded)) {
            sink.record_error(report);
        }
        // Publish the final progress only after an error other than losing the fence. A peer that lost the fence must not update
        // the claim. After a clean stop, the progress is published when the claim is released below.
        if let Some(claim) = stands_at.filter(|_| !matches!(disposition, None | Some(Disposition::Superseded))) {
            self.claim(&job.name, claim);
        }
        // Release the claim only after a clean stop, and only if the peer is not restarting. After an error, the claim is kept
        // because this peer retries the job until nomination gives up.
        let is_restart = self
            .stopping
            .as_ref()
            .is_some_and(|(leaving, _)| *leaving == Departure::Restart);
        if disposition.is_none() && !is_restart {
            self.release_claim(job, None);
        }
        self.notify_placement(PlacementMsg::Ended {
            job: job.clone(),
            disposition,
            report,
        });
        self.reply_if_stopped();
    }

    /// Releases this peer's claim, so that other peers can take over without waiting. `known` is the claim in the job table; it
    /// is used if this actor has no claim in memory, for example after a process restart.
    fn release_claim(&mut self, job: &JobId, known: Option<Claim>) {
        let sink = self.sinks.get_mut(&job.name).filter(|sink| sink.job() == job);
        if let Some(mut claim) = sink.and_then(LocalSink::take_claim).or(known) {
            claim.is_released = true;
            self.claim(&job.name, claim);
        }
    }

    fn source_ended(&mut self, subscription: &SubscriptionId, result: &Result<(), FlowError>) {
        if self
            .sources
            .get(&subscription.job)
            .is_some_and(|source| source.subscription == *subscription)
        {
            self.sources.remove(&subscription.job);
        }
        match result {
            Ok(()) => info!(job = %subscription.job_id(), "source task ended"),
            Err(error) => warn!(job = %subscription.job_id(), error = %error,
                "source task ended; the sink task decides whether to retry"),
        }
        self.reply_if_stopped();
    }

    fn claim(&self, job: &JobName, claim: Claim) {
        let claim = Claim {
            at: self.me.now_rfc3339(),
            ..claim
        };
        self.jobs.write_in_background(job, BackgroundWrite::Claim(Box::new(claim)));
    }

    fn notify_placement(&self, msg: PlacementMsg) {
        // Skipping the send loses no message. No task runs before the `Placement` message has set this address, and the peer
        // shuts down if placement stops.
        if let Some(placement) = &self.placement {
            let _ = placement.cast(msg);
        }
    }

    fn publish(&mut self) {
        let counts = TaskCounts {
            source: u32::try_from(self.sources.len()).unwrap_or(u32::MAX),
            sink: u32::try_from(self.sinks.values().filter(|sink| sink.is_running()).count()).unwrap_or(u32::MAX),
        };
        if counts != self.published_counts {
            self.me.publish(&Fact::Tasks(counts));
            self.published_counts = counts;
        }
        let table = self.jobs.view();
        let sinks = &self.sinks;
        let now_ms = self.me.wall_ms();
        self.idle_lags
            .update(table.records().map(AsRef::as_ref), self.me.node(), now_ms, |job| {
                sinks.get(job).is_some_and(LocalSink::is_running)
            });
        let mut claims = Vec::new();
        for (job, sink) in &mut self.sinks {
            sink.publish_brief(&self.me);
            claims.extend(sink.updated_claim().map(|claim| (job.clone(), claim)));
        }
        for (job, claim) in claims {
            self.claim(&job, claim);
        }
        self.me.observe_lags(|job| {
            table
                .get(&job.name)
                .is_some_and(|record| record.incarnation == job.incarnation)
        });
    }

    /// Returns the status of a job's tasks on this peer, or `None` if neither task has run here.
    fn report(&self, job: &JobName) -> Option<TaskReport> {
        let incarnation = self.jobs.view().get(job).map(|record| record.incarnation);
        // Ignore a sink left over from a purged job with the same name.
        let sink = self.sinks.get(job).filter(|sink| Some(sink.job().incarnation) == incarnation);
        let source = self.sources.get(job);
        if sink.is_none() && source.is_none() {
            return None;
        }
        Some(TaskReport {
            source: source.map(|source| source.status.borrow().clone()),
            ..sink.map(LocalSink::report).unwrap_or_default()
        })
    }

    fn stop_all(&mut self, leaving: Departure, reply: RpcReplyPort<()>) {
        self.stopping = Some((leaving, reply));
        let jobs: Vec<JobName> = self.sinks.keys().cloned().collect();
        for job in jobs {
            self.stop_sink(&job, "the peer is stopping");
        }
        for source in self.sources.values() {
            let _ = source.actor.cast(TaskActorMsg::Stop);
        }
        self.reply_if_stopped();
    }

    fn is_idle(&self) -> bool {
        self.sources.is_empty() && !self.sinks.values().any(LocalSink::is_running)
    }

    fn reply_if_stopped(&mut self) {
        if self.is_idle()
            && let Some((_, reply)) = self.stopping.take()
        {
            // The caller may have stopped waiting.
            let _ = reply.send(());
        }
    }

    /// Handles a child actor that died without sending a result, because its message handler failed. This is treated as a failure
    /// of its flow.
    fn child_died(&mut self, cell: &ractor::ActorCell, why: &str) {
        let sink = self.sinks.values().find(|sink| sink.is_run_by(cell));
        if let Some(job) = sink.map(|sink| sink.job().clone()) {
            self.sink_ended(&job, Err(FlowError::Died(Redactable::sensitive(why))));
        }
        let source = self.sources.values().find(|source| source.actor.get_id() == cell.get_id());
        if let Some(subscription) = source.map(|source| source.subscription.clone()) {
            self.source_ended(&subscription, &Err(FlowError::Died(Redactable::sensitive(why))));
        }
    }
}

impl Actor for Tasks {
    type Msg = TasksMsg;
    type State = TasksState;
    /// This peer, and the job table, to which claims are written.
    type Arguments = (PeerContext, JobTable);

    async fn pre_start(&self, myself: ActorRef<TasksMsg>, (me, jobs): Self::Arguments) -> Result<TasksState, ActorProcessingErr> {
        myself.send_interval(PUBLISH_INTERVAL, || TasksMsg::Publish);
        Ok(TasksState {
            me,
            jobs,
            placement: None,
            sinks: BTreeMap::new(),
            sources: BTreeMap::new(),
            published_counts: TaskCounts::default(),
            idle_lags: IdleLagGauges::default(),
            stopping: None,
            cleaning: TaskTracker::new(),
        })
    }

    async fn handle(&self, myself: ActorRef<TasksMsg>, msg: TasksMsg, state: &mut TasksState) -> Result<(), ActorProcessingErr> {
        match msg {
            TasksMsg::Placement(placement) => state.placement = Some(placement),
            TasksMsg::StartSink(start) => state.start_sink(*start, &myself).await?,
            TasksMsg::ChangeSink { job, spec, dot } => state.change_sink(&job, *spec, dot),
            TasksMsg::StopSink { job, reason } => state.stop_sink(&job, &reason),
            TasksMsg::ReleaseClaim { job, claim } => state.release_claim(&job, claim.map(|claim| *claim)),
            TasksMsg::CleanTarget { job, instance, sink } => {
                // The job may have been submitted again, and its new sink may already be running.
                state.sinks.retain(|_, sink| *sink.job() != job);
                let request = state.me.acquire_request(job, instance);
                drop(
                    state
                        .cleaning
                        .spawn(clean_target(state.me.connector().clone(), request, *sink)),
                );
            }
            TasksMsg::Subscribe {
                subscription,
                flow,
                status,
            } => state.subscribe(subscription, *flow, status, &myself).await?,
            TasksMsg::SinkEvent { job, event } => state.sink_event(&job, event),
            TasksMsg::SinkEnded { job, result } => state.sink_ended(&job, result),
            TasksMsg::SourceEnded { subscription, result } => state.source_ended(&subscription, &result),
            TasksMsg::Report { job, reply } => drop(reply.send(state.report(&job))),
            TasksMsg::IsIdle(reply) => drop(reply.send(state.is_idle())),
            TasksMsg::Publish => state.publish(),
            TasksMsg::StopAll { leaving, reply } => state.stop_all(leaving, reply),
        }
        Ok(())
    }

    /// Overrides the default handler, so that a task that ends does not stop this actor and the other tasks.
    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<TasksMsg>,
        event: SupervisionEvent,
        state: &mut TasksState,
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(cell, error) = event {
            state.child_died(&cell, &error.to_string());
        }
        Ok(())
    }
}
