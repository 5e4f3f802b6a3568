//! The placement state of one job: its nomination state machine, and the job record and roster that were last passed to that
//! state machine.
//!
//! This module converts changes of the record and the roster into nomination events. Only `placement` uses it.

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::check::PrecedingJobs;
use peer_cluster::job_table::merge::{EffectiveState, RunSpec, current_run, effective, moves_of};
use peer_cluster::job_table::{Cause, Claim, Dot, JobRecord, Move, Register, RetryReport, RunId};
use peer_cluster::membership::member::Roster;
use peer_cluster::ownership::{FirstSync, Nomination, NominationEffect, NominationEvent, NominationPhase, RetryStatus};
use peer_cluster::placement::ranking::{RankContext, Ranking, rank_with};
use peer_cluster::placement::{Explanation, Explanations, JobRankings};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId, JobInstanceId, NodeId};
use peer_replication::job::update_plan::restart_fields;
use peer_replication::job::{ErrorReport, JobSpec, ResolveRequest, SinkSpec, Task};
use peer_replication::serialization::canonical_json;
use peer_schema::stable_hash::hash64;

use crate::actors::cluster_view::ClusterView;
use crate::actors::job_table::view::TableView;
use crate::actors::ports::Clock;
use crate::actors::tasks::message::StartSink;
use crate::gossip::keys::Departure;
use crate::gossip::view::PeerFacts;

#[derive(Default)]
pub(crate) struct JobNomination {
    pub state: Nomination,
    node: NodeId,
    record: Option<Arc<JobRecord>>,
    run: Option<RunSpec>,
    spec: Option<JobSpec>,
    /// The current primaries (host and port) of the job's database groups.
    primaries: Vec<(String, u16)>,
    /// The spec version that the local sink was started with, or last applied while running.
    runs_with: Option<Dot>,
    /// Whether the record has changed since events were last generated.
    is_changed: bool,
    /// The job's run when events were last generated.
    seen_run: Option<RunId>,
    /// The roster and the claim's owner when events were last generated.
    seen: Option<(Arc<Roster>, Option<NodeId>)>,
    /// Whether this peer's job table had caught up with the other peers when events were last generated.
    seen_sync: FirstSync,
    reason: Redactable,
    /// The error with which the sink last ended. Cleared when the sink acquires the fence again.
    failure: Option<ErrorReport>,
    /// The latest ranking of the peers for the source and sink tasks. It is kept here until `explain` records it.
    placed: Option<JobRankings>,
    explanations: Explanations,
}

impl JobNomination {
    pub(crate) fn new(node: NodeId) -> Self {
        let state = Nomination::new(node.clone());
        Self {
            state,
            node,
            ..Self::default()
        }
    }

    pub(crate) fn update(&mut self, record: &Arc<JobRecord>) {
        if self.record.as_ref().is_some_and(|known| Arc::ptr_eq(known, record)) {
            return;
        }
        self.run = match effective(record) {
            EffectiveState::Run(run) => Some(run),
            EffectiveState::Held(_) | EffectiveState::Absent => None,
        };
        if let Some(run) = &self.run {
            self.spec = run.job_spec().ok();
        }
        self.record = Some(record.clone());
        self.is_changed = true;
    }

    /// Reloads the primaries of the job's database groups from `table`. Returns whether a primary changed, which requires the
    /// job's tasks to restart.
    pub(crate) fn update_groups(&mut self, table: &TableView) -> bool {
        let groups = self.spec.iter().flat_map(JobSpec::groups);
        let primaries = groups
            .filter_map(|name| table.group(name)?.primary_address().cloned())
            .collect();
        let has_switched = std::mem::replace(&mut self.primaries, primaries) != self.primaries;
        self.is_changed |= has_switched;
        has_switched
    }

    /// Marks the job as no longer to be run, because it was purged or has a newer incarnation.
    pub(crate) fn forget(&mut self) {
        self.is_changed |= self.run.take().is_some();
    }

