//! `peer check`: asks the peers that can reach a job's databases to check them, and combines the results into one report.
//! `check_request` sends and serves the individual requests.
//!
//! The checks are read-only and have a timeout. They run on the peer that placement would choose, provided that it can reach the
//! database.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesOrdered;
use peer_cluster::access::Role;
use peer_cluster::check::cluster::{self, ProbeResult};
use peer_cluster::job_table::{HoldKind, JobRecord};
use peer_cluster::membership::member::{Member, find, name_of, require_link};
use peer_cluster::placement::ranking::{Ranking, rank};
use peer_cluster::placement::{Candidates, JobRankings, PEERS_TO_ASK_MAX, database_peers};
use peer_mysql::source::binlog::{replica_uuid, server_id};
use peer_replication::check::{
    CheckPart, CheckRequest, Checks, ClockReading, ConnectFailure, OnMissingTables, OtherJobs, ReplicaIds, SourceFacts,
};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Side};
use peer_replication::ids::{Incarnation, JobId, NodeId};
use peer_replication::job::database::{DatabaseSpec, address};
use peer_replication::job::{JobSpec, Task};

use crate::actors::handle::PeerHandle;
use crate::actors::peer_context::PeerContext;
use crate::actors::requests::check_request::{INSPECTION_TIMEOUT, REACH_TIMEOUT, ask, require_connected};
use crate::actors::requests::job_overlap::{reference_fault, topology, writers_of_cluster};

/// Checks all prerequisites of a job. `is_known` is true if the job is already in the job table.
pub(crate) async fn check_job(peer: &PeerHandle, spec: &JobSpec, is_known: bool) -> Checks {
    check_job_with(peer, spec, is_known, OnMissingTables::Warn).await
}

pub(crate) async fn check_job_with(
    peer: &PeerHandle,
    spec: &JobSpec,
    is_known: bool,
    on_missing_tables: OnMissingTables,
) -> Checks {
    let me = peer.me();
    if let Some(unchecked) = check_links_from_here(me, spec) {
        return unchecked;
    }
    let mut roster = roster_for_logins(me);
    let reached_by = probe_peers(me, spec, &roster).await;
    record_reachability(&mut roster, &address(&spec.source.endpoint), &reached_by.source);
    record_reachability(&mut roster, &address(spec.sink.endpoint()), &reached_by.target);
    let placed = JobRankings::new(spec, &roster, None, None);
    let mut round = CheckRun {
        peer,
        spec,
        is_known,
        on_missing_tables,
        checks: Checks::default(),
        readings: vec![(me.name().to_owned(), ClockReading::default())],
    };
    let inspector = round.choose_inspector(Side::Source, &placed.source, &reached_by.source);
    let source = round.inspect(Side::Source, inspector, None).await;
    let inspector = round.choose_inspector(Side::Target, &placed.sink, &reached_by.target);
    round.inspect(Side::Target, inspector, source).await;
    let sinks = rank(spec, Task::Sink, &me.roster().borrow());
    let of_cluster = [
        check_reachable(me, spec, Task::Source, &reached_by.source),
        check_reachable(me, spec, Task::Sink, &reached_by.target),
        cluster::check_placement(Task::Source, &placed.source, &reached_by.source),
        cluster::check_link(&sinks).unwrap_or_else(|| cluster::check_placement(Task::Sink, &placed.sink, &reached_by.target)),
    ];
    let CheckRun {
        mut checks, readings, ..
    } = round;
    checks.add(Side::Cluster, me.name(), of_cluster);
    let bad_reference = reference_fault(peer.jobs(), spec);
    checks.add(Side::Cluster, me.name(), bad_reference);
    checks.add(Side::Cluster, me.name(), cluster::check_clock_skew(&readings));
    checks
}

/// Returns a failure if this peer has no direct link to any peer that could check one of the databases.
fn check_links_from_here(me: &PeerContext, spec: &JobSpec) -> Option<Checks> {
    let roster = me.roster().borrow().clone();
    [(Task::Source, Side::Source), (Task::Sink, Side::Target)]
        .into_iter()
        .find_map(|(task, side)| {
            let eligible = rank(spec, task, &roster).eligible;
            let fault = eligible
                .iter()
                .map(|(peer, _)| require_link(&roster, peer))
                .reduce(Result::or)?
                .err()?;
            let mut checks = Checks::default();
            checks.add(side, me.name(), [fault]);
            Some(checks)
        })
}

/// Returns the roster without the published secrets and cut links, to rank the peers for one database at a time. A check tries
/// each login itself, which also covers a secret that was set a moment ago.
fn roster_for_logins(me: &PeerContext) -> Vec<Member> {
    let mut roster = me.roster().borrow().to_vec();
    for member in &mut roster {
        member.secrets = None;
        member.unreachable.clear();
    }
    roster
}

fn check_reachable(me: &PeerContext, spec: &JobSpec, task: Task, answers: &[ProbeResult]) -> Diagnostic {
    let ranking = rank(spec, task, &me.roster().borrow());
    cluster::check_reachable(task, &address(spec.database(task)), &ranking, answers)
}

