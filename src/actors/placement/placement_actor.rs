//! Runs one nomination state machine for each live job, and executes the resulting effects. The actor makes no decisions itself.
//!
//! Its inputs are the job table, gossip, pings, and events from `tasks` (fence acquired, task ended). The job table and gossip
//! are watch channels that are read on every change and every tick, so no wake-up can be lost. The outputs go to `tasks` and the
//! job table. Idle jobs cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use peer_cluster::membership::member::Roster;
use peer_cluster::ownership::{FirstSync, NominationEffect, NominationEvent, TICK};
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Incarnation, JobId, JobName, NodeId};
use peer_replication::job::ErrorReport;
use peer_replication::redactable;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::actors::job_table::background_write::BackgroundWrite;
use crate::actors::job_table::table::JobTable;
use crate::actors::job_table::view::TableView;
use crate::actors::peer_context::PeerContext;
use crate::actors::placement::job_nomination::JobNomination;
use crate::actors::placement::owner_search::{self, Search};
use crate::actors::placement_message::{PlacementMsg, PlacementReport};
use crate::actors::ports::Ports;
use crate::actors::tasks::message::TasksMsg;

pub(crate) struct PlacementArgs {
    pub me: PeerContext,
    pub ports: Ports,
    /// The job table, where failures are recorded too.
    pub jobs: JobTable,
    pub tasks: ActorRef<TasksMsg>,
}

pub(crate) struct PlacementState {
    args: PlacementArgs,
    nominations: BTreeMap<JobId, JobNomination>,
    heartbeats: BTreeMap<NodeId, u64>,
    late_times: u64,
    /// The job table and roster at the last review. A job is re-evaluated only if its record or the roster has changed since.
    seen: (Arc<TableView>, Arc<Roster>),
    first_sync: FirstSync,
    stop: CancellationToken,
}

pub(crate) struct Placement;

impl PlacementState {
    fn tick(&mut self, myself: &ActorRef<PlacementMsg>) {
        self.review(myself);
        let heartbeats = self.me().membership().heartbeats();
        let alive: Vec<NodeId> = heartbeats
            .iter()
            .filter(|(id, times)| self.heartbeats.get(*id) != Some(*times))
            .map(|(id, _)| id.clone())
            .collect();
        self.heartbeats = BTreeMap::clone(&heartbeats);
        for job in self.active_jobs() {
            for id in &alive {
                self.step(&job, NominationEvent::PeerHeartbeat(id.clone()), myself);
            }
            self.step(&job, NominationEvent::Tick, myself);
        }
    }

    /// Updates the nominations after a change to the job table or the roster, or after this peer's gossip loop was delayed. A
    /// changed record affects only its own job, and a changed roster affects only the active jobs.
    fn review(&mut self, myself: &ActorRef<PlacementMsg>) {
        let late = *self.me().membership().late().borrow();
        let is_late = late.times != self.late_times;
        self.late_times = late.times;
        // Read the sync state before the table. If the state says that the first sync is done, the table then includes the synced
        // records.
        let first_sync = self.me().first_sync();
        let is_synced = first_sync != self.first_sync;
        self.first_sync = first_sync;
        let table = self.args.jobs.view();
        let view = self.me().view();
        let mut ids = self.apply_table(&table);
        if is_late || is_synced || !Arc::ptr_eq(&self.seen.1, &view.roster) {
            ids.extend(self.active_jobs());
        }
        self.seen = (table, view.roster.clone());
        for id in ids {
            let Some(nomination) = self.nominations.get_mut(&id) else {
                continue;
            };
            let mut events = nomination.events(&id, &view, first_sync);
            nomination.explain(|| self.args.ports.clock.now_rfc3339());
            if is_late && nomination.is_active() {
                events.push(NominationEvent::GossipLate { late_ms: late.late_ms });
            }
            for event in events {
                self.step(&id, event, myself);
            }
            self.forward_live_change(&id);
            self.remove_if_purged(&id);
        }
    }