    /// Returns whether the job is active, meaning that its state can change even if the job table does not.
    pub(crate) fn is_active(&self) -> bool {
        self.run.is_some() || self.state.is_active()
    }

    /// Returns the nomination events for all changes since the last call.
    pub(crate) fn events(&mut self, id: &JobId, view: &ClusterView, first_sync: FirstSync) -> Vec<NominationEvent> {
        let mut events = self.record_events(id, view);
        // This event goes last, so that nomination acts on it with the current record and roster.
        if self.is_active() && self.seen_sync != first_sync {
            self.seen_sync = first_sync;
            events.push(NominationEvent::FirstSync(first_sync));
        }
        events
    }

    fn record_events(&mut self, id: &JobId, view: &ClusterView) -> Vec<NominationEvent> {
        let mut events = Vec::new();
        let claim = self.record.as_ref().and_then(|record| record.claim.clone());
        let is_changed = std::mem::take(&mut self.is_changed);
        if is_changed {
            events.extend(claim.clone().map(NominationEvent::ClaimSeen));
            events.push(NominationEvent::JobChanged {
                runs: self.run.is_some() && self.spec.is_some(),
                revision: self.revision(id),
            });
            let run = self.run_id();
            if std::mem::replace(&mut self.seen_run, run) != self.seen_run {
                events.push(NominationEvent::RunChanged);
            }
        }
        if !self.is_active() {
            return events;
        }
        let owner = claim.map(|claim| claim.owner);
        let seen = (view.roster.clone(), owner.clone());
        let is_known = |(roster, known): &(Arc<Roster>, Option<NodeId>)| Arc::ptr_eq(roster, &seen.0) && *known == owner;
        // Skip the ranking only if the roster, the owner and the record are all unchanged. A changed spec may rank the peers
        // differently.
        if !is_changed && self.seen.as_ref().is_some_and(is_known) {
            return events;
        }
        self.seen = Some(seen);
        let is_owner_alive = view
            .roster
            .iter()
            .any(|member| Some(&member.id) == owner.as_ref() && member.is_live());
        let live = view
            .roster
            .iter()
            .filter(|member| member.is_live() && !member.is_self)
            .map(|member| member.id.clone())
            .collect();
        let restarts = |peer: &PeerFacts| Some(&peer.id) == owner.as_ref() && peer.leaving == Some(Departure::Restart);
        if view.facts.iter().any(restarts) {
            events.push(NominationEvent::OwnerRestarts);
        }
        let (rank, is_only) = self.rank(&view.roster);
        // Put the rank event first, so that nomination already has the current roster when it evaluates a claim or a changed job.
        events.insert(
            0,
            NominationEvent::RosterChanged {
                rank,
                is_only,
                is_owner_alive,
                live,
            },
        );
        events
    }

    /// Returns this peer's rank for the sink, and whether only one peer is eligible.
    fn rank(&mut self, roster: &Roster) -> (Option<u32>, bool) {
        let Some(spec) = self.spec.as_ref() else {
            return (None, false);
        };
        // Rankings depend on where the sink runs now. The ranking shown to operators takes that location from the claim. The rank
        // used for nomination instead depends on whether the sink is actually running on this peer.
        let claim = self.record.as_ref().and_then(|record| record.claim.as_ref());
        let claim = claim.filter(|claim| !claim.is_released);
        let owner = claim.map(|claim| &claim.owner);
        let placed = JobRankings::new(spec, roster, owner, claim.and_then(|claim| claim.source.as_ref()));
        let own = self.state.is_active().then_some(&self.node);
        let placed_in = |sink: &Ranking| (sink.rank_of(&self.node), sink.eligible.len() == 1);
        let rank = if own == owner {
            placed_in(&placed.sink)
        } else {
            let now = RankContext {
                running: own,
                ..RankContext::default()
            };
            placed_in(&rank_with(spec, Task::Sink, roster, now))
        };
        self.placed = Some(placed);
        rank
    }

