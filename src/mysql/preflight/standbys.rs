//! Whether a job could go on from the other servers in its `hosts`. Nothing here refuses the job: it runs without them.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use crate::core::check::finding::{Finding, Severity};
use crate::core::error_code::ErrorCode;
use crate::core::job::spec::{DatabaseSpec, JobSpec};
use crate::core::placement::reach::address;
use crate::core::redactable::Redactable;
use crate::core::stream::gtid_set::GtidSet;
use crate::mysql::error::Error;
use crate::mysql::preflight::settings;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat;
use crate::mysql::source::session;

/// How long one of them may take: a small part of what the whole check has.
const INSPECTION_TIME_MAX: Duration = Duration::from_secs(3);

/// What is wrong with a standby, and its fix.
type Obstacle = (Redactable, Redactable);

/// Returns a finding for each server but `chosen`, to which `primary` is connected.
pub(super) async fn check(primary: &mut Session, spec: &JobSpec, chosen: &DatabaseSpec) -> Vec<Finding> {
    let mut others = spec.source.servers();
    others.retain(|server| server != chosen && server.group().is_none());
    let answers = join_all(
        others
            .iter()
            .map(|server| timeout(INSPECTION_TIME_MAX, inspect(server, spec))),
    )
    .await;
    let mut findings = Vec::new();
    for (server, answer) in others.iter().zip(answers) {
        let verdict = match answer {
            Ok(Ok(executed)) => compare(primary, &executed).await,
            Ok(Err(obstacle)) => Err(obstacle),
            Err(_) => Err(("it does not answer".into(), "start it, or take it out of `hosts`".into())),
        };
        let object = format!("standby {}", address(server));
        findings.push(match verdict {
            Ok(()) => Finding::ok(ErrorCode::UnfitStandby, object, "the job can go on there"),
            Err((found, fix)) => Finding::bad(
                Severity::Warn,
                ErrorCode::UnfitStandby,
                object,
                found,
                "a replica that can take over",
                fix,
            ),
        });
    }
    findings
}

/// Returns what a standby has executed, if its settings let a job read it.
async fn inspect(server: &DatabaseSpec, spec: &JobSpec) -> Result<GtidSet, Obstacle> {
    let mut session = session::connect(server).await.map_err(obstacle)?;
    let mut findings = settings::check(&mut session, &spec.sink).await.map_err(obstacle)?;
    findings.extend(super::log_coverage::check(&mut session, spec).await.map_err(obstacle)?);
    let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_replica_updates', 'log_slave_updates') AND Value = 'ON'";
    let logs_updates = session.first::<(String, String)>(sql).await.map_err(obstacle)?.is_some();
    let executed = heartbeat::read(&mut session).await.map_err(obstacle)?.executed;
    session.close().await;
    match findings.into_iter().find(|finding| finding.severity == Severity::Fail) {
        Some(failed) => Err((failed.found.map(|found| format!("{}: {found}", failed.object)), failed.fix)),
        None if logs_updates => Ok(executed),
        None => Err((
            "it does not log what it replicates".into(),
            "start it with log_replica_updates = ON".into(),
        )),
    }
}

/// The primary is asked after the standby, so that what the standby got from it meanwhile does not look errant.
async fn compare(primary: &mut Session, standby: &GtidSet) -> Result<(), Obstacle> {
    let errant = standby.subtract(&heartbeat::read(primary).await.map_err(obstacle)?.executed);
    if errant.is_empty() {
        return Ok(());
    }
    let fix = "look at them with mysqlbinlog: after a failover the job applies them too";
    Err((
        format!("errant transactions, which {} does not have: {errant}", primary.address()).into(),
        fix.into(),
    ))
}

fn obstacle(error: Error) -> Obstacle {
    (error.message(), error.fix())
}
