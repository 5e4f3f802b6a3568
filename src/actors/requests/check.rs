//! `peer check`: asks the peers that can reach a job's databases to check them, and combines the results into one report. It also
//! serves such requests.
//!
//! The checks are read-only and have a timeout. They run on the peer that placement would choose, provided that it can reach the
//! database.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join_all, select_ok};
use futures_util::stream::FuturesOrdered;
use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::actors::peer_context::PeerContext;
use crate::actors::requests::job_overlap::{reference_fault, topology, writers_of_cluster};
use crate::actors::targets;
use crate::core::check::cluster::{self, ProbeResult};
use crate::core::check::finding::Finding;
use crate::core::check::report::{
    CheckPart, CheckReport, CheckRequest, Checks, ClockReading, ConnectFailure, OtherJobs, ReplicaIds, Side, SourceFacts,
};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{Incarnation, JobId, NodeId};
use crate::core::job::record::{HoldKind, JobRecord};
use crate::core::job::spec::{DatabaseSpec, JobSpec, Task, address};
use crate::core::member::{Member, find, name_of, require_link};
use crate::core::placement::ranking::{Outcome, rank};
use crate::core::placement::reach::ServerLogin;
use crate::core::placement::summary::JobRankings;
use crate::core::redactable::Redactable;
use crate::mysql::source::binlog::reader::{replica_uuid, server_id};
use crate::mysql::{credentials, login, preflight};
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// Maximum number of peers that test their connection to the databases. This peer is always included. A higher limit covers more
/// of a large cluster, but causes more logins.
const PEERS_TO_ASK_MAX: usize = 16;
/// Timeout for a peer's connection test of both databases. A hanging connection takes 5 s to fail.
const REACH_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for inspecting the source or the target. It allows for several thousand tables, at a few queries per table.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(12);

/// Timeout for the whole check. The timeout of a command that runs the check is slightly longer.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(REACH_TIMEOUT.as_secs() + 2 * INSPECTION_TIMEOUT.as_secs());

pub(crate) async fn handle_check(me: &PeerContext, question: CheckRequest) -> CheckReport {
    let received_us = me.clock().wall_us();
    let clock = me.clock().clone();
    let now_us = move || clock.wall_us();
    let spec = &question.spec;
    let task = if question.part == CheckPart::Source {
        Task::Source
    } else {
        Task::Sink
    };
    let inspected = match question.part {
        CheckPart::Source | CheckPart::Target | CheckPart::Writers if let Err(error) = credentials::permit(spec, task) => {
            Err(error)
        }
        CheckPart::Reach => Ok(check_reachability(spec).await),
        CheckPart::Source => preflight::check_source(&question, &now_us).await,
        CheckPart::Target => targets::check(&question, &now_us).await,
        CheckPart::Writers => targets::writers(&question).await,
        CheckPart::Certificate(task) => {
            let DatabaseSpec { host, port, .. } = spec.database(task);
            login::server_certificate(host, *port).await.map(|certificate| CheckReport {
                certificate,
                ..CheckReport::default()
            })
        }
    };
    // Failed checks are findings in the report. An error here means that the connection was lost during the inspection.
    let mut report = inspected.unwrap_or_else(|error| {
        let lost = |part| (question.part == part).then(|| preflight::connect_failure(&error));
        CheckReport {
            source_lost: lost(CheckPart::Source),
            target_lost: lost(CheckPart::Target).or_else(|| lost(CheckPart::Writers)),
            ..CheckReport::default()
        }
    });
    report.received_us = received_us;
    report.answered_us = me.clock().wall_us();
    report
}

async fn check_reachability(spec: &JobSpec) -> CheckReport {
    let sources = spec.source.servers();
    let (sources_lost, target_lost) = tokio::join!(
        join_all(sources.iter().map(preflight::probe)),
        targets::try_login(ServerLogin::from_sink(&spec.sink))
    );
    let forbidden = |task| {
        credentials::permit(spec, task).err().map(|error| ConnectFailure {
            fault: error.fault(),
            is_refused: true,
        })
    };
    CheckReport {
        // The source counts as reachable if at least one server in `hosts` is reachable.
        source_lost: sources_lost
            .into_iter()
            .reduce(|first, next| next.and(first))
            .flatten()
            .or_else(|| forbidden(Task::Source)),
        target_lost: target_lost.or_else(|| forbidden(Task::Sink)),
        ..CheckReport::default()
    }
}

/// A peer's check report, and its clock reading relative to this peer's clock.
pub(super) struct PeerResponse {
    pub(super) report: CheckReport,
    clock: ClockReading,
}

/// Checks all prerequisites of a job. `is_known` is true if the job is already in the job table.
pub(crate) async fn check_job(peer: &PeerHandle, spec: &JobSpec, is_known: bool) -> Checks {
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
        checks: Checks::default(),
        readings: vec![(me.name().to_owned(), ClockReading::default())],
    };
    let inspector = cluster::inspector(&placed.source, &reached_by.source);
    let source = round.inspect(Side::Source, inspector, None).await;
    let inspector = cluster::inspector(&placed.sink, &reached_by.target);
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
    let bad_reference = reference_fault(peer.jobs(), spec).map(Finding::from_fault);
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
            checks.add(side, me.name(), [Finding::from_fault(fault)]);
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