    /// Records how each peer's placement verdict has changed since the last call. `at` returns the timestamp to display.
    pub(crate) fn explain(&mut self, at: impl FnOnce() -> String) {
        if let Some(placed) = self.placed.take() {
            self.explanations.observe(&placed, at);
        }
    }

    /// Returns the recent changes in the placement verdicts, newest first.
    pub(crate) fn explanations(&self) -> Vec<Explanation> {
        self.explanations.latest()
    }

    /// Returns a value that changes whenever the sink must be restarted.
    fn revision(&self, id: &JobId) -> u64 {
        let restart = self.record.as_ref().map_or(0, |record| record.restart);
        let fixed = self.run.as_ref().map(|run| canonical_json(&restart_fields(&run.spec)));
        let fixed = fixed.unwrap_or_default();
        let skips = self.record.iter().flat_map(|record| record.current_skips().into_keys());
        let skips: String = skips.map(|gtid| format!("{gtid} ")).collect();
        let parts = [
            id.to_string(),
            fixed,
            restart.to_string(),
            skips,
            format!("{:?}", self.primaries),
        ];
        hash64(&parts.each_ref().map(|part| part.as_bytes()))
    }

    /// Returns a new spec that the running sink can apply without a restart. Returns `None` if the sink is up to date, or if the
    /// change requires a restart.
    pub(crate) fn live_change(&mut self) -> Option<(JobSpec, Dot)> {
        if !matches!(self.state.phase(), NominationPhase::Running { .. }) {
            return None;
        }
        let dot = &self.run.as_ref()?.dot;
        if self.runs_with.as_ref() == Some(dot) {
            return None;
        }
        let spec = self.spec.clone()?;
        self.runs_with = Some(dot.clone());
        Some((spec, dot.clone()))
    }

    pub(crate) fn step(&mut self, event: NominationEvent, now: Duration, random: u64) -> Vec<NominationEffect> {
        if matches!(event, NominationEvent::AcquireWon(_)) {
            self.reason = Redactable::default();
            self.failure = None;
        }
        self.state.advance(event, now, random)
    }

    /// Returns the id of the job's current run according to its record, or `None` if the job should not run. Failures are counted
    /// per run.
    fn run_id(&self) -> Option<RunId> {
        self.run.as_ref()?;
        current_run(self.record.as_ref()?)
    }

    /// Returns an event with the job's failure policy and its recent moves between peers. Only moves that still count toward the
    /// policy's limit at `now_ms` (wall clock) are included. Nomination must receive this event before it is notified that a task
    /// ended.
    pub(crate) fn policy_event(&self, now_ms: u64) -> Option<NominationEvent> {
        let policy = self.spec.as_ref()?.policy();
        let record = self.record.as_ref()?;
        let run = self.run_id()?;
        let interval = Duration::from_millis(policy.reschedule.interval_ms);
        let moves = moves_of(record, &run, now_ms, interval);
        Some(NominationEvent::PolicySeen { policy, moves })
    }

    pub(crate) fn record_failure(&mut self, failure: Option<ErrorReport>) {
        self.failure = failure.or(self.failure.take());
    }

    /// Builds the move to record for a `CountMove` effect.
    pub(crate) fn move_record(&self, now_ms: u64, reason: &str) -> Option<Move> {
        Some(Move::new(self.run_id()?, self.node.clone(), now_ms, reason))
    }

    /// Returns the cause of the job's failure, to be stored in its record.
    pub(crate) fn cause(&self) -> Option<Cause> {
        let version = self.run.as_ref()?.version;
        Some(Cause::new(
            self.run_id()?,
            version,
            self.state.moves(),
            self.failure.as_ref()?,
        ))
    }

    /// Returns the status of retries after a failure. `None` if nothing failed, or if another peer is trying to run the job.
    pub(crate) fn retry(&self, peer: &str, clock: &Clock) -> Option<RetryReport> {
        let standing = self.state.retry_status(clock.now())?;
        let failure = self.failure.as_ref()?;
        Some(retry_report(peer, standing, self.state.is_active(), failure, clock))
    }

