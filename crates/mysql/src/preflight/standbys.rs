//! Checks whether a job could fail over to the other servers in its `hosts` list. These findings never block the job, because it
//! can run without standbys.

use std::time::Duration;

use futures_util::future::join_all;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Severity, Side};
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, Task};
use peer_replication::topology::{GroupMembership, Purpose, ServerProbe, choose, standby_flaw};
use tokio::time::timeout;

use crate::connector::Database;
use crate::error::Error;
use crate::preflight::settings;
use crate::session::Session;
use crate::source::session;
use crate::topology::{self, ProbeDepth};

/// Timeout for inspecting one standby. It is a small fraction of the timeout for the whole check.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// What is wrong with a standby, and its fix.
type StandbyProblem = (Redactable, Action);

/// Returns a finding for each of a task's servers except the one that `primary` is connected to.
pub(crate) async fn check(primary: &mut Session, spec: &JobSpec, task: Task) -> Vec<Diagnostic> {
    let chosen = primary.database().clone();
    let mut others = spec.servers(task);
    others.retain(|server| server != chosen.spec() && server.group().is_none());
    let others: Vec<Database> = others.iter().map(|server| chosen.connector().database(server)).collect();
    let answers = join_all(
        others
            .iter()
            .map(|server| timeout(INSPECTION_TIMEOUT, inspect(server, spec, task))),
    )
    .await;
    let listed: Vec<ServerProbe> = answers.iter().flatten().flatten().cloned().collect();
    let mut findings = Vec::new();
    for (server, answer) in others.iter().zip(answers) {
        let verdict = match answer {
            Ok(Ok(standby)) => compare(primary, &standby, &listed).await,
            Ok(Err(obstacle)) => Err(obstacle),
            Err(_) => Err((
                "the server does not respond".into(),
                "start the server, or remove it from `hosts`".into(),
            )),
        };
        let object = format!("standby {}", address(server));
        let check = Check::new(ErrorCode::UnfitStandby, &object);
        findings.push(match verdict {
            Ok(()) => check.ok("the job can fail over to this server"),
            Err((found, fix)) => check.warn(found, "a replica that can take over", fix),
        });
    }
    findings
}

/// Returns a standby's probe, or an obstacle if the task could not use that standby.
async fn inspect(server: &Database, spec: &JobSpec, task: Task) -> Result<ServerProbe, StandbyProblem> {
    let mut session = session::connect(server).await.map_err(classify_problem)?;
    let probe = topology::read(&mut session, &Purpose::Read, ProbeDepth::Comparison).await;
    let probe = probe.map_err(classify_problem)?;
    if let Some(grant) = &probe.missing_grant {
        let fix = Action::sql(grant.clone()).note("Run this on the primary.");
        return Err(("the account may not ask for the server's role".into(), fix));
    }
    choose(&probe.clone().into(), &Purpose::Read).map_err(|refusal| (refusal.found, refusal.fix))?;
    match task {
        Task::Source => check_binary_log(&mut session, spec).await?,
        Task::Sink => check_session_settings(&mut session).await?,
    }
    session.close().await;
    Ok(probe)
}

/// Unlike privileges, a server's variables are not replicated.
async fn check_session_settings(session: &mut Session) -> Result<(), StandbyProblem> {
    let failed = settings::check_timestamp_defaults(session).await.map_err(classify_problem)?;
    failed.map_or(Ok(()), |failed| {
        Err((failed.finding(), failed.fix.at(Side::Target, session.address())))
    })
}

async fn check_binary_log(session: &mut Session, spec: &JobSpec) -> Result<(), StandbyProblem> {
    let mut findings = settings::check(session, spec).await.map_err(classify_problem)?;
    let coverage = crate::preflight::LogCoverage::read(session, spec.has_loop_guard()).await;
    findings.extend(coverage.map_err(classify_problem)?.findings(spec));
    let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_replica_updates', 'log_slave_updates') AND Value = 'ON'";
    let logs_updates = session
        .first::<(String, String)>(sql)
        .await
        .map_err(classify_problem)?
        .is_some();
    match findings.into_iter().find(|finding| finding.severity == Severity::Fail) {
        Some(failed) => Err((failed.finding(), failed.fix)),
        None if logs_updates => Ok(()),
        None => Err((
            "the server does not write replicated changes to its binary log".into(),
            "start the server with log_replica_updates = ON".into(),
        )),
    }
}

/// Checks how a standby follows the primary. The primary is queried last, so that transactions replicated in the meantime do
/// not look errant.
async fn compare(primary: &mut Session, standby: &ServerProbe, listed: &[ServerProbe]) -> Result<(), StandbyProblem> {
    let head = topology::read(primary, &Purpose::Read, ProbeDepth::Comparison).await;
    let head = head.map_err(classify_problem)?;
    let errant = standby.executed.subtract(&head.executed);
    // The members of a group or cluster agree on every transaction, but Galera's nodes may number them differently.
    if errant.is_empty() || standby.membership != GroupMembership::None {
        let flaw = standby_flaw(standby, &head, listed);
        return flaw.map_or(Ok(()), |(finding, fix)| Err((finding.into(), fix.into())));
    }
    let fix = "inspect these transactions with mysqlbinlog, because they take effect after a failover";
    Err((
        format!("errant transactions, which {} does not have: {errant}", primary.address()).into(),
        fix.into(),
    ))
}

fn classify_problem(error: Error) -> StandbyProblem {
    (error.message(), error.fix())
}