    /// Passes changed records to their nominations. Returns the ids of the jobs that may have changed, including jobs that were
    /// purged or replaced by a new incarnation.
    fn apply_table(&mut self, table: &TableView) -> BTreeSet<JobId> {
        let mut ids = BTreeSet::new();
        for record in table.changed_since(&self.seen.0) {
            let id = |incarnation| JobId::new(record.name.clone(), incarnation);
            if record.is_alive() {
                let node = self.args.me.node();
                let nomination = self.nominations.entry(id(record.incarnation));
                nomination.or_insert_with(|| JobNomination::new(node.clone())).update(record);
            }
            let incarnations = id(Incarnation(0))..=id(Incarnation(u64::MAX));
            for (id, nomination) in self.nominations.range_mut(incarnations) {
                if id.incarnation != record.incarnation {
                    nomination.forget();
                }
                ids.insert(id.clone());
            }
        }
        if !std::ptr::eq(table, &*self.seen.0) {
            ids.extend(
                self.nominations
                    .iter_mut()
                    .filter_map(|(id, nomination)| nomination.update_groups(table).then(|| id.clone())),
            );
        }
        ids
    }

    fn forward_live_change(&mut self, id: &JobId) {
        if let Some((spec, dot)) = self.nominations.get_mut(id).and_then(JobNomination::live_change) {
            self.send_to_tasks(TasksMsg::ChangeSink {
                job: id.clone(),
                spec: Box::new(spec),
                dot,
            });
        }
    }

    /// Removes the nomination of a purged job. If this peer was the job's last owner, it also cleans up the target.
    fn remove_if_purged(&mut self, id: &JobId) {
        let record = self.seen.0.get(&id.name);
        let is_alive = record.is_some_and(|record| record.is_alive() && record.incarnation == id.incarnation);
        let is_over = !is_alive
            && self
                .nominations
                .get(id)
                .is_some_and(|nomination| !nomination.state.is_active());
        let Some(nomination) = is_over.then(|| self.nominations.remove(id)).flatten() else {
            return;
        };
        if let Some((spec, instance)) = nomination.spec_for_cleanup(self.args.me.node()) {
            self.send_to_tasks(TasksMsg::CleanTarget {
                job: id.clone(),
                instance,
                sink: Box::new(spec.sink.kind),
            });
        }
    }

    fn step(&mut self, id: &JobId, event: NominationEvent, myself: &ActorRef<PlacementMsg>) {
        let now = self.args.ports.clock.now();
        let random = (self.args.ports.random)();
        let Some(nomination) = self.nominations.get_mut(id) else {
            return;
        };
        for effect in nomination.step(event, now, random) {
            self.run(id, effect, myself);
        }
    }

    fn run(&mut self, id: &JobId, effect: NominationEffect, myself: &ActorRef<PlacementMsg>) {
        debug!(job = %id, ?effect, "nomination decided");
        let Some(nomination) = self.nominations.get_mut(id) else {
            return;
        };
        match effect {
            NominationEffect::StartSink { above } => {
                match nomination.start(id, above, self.seen.0.records().map(AsRef::as_ref)) {
                    Some(start) => self.send_to_tasks(TasksMsg::StartSink(Box::new(start))),
                    // The record has changed in the meantime. The next review acts on the new record.
                    None => self.on_task_ended(id, Disposition::Retry, None, myself),
                }
            }
            NominationEffect::StopSink => {
                let reason = nomination.reason().to_string();
                self.send_to_tasks(TasksMsg::StopSink {
                    job: id.name.clone(),
                    reason,
                });
            }
            NominationEffect::ReleaseClaim => {
                let claim = nomination.own_claim().map(Box::new);
                self.send_to_tasks(TasksMsg::ReleaseClaim { job: id.clone(), claim });
            }
            NominationEffect::PublishReason(text) => nomination.set_reason(text),
            NominationEffect::CountMove(text) => {
                let made = nomination.move_record(self.args.ports.clock.wall_ms(), &text);
                self.record(id, made.map(|made| BackgroundWrite::Moved(Box::new(made))));
            }
            NominationEffect::MarkFailed(text) => {
                info!(job = %id, reason = %text, "job failed and is waiting for an operator");
                let failed = nomination.cause().map(|cause| BackgroundWrite::Failed {
                    reason: text,
                    cause: Box::new(cause),
                    author: self.args.me.name().to_owned(),
                    at: self.args.ports.clock.now_rfc3339(),
                });
                self.record(id, failed);
            }
            NominationEffect::ProbeOwner(owner) => {
                let search = Search {
                    job: id.clone(),
                    instance: nomination.instance(),
                    owner,
                    sink: nomination.sink(),
                };
                let me = self.me().clone();
                let job = id.clone();
                let myself = myself.clone();
                owner_search::spawn(me, search, &self.stop, move |lasts| {
                    drop(myself.cast(PlacementMsg::OwnerAnswered { job, lasts }))
                });
            }
        }
    }