    /// Returns the arguments that `tasks` needs to start the sink, or `None` if the job's spec cannot be parsed.
    #[must_use]
    pub(crate) fn start<'a>(
        &mut self,
        id: &JobId,
        above: Epoch,
        table: impl Iterator<Item = &'a JobRecord>,
    ) -> Option<StartSink> {
        let record = self.record.as_ref()?;
        let run = self.run.as_ref()?;
        self.runs_with = Some(run.dot.clone());
        let spec = self.spec.clone()?;
        Some(StartSink {
            job: id.clone(),
            rivals: PrecedingJobs::new(record, &spec, table),
            spec,
            dot: run.dot.clone(),
            instance: record.instance().clone(),
            epoch_seen: above,
            moves: record
                .claim
                .as_ref()
                .map_or(0, |claim| claim.moves + u64::from(claim.owner != self.node)),
            moved_from: record
                .claim
                .as_ref()
                .filter(|claim| claim.owner != self.node)
                .map(|claim| claim.owner_name.clone()),
            last: record.claim.as_ref().and_then(|claim| claim.last.clone()),
            began: record.claim.as_ref().and_then(|claim| claim.began.clone()),
            restarts: record.restart,
            event_count: record.event_count(),
            skips: record.current_skips(),
            resolve_request: ResolveRequest::of(record),
        })
    }

    /// Returns this peer's unreleased claim from the job table, which may date from before a process restart. `None` if the job
    /// is unclaimed, released, or claimed by another peer.
    pub(crate) fn own_claim(&self) -> Option<Claim> {
        let claim = self.record.as_ref()?.claim.as_ref()?;
        (claim.owner == self.node && !claim.is_released).then(|| claim.clone())
    }

    pub(crate) fn instance(&self) -> Option<JobInstanceId> {
        self.record.as_ref().map(|record| record.instance().clone())
    }

    /// Returns the job's target, or `None` if the job's spec cannot be parsed.
    pub(crate) fn sink(&self) -> Option<SinkSpec> {
        self.spec.as_ref().map(|spec| spec.sink.kind.clone())
    }

    /// Returns the spec and instance of a purged job if this peer was its last owner. The last owner must clean up the job's
    /// target.
    pub(crate) fn spec_for_cleanup(self, node: &NodeId) -> Option<(JobSpec, JobInstanceId)> {
        let claim = self.record.as_ref()?.claim.as_ref().filter(|claim| claim.owner == *node)?;
        Some((self.spec?, claim.instance.clone()))
    }

    /// Returns why the job is not running. Empty if there is no reason to report.
    pub(crate) fn reason(&self) -> &Redactable {
        &self.reason
    }

    /// Stores the reason that the nomination state machine gives for not running the job.
    pub(crate) fn set_reason(&mut self, reason: Redactable) {
        self.reason = reason;
    }
}

/// Builds a report of the current retry status after a failure.
fn retry_report(peer: &str, standing: RetryStatus, is_trying: bool, error: &ErrorReport, clock: &Clock) -> RetryReport {
    let wait = if is_trying {
        Duration::ZERO
    } else {
        standing.due.saturating_sub(clock.now())
    };
    RetryReport {
        peer: peer.to_owned(),
        attempts: standing.attempts,
        attempts_max: standing.attempts_max,
        moves: standing.moves,
        moves_max: standing.moves_max,
        next_at: (!is_trying).then(|| clock.rfc3339_after(wait)),
        next_in_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
        error: error.clone(),
    }
}