fn check_reachable(me: &PeerContext, spec: &JobSpec, task: Task, answers: &[ProbeResult]) -> Finding {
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
    let own = spec.database(task);
    let table = peer.jobs().view();
    let is_unfinished = |record: &&Arc<JobRecord>| record.holds.values().all(|hold| hold.kind != HoldKind::Done);
    let others = table
        .records()
        .filter(|record| record.name != spec.name)
        .filter(is_unfinished);
    let mut counts = OtherJobs::default();
    for other in others.filter_map(|record| record.job_spec()) {
        for database in [Task::Source, Task::Sink].map(|task| other.database(task)) {
            if (&database.host, database.port) == (&own.host, own.port) {
                counts.on_server += 1;
                counts.of_account += u64::from(database.user == own.user);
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
pub(crate) async fn reach_target_through(me: &PeerContext, peer: &NodeId, spec: &JobSpec) -> Result<(), Fault> {
    let answered = ask(me, peer, &CheckRequest::new(CheckPart::Reach, spec), REACH_TIMEOUT).await;
    let answered =
        answered.map_err(|reason| cluster::no_response("target", &name_of(&me.roster().borrow(), peer), &reason).fault())?;
    answered.report.target_lost.map_or(Ok(()), |lost| Err(lost.fault))
}

/// Returns the SHA-256 fingerprint of the certificate of a task's server, as seen by the peers that may run the task. Returns
/// `None` if none of those peers receives a certificate.
pub(crate) async fn server_certificate(me: &PeerContext, spec: &JobSpec, task: Task) -> Option<String> {
    let placed = JobRankings::new(spec, &roster_for_logins(me), None, None);
    let eligible = if task == Task::Source { placed.source } else { placed.sink }.eligible;
    let question = &CheckRequest::new(CheckPart::Certificate(task), spec);
    let asked = eligible.iter().take(PEERS_TO_ASK_MAX);
    let mut answers: FuturesOrdered<_> = asked.map(|(peer, _)| ask(me, peer, question, REACH_TIMEOUT)).collect();
    while let Some(answered) = answers.next().await {
        if let Some(digits) = answered.ok().and_then(|answered| answered.report.certificate) {
            return Some(digits);
        }
    }
    None
}

/// Calls `ask` concurrently for the live peers that meet a task's requirements, whether or not they have room for the task.
/// Returns the first success, or else the last error.
pub(super) async fn ask_any<T, F: Future<Output = Result<T, String>>>(
    me: &PeerContext,
    spec: &JobSpec,
    task: Task,
    ask: impl Fn(NodeId) -> F,
) -> Result<T, String> {
    let ranking = rank(spec, task, &me.roster().borrow());
    let suitable = ranking
        .verdicts
        .iter()
        .filter(|one| !matches!(one.verdict, Outcome::Dead | Outcome::Excluded));
    let attempts: Vec<_> = suitable
        .take(PEERS_TO_ASK_MAX)
        .map(|one| Box::pin(ask(one.peer.clone())))
        .collect();
    if attempts.is_empty() {
        return Err(ranking.unplaced_reason(task));
    }
    select_ok(attempts).await.map(|(answer, _)| answer)
}

/// Runs one part of a check on the given peer, which may be this peer.
pub(super) async fn ask(
    me: &PeerContext,
    peer: &NodeId,
    question: &CheckRequest,
    limit: Duration,
) -> Result<PeerResponse, String> {
    let late = format!("no answer within {} s", limit.as_secs());
    if me.is_self(peer) {
        let report = timeout(limit, handle_check(me, question.clone())).await.map_err(|_| late)?;
        let clock = ClockReading::default();
        return Ok(PeerResponse { report, clock });
    }
    let address = me.address_of(peer).ok_or("there is no direct link to that peer")?;
    let asked_us = me.clock().wall_us();
    let question = Json::new(question.clone());
    let request = Request::Check(question);
    let response = timeout(limit, me.endpoint().request(address, &request))
        .await
        .map_err(|_| late)?;
    let back_us = me.clock().wall_us();
    let report = match response {
        Ok(Response::Checked(report)) => report.into_inner(),
        Ok(_) => return Err("the peer refused the request".to_owned()),
        Err(error) => return Err(error.to_string()),
    };
    let work_us = report.answered_us.saturating_sub(report.received_us);
    // The elapsed time minus the peer's processing time is the network round trip.
    let clock = ClockReading::new(asked_us, report.received_us, back_us.saturating_sub(work_us));
    Ok(PeerResponse { report, clock })
}

struct CheckRun<'a> {
    peer: &'a PeerHandle,
    spec: &'a JobSpec,
    is_known: bool,
    checks: Checks,
    /// The clock readings collected so far, relative to the requesting peer's clock.
    readings: Vec<(String, ClockReading)>,
}

impl CheckRun<'_> {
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
            self.checks.add(side, &name, [Finding::from_fault(forbidden.clone())]);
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

/// Returns the answer, or an error if the connection to the database was lost during the check.
pub(super) fn require_connected(answered: PeerResponse) -> Result<PeerResponse, String> {
    let report = &answered.report;
    match report.source_lost.as_ref().or(report.target_lost.as_ref()) {
        Some(lost) => Err(lost.fault.found.to_string()),
        None => Ok(answered),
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