/// Returns the replica server ids with which the job reads, or would read, its source's binlog.
fn replica_ids(peer: &PeerHandle, spec: &JobSpec) -> ReplicaIds {
    let table = peer.jobs().view();
    let known = table.get(&spec.name);
    let incarnation = known.map_or(1, |record| record.incarnation.0 + u64::from(!record.is_alive()));
    let job = JobId::new(spec.name.clone(), Incarnation(incarnation));
    ReplicaIds {
        server_id: server_id(peer.me().cluster_id(), &job, 0),
        uuid: replica_uuid(peer.me().cluster_id(), &job, 0),
    }
}

/// Counts the other unfinished jobs that use the database of one of the job's tasks.
fn other_jobs(peer: &PeerHandle, spec: &JobSpec, task: Task) -> OtherJobs {
    let own = spec.servers(task);
    let is_own = |server: &DatabaseSpec| own.iter().any(|own| (&own.host, own.port) == (&server.host, server.port));
    let table = peer.jobs().view();
    let is_unfinished = |record: &&Arc<JobRecord>| record.holds.values().all(|hold| hold.kind != HoldKind::Done);
    let others = table
        .records()
        .filter(|record| record.name != spec.name)
        .filter(is_unfinished);
    let mut counts = OtherJobs::default();
    for other in others.filter_map(|record| record.job_spec()) {
        for side in [Task::Source, Task::Sink] {
            if other.servers(side).iter().any(is_own) {
                counts.on_server += 1;
                counts.of_account += u64::from(other.database(side).user == spec.database(task).user);
            }
        }
    }
    counts
}

async fn probe_peers(me: &PeerContext, spec: &JobSpec, roster: &[Member]) -> Reachability {
    let live = roster.iter().filter(|member| member.is_live());
    let (own, others): (Vec<&Member>, Vec<&Member>) = live.partition(|member| member.is_self);
    let asked = own.into_iter().chain(others).take(PEERS_TO_ASK_MAX);
    let question = &CheckRequest::new(CheckPart::Reach, spec);
    let answers = join_all(asked.map(|member| async move {
        let answered = ask(me, &member.id, question, REACH_TIMEOUT).await;
        (member, answered)
    }));
    let mut reached_by = Reachability::default();
    for (member, answered) in answers.await {
        let (source, target) = match answered {
            Ok(answered) => (text(answered.report.source_lost), text(answered.report.target_lost)),
            Err(reason) => (Some((reason.clone().into(), false)), Some((reason.into(), false))),
        };
        let reach = |lost: Option<(Redactable, bool)>| ProbeResult {
            peer: member.id.clone(),
            name: member.name.clone(),
            is_refused: lost.as_ref().is_some_and(|(_, is_refused)| *is_refused),
            fault: lost.map(|(reason, _)| reason),
        };
        reached_by.source.push(reach(source));
        reached_by.target.push(reach(target));
    }
    // Once a database's site is known, it is no fault that the ineligible peers of other sites cannot log in.
    for (task, results) in [(Task::Source, &mut reached_by.source), (Task::Sink, &mut reached_by.target)] {
        let ranking = rank(spec, task, &me.roster().borrow());
        let site = |one: &ProbeResult| find(roster, &one.peer).map(|member| &member.datacenter);
        let sites: Vec<_> = results.iter().filter(|one| one.fault.is_none()).map(site).collect();
        results.retain(|one| sites.is_empty() || sites.contains(&site(one)) || ranking.rank_of(&one.peer).is_some());
    }
    reached_by
}

/// Tests the login to a job's target from the given peer.
///
/// # Errors
/// That peer does not respond, or cannot log in.
pub(crate) async fn reach_target_through(me: &PeerContext, peer: &NodeId, spec: &JobSpec) -> Result<(), Diagnostic> {
    let answered = ask(me, peer, &CheckRequest::new(CheckPart::Reach, spec), REACH_TIMEOUT).await;
    let answered = answered.map_err(|reason| cluster::no_response("target", &name_of(&me.roster().borrow(), peer), &reason))?;
    answered.report.target_lost.map_or(Ok(()), |lost| Err(lost.fault))
}

/// Returns the SHA-256 fingerprint of the certificate of a task's server, as seen by the peers that may run the task. Returns
/// `None` if none of those peers receives a certificate.
pub(crate) async fn server_certificate(me: &PeerContext, spec: &JobSpec, task: Task) -> Option<String> {
    let peers = database_peers(spec, task, &roster_for_logins(me), Candidates::Eligible, &[]).ok()?;
    let question = &CheckRequest::new(CheckPart::Certificate(task), spec);
    let mut answers: FuturesOrdered<_> = peers.iter().map(|peer| ask(me, peer, question, REACH_TIMEOUT)).collect();
    while let Some(answered) = answers.next().await {
        if let Some(digits) = answered.ok().and_then(|answered| answered.report.certificate) {
            return Some(digits);
        }
    }
    None
}