    fn on_task_ended(
        &mut self,
        id: &JobId,
        disposition: Disposition,
        report: Option<ErrorReport>,
        myself: &ActorRef<PlacementMsg>,
    ) {
        let text = error_text(report.as_ref());
        let now_ms = self.args.ports.clock.wall_ms();
        let policy = self.nominations.get_mut(id).and_then(|nomination| {
            nomination.record_failure(report.filter(|report| report.class != Disposition::Superseded));
            nomination.policy_event(now_ms)
        });
        if let Some(policy) = policy {
            self.step(id, policy, myself);
        }
        self.step(id, NominationEvent::TaskEnded(disposition, text), myself);
        self.review(myself);
        self.remove_if_purged(id);
    }

    /// Queues a background write for a job. `write` is `None` if the job was put on hold or purged in the meantime.
    fn record(&self, id: &JobId, write: Option<BackgroundWrite>) {
        if let Some(write) = write {
            self.args.jobs.write_in_background(&id.name, write);
        }
    }

    fn send_to_tasks(&self, msg: TasksMsg) {
        // Send errors are ignored, because the peer shuts down if the `tasks` actor stops.
        let _ = self.args.tasks.cast(msg);
    }

    fn active_jobs(&self) -> Vec<JobId> {
        self.nominations
            .iter()
            .filter(|(_, nomination)| nomination.is_active())
            .map(|(id, _)| id.clone())
            .collect()
    }

    fn report(&self, name: &JobName) -> PlacementReport {
        let found = self.nominations.iter().rev().find(|(id, _)| id.name == *name);
        found.map_or_else(PlacementReport::default, |(_, nomination)| PlacementReport {
            awaits: nomination
                .state
                .restarting_owner(self.args.ports.clock.now())
                .map(str::to_owned),
            reason: Some(nomination.reason().clone()).filter(|reason| !reason.is_empty()),
            retry: nomination.retry(self.me().name(), &self.args.ports.clock),
            explanations: nomination.explanations(),
        })
    }

    fn me(&self) -> &PeerContext {
        &self.args.me
    }
}

impl Drop for PlacementState {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Sends `Review` to the actor whenever the job table, the roster or the first-sync state changes, and whenever this peer's
/// gossip loop is delayed.
pub(crate) async fn watch_changes(me: PeerContext, mut table: watch::Receiver<Arc<TableView>>, actor: ActorRef<PlacementMsg>) {
    let mut roster = me.roster();
    let mut late = me.membership().late();
    let mut first_sync = me.watch_first_sync();
    loop {
        let is_changed = tokio::select! {
            changed = table.changed() => changed.is_ok(),
            changed = roster.changed() => changed.is_ok(),
            changed = late.changed() => changed.is_ok(),
            // Match only `Ok`, because the sender is dropped once the first-sync state is final.
            Ok(()) = first_sync.changed() => true,
        };
        if !is_changed {
            return;
        }
        // Send errors are ignored, because the supervisor reports an actor that has stopped.
        let _ = actor.cast(PlacementMsg::Review);
    }
}

/// Formats an error for use in nomination and as the reason of the `failed` hold.
fn error_text(report: Option<&ErrorReport>) -> Redactable {
    report.map_or_else(Redactable::default, |report| {
        let code = report.code();
        redactable!("{code} {}", report.text())
    })
}

impl Actor for Placement {
    type Msg = PlacementMsg;
    type State = PlacementState;
    type Arguments = PlacementArgs;

    async fn pre_start(&self, myself: ActorRef<PlacementMsg>, args: PlacementArgs) -> Result<PlacementState, ActorProcessingErr> {
        myself.send_interval(TICK, || PlacementMsg::Tick);
        Ok(PlacementState {
            args,
            nominations: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            late_times: 0,
            seen: Default::default(),
            first_sync: FirstSync::default(),
            stop: CancellationToken::new(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<PlacementMsg>,
        msg: PlacementMsg,
        state: &mut PlacementState,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            PlacementMsg::Tick => state.tick(&myself),
            PlacementMsg::Review => state.review(&myself),
            PlacementMsg::Acquired { job, epoch } => state.step(&job, NominationEvent::AcquireWon(epoch), &myself),
            PlacementMsg::Ended {
                job,
                disposition,
                report,
            } => state.on_task_ended(&job, disposition.unwrap_or(Disposition::Retry), report, &myself),
            PlacementMsg::OwnerAnswered { job, lasts } => state.step(&job, NominationEvent::OwnerSeen { lasts }, &myself),
            PlacementMsg::Report { job, reply } => drop(reply.send(state.report(&job))),
        }
        Ok(())
    }
}