#[cfg(test)]
mod tests {
    use peer_cluster::job_table::operations::{self, Actor, WriteResult};
    use peer_cluster::membership::member::Member;
    use peer_replication::diagnostic::{Disposition, ErrorCode};
    use peer_replication::ids::JobName;
    use serde_json::json;

    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId(name.into())
    }

    fn actor(next: u64) -> Actor {
        Actor {
            id: "a".into(),
            next,
            author: "a person".into(),
            at: "2026-01-01T00:00:00Z".into(),
        }
    }

    fn changed(written: WriteResult) -> Arc<JobRecord> {
        match written {
            WriteResult::Changed(record) => Arc::new(record),
            WriteResult::Unchanged => panic!("expected a change"),
        }
    }

    fn spec(sink_site: &str) -> serde_json::Value {
        json!({
            "name": "orders",
            "source": {"host": "h", "user": "u", "start": "now"},
            "sink": {"host": "h", "user": "u", "constraint": [{"attribute": "${node.datacenter}", "value": sink_site}]},
            "tables": [{"schema": "s", "table": "t"}],
        })
    }

    fn submitted(sink_site: &str) -> Arc<JobRecord> {
        let name = JobName("orders".into());
        changed(operations::submit(None, &name, spec(sink_site), JobInstanceId("1".into()), &mut actor(1)).expect("is accepted"))
    }

    fn view() -> ClusterView {
        let me = Member {
            id: node("me"),
            datacenter: "beijing".into(),
            capacity: 8,
            is_self: true,
            ..Member::default()
        };
        ClusterView {
            observed_lags: Default::default(),
            roster: Arc::new(vec![me]),
            facts: Arc::default(),
        }
    }

    fn ranks(events: &[NominationEvent]) -> Vec<Option<u32>> {
        let rank = |event: &NominationEvent| match event {
            NominationEvent::RosterChanged { rank, .. } => Some(*rank),
            _ => None,
        };
        events.iter().filter_map(rank).collect()
    }

    #[test]
    fn placement_edit_triggers_reranking() {
        let mut nomination = JobNomination::new(node("me"));
        let view = view();
        let record = submitted("shanghai");
        let id = record.job_id();
        nomination.update(&record);
        assert_eq!(
            nomination.spec.as_ref().map(|spec| &spec.name),
            Some(&id.name),
            "the spec is readable"
        );
        assert_eq!(ranks(&nomination.events(&id, &view, FirstSync::Done)), [None]);
        assert!(nomination.events(&id, &view, FirstSync::Done).is_empty(), "nothing is new");
        nomination.update(&changed(
            operations::edit(&record, spec("beijing"), None, &mut actor(2)).expect("is accepted"),
        ));
        assert_eq!(ranks(&nomination.events(&id, &view, FirstSync::Done)), [Some(0)]);
    }

    fn at_rate(site: &str, rate: u64) -> serde_json::Value {
        let mut spec = spec(site);
        spec["link"]["rate"] = json!(format!("{rate} B/s"));
        spec
    }

    fn edited(record: &JobRecord, spec: serde_json::Value, next: u64) -> Arc<JobRecord> {
        changed(operations::edit(record, spec, None, &mut actor(next)).expect("is accepted"))
    }

    #[test]
    fn only_live_changes_avoid_sink_restart() {
        let mut nomination = JobNomination::new(node("me"));
        let view = view();
        let feed = |nomination: &mut JobNomination, record: &Arc<JobRecord>, at: u64| -> Vec<NominationEffect> {
            let id = record.job_id();
            nomination.update(record);
            let mut events = nomination.events(&id, &view, FirstSync::Done);
            events.push(NominationEvent::Tick);
            let effects = events
                .into_iter()
                .flat_map(|event| nomination.step(event, Duration::from_secs(at), 0));
            let effects: Vec<NominationEffect> = effects.collect();
            if effects
                .iter()
                .any(|effect| matches!(effect, NominationEffect::StartSink { .. }))
            {
                nomination.start(&id, Epoch(0), std::iter::empty()).expect("a readable job");
            }
            effects
        };
        let first = submitted("beijing");
        let started = feed(&mut nomination, &first, 1);
        assert!(
            matches!(started.as_slice(), [NominationEffect::StartSink { .. }]),
            "{started:?}"
        );
        assert_eq!(nomination.live_change(), None, "it was started with that");

        let second = edited(&first, at_rate("beijing", 7), 2);
        assert_eq!(feed(&mut nomination, &second, 2), []);
        let (spec, dot) = nomination.live_change().expect("a new text");
        assert_eq!((spec.link.rate_bytes, dot.counter), (7, 2));
        assert_eq!(nomination.live_change(), None, "once");

        let mut third = at_rate("beijing", 7);
        third["link"]["batch_bytes"] = json!("2 B");
        let third = edited(&second, third, 3);
        assert_eq!(feed(&mut nomination, &third, 3), [NominationEffect::StopSink]);
        assert_eq!(nomination.live_change(), None, "it starts again with that");
    }

    #[test]
    fn sink_starts_again_if_a_resync_has_overtaken_its_failure() {
        let mut nomination = JobNomination::new(node("me"));
        let first = submitted("beijing");
        let starts = |nomination: &mut JobNomination, record: &Arc<JobRecord>| {
            nomination.update(record);
            let events = nomination.events(&record.job_id(), &view(), FirstSync::Done);
            let mut effects = events
                .into_iter()
                .flat_map(|event| nomination.step(event, Duration::from_secs(1), 0));
            effects.any(|effect| matches!(effect, NominationEffect::StartSink { .. }))
        };
        assert!(starts(&mut nomination, &first));
        let failure = NominationEvent::TaskEnded(Disposition::Fatal, "no such table".into());
        nomination.step(failure, Duration::from_secs(1), 0);
        let second = changed(operations::resync(&first, &[], &mut actor(2)).expect("is accepted"));
        assert!(starts(&mut nomination, &second));
    }

    #[test]
    fn constraint_edit_stops_only_ineligible_sink() {
        let mut nomination = JobNomination::new(node("me"));
        let view = view();
        let first = submitted("beijing");
        let id = first.job_id();
        let feed = |nomination: &mut JobNomination, record: &Arc<JobRecord>| -> Vec<NominationEffect> {
            nomination.update(record);
            let events = nomination.events(&id, &view, FirstSync::Done);
            let effects = events
                .into_iter()
                .flat_map(|event| nomination.step(event, Duration::from_secs(1), 0));
            effects.collect()
        };
        feed(&mut nomination, &first);
        let mut still = spec("beijing");
        still["datacenters"] = json!(["bei*"]);
        let second = edited(&first, still, 2);
        assert_eq!(feed(&mut nomination, &second), []);
        assert!(nomination.live_change().is_some());
        let effects = feed(&mut nomination, &edited(&second, spec("shanghai"), 3));
        assert!(effects.contains(&NominationEffect::StopSink), "{effects:?}");
    }

    #[test]
    fn claim_from_before_restart_can_be_released() {
        let mut nomination = JobNomination::new(node("me"));
        let record = submitted("beijing");
        let claim = Claim {
            incarnation: record.incarnation,
            owner: node("me"),
            epoch: Epoch(3),
            ..Claim::default()
        };
        let claimed = operations::claim(&record, claim.clone());
        nomination.update(&Arc::new(claimed));
        assert_eq!(nomination.own_claim(), Some(claim.clone()));
        let released = Claim {
            is_released: true,
            ..claim
        };
        nomination.update(&Arc::new(operations::claim(&record, released)));
        assert_eq!(nomination.own_claim(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn retry_time_is_reported_only_while_waiting() {
        let clock = Clock::new(|| std::time::UNIX_EPOCH + Duration::from_secs(86_400));
        let error = ErrorReport {
            at: String::new(),
            class: peer_replication::diagnostic::Disposition::Retry,
            ..ErrorReport::fatal(ErrorCode::StatementRefused, "too many", "")
        };
        let standing = RetryStatus {
            attempts: 2,
            attempts_max: 5,
            moves: 0,
            moves_max: None,
            due: clock.now() + Duration::from_millis(2500),
        };
        let waiting = retry_report("a", standing, false, &error, &clock);
        assert_eq!(
            (waiting.next_at.as_deref(), waiting.next_in_ms),
            (Some("1970-01-02T00:00:02.500Z"), 2500)
        );
        let trying = retry_report("a", standing, true, &error, &clock);
        assert_eq!((trying.next_at, trying.next_in_ms), (None, 0));
    }
}