struct CheckRun<'a> {
    peer: &'a PeerHandle,
    spec: &'a JobSpec,
    is_known: bool,
    on_missing_tables: OnMissingTables,
    checks: Checks,
    /// The clock readings collected so far, relative to the requesting peer's clock.
    readings: Vec<(String, ClockReading)>,
}

impl CheckRun<'_> {
    /// Only an admin may inspect a database through a peer that the job excludes, because the login may lead to another
    /// database there. For other callers, that is a failure, so that they cannot avoid the checks by excluding every peer.
    fn choose_inspector(&mut self, side: Side, ranking: &Ranking, answers: &[ProbeResult]) -> Option<NodeId> {
        let any_peer = cluster::inspector(ranking, answers)?;
        if self.peer.caller().has_role(Role::Admin) {
            return Some(any_peer);
        }
        let suitable: Vec<ProbeResult> = answers.iter().filter(|one| ranking.meets_rules(&one.peer)).cloned().collect();
        let inspector = cluster::inspector(ranking, &suitable);
        if inspector.is_none() {
            let fault = Diagnostic::new(
                ErrorCode::DatabasesNewToCaller,
                format!("{} of job {}", side.as_str(), self.spec.name),
                "no peer that may run the task can reach the database",
                "a peer that meets the job's constraints and can log in",
                "correct the constraints, or have an admin submit the job",
            );
            self.checks.add(side, self.peer.name(), [fault]);
        }
        inspector
    }

    /// Asks the peer `inspector` to inspect the source or the target, and returns any facts found about the source. Does nothing
    /// if `inspector` is `None`, because `check_job` already reports that no suitable peer exists.
    async fn inspect(&mut self, side: Side, inspector: Option<NodeId>, source: Option<SourceFacts>) -> Option<SourceFacts> {
        let inspector = inspector?;
        let name = name_of(&self.peer.me().roster().borrow(), &inspector);
        let part = if side == Side::Source {
            CheckPart::Source
        } else {
            CheckPart::Target
        };
        let own = source.as_ref().map(|source| source.job_tables(self.spec)).unwrap_or_default();
        let topology = topology(self.peer.jobs(), self.spec, &own).await;
        self.checks.add(side, self.peer.name(), topology.duplicate_path);
        let question = CheckRequest {
            source,
            is_known: self.is_known,
            on_missing_tables: self.on_missing_tables,
            writers: writers_of_cluster(self.peer.jobs(), self.spec, &own).await,
            rings: topology.rings,
            guarded: topology.guarded,
            visible: self.peer.caller().jobs().clone(),
            replica: Some(replica_ids(self.peer, self.spec)),
            other_jobs: other_jobs(
                self.peer,
                self.spec,
                if side == Side::Source { Task::Source } else { Task::Sink },
            ),
            ..CheckRequest::new(part, self.spec)
        };
        let answered = ask(self.peer.me(), &inspector, &question, INSPECTION_TIMEOUT).await;
        let lost = answered
            .iter()
            .flat_map(|answered| answered.report.source_lost.iter().chain(&answered.report.target_lost));
        if let Some(forbidden) = lost
            .map(|lost| &lost.fault)
            .find(|fault| matches!(fault.code, ErrorCode::SecretUseForbidden | ErrorCode::MaskKeyUnusable))
        {
            self.checks.add(side, &name, [forbidden.clone()]);
            return None;
        }
        let answered = match answered.and_then(require_connected) {
            Ok(answered) => answered,
            Err(reason) => {
                let lost = cluster::no_response(side.as_str(), &name, &reason);
                self.checks.add(Side::Cluster, &name, [lost]);
                return None;
            }
        };
        if let Some(clock) = answered.report.clock {
            self.readings
                .push((format!("the {}", side.as_str()), clock.chain(answered.clock)));
        }
        if !self.peer.me().is_self(&inspector) {
            self.readings.push((name.clone(), answered.clock));
        }
        self.checks.add(side, &name, answered.report.findings);
        answered.report.source
    }
}

#[derive(Default)]
struct Reachability {
    source: Vec<ProbeResult>,
    target: Vec<ProbeResult>,
}

fn text(lost: Option<ConnectFailure>) -> Option<(Redactable, bool)> {
    lost.map(|lost| {
        let fault = lost.fault;
        // Include the suggested fix only for problems with secrets, which are specific to this peer. For an unreachable database,
        // every peer would repeat the same advice.
        let found = if fault.code.is_secret_error() {
            format!("{} {}; {}", fault.code, fault.found, fault.fix).into()
        } else {
            fault.found
        };
        (found, lost.is_refused)
    })
}

/// Copies the connection test results into the roster, for constraints on `attr.reach.…`. This is needed because peers do not
/// probe the databases of a job that is not running.
fn record_reachability(roster: &mut [Member], address: &str, reached_by: &[ProbeResult]) {
    for member in roster {
        let is_reached = reached_by.iter().any(|one| one.peer == member.id && one.fault.is_none());
        if is_reached {
            member.attributes.insert(format!("reach.{address}"), "true".to_owned());
        }
    }
}
