//! Sends one `CheckRequest` to a peer, which may be this one, and handles such requests.

use std::time::Duration;

use peer_flow::login::credentials::undefined_secrets;
use peer_mysql::connector::Connector;
use peer_mysql::{connector::credentials, preflight, protocol::login};
use peer_replication::check::{CheckPart, CheckReport, CheckRequest, ClockReading, ConnectFailure};
use peer_replication::diagnostic::ErrorCode;
use peer_replication::ids::NodeId;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::job::{JobSpec, Task};
use peer_replication::secret::SecretUse;
use peer_replication::wire::Json;
use tokio::time::timeout;

use crate::actors::peer_context::PeerContext;
use crate::actors::targets;
use crate::transport::message::{Request, Response};

/// Timeout for a peer's connection test of both databases. A hanging connection takes 5 s to fail.
pub(super) const REACH_TIMEOUT: Duration = Duration::from_secs(6);

/// Timeout for inspecting the source or the target. It allows for several thousand tables, at a few queries per table.
pub(super) const INSPECTION_TIMEOUT: Duration = Duration::from_secs(12);

/// Timeout for the whole check. The timeout of a command that runs the check is slightly longer.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(REACH_TIMEOUT.as_secs() + 2 * INSPECTION_TIMEOUT.as_secs());

pub(crate) async fn handle_check(me: &PeerContext, question: CheckRequest) -> CheckReport {
    let received_us = me.clock().wall_us();
    let clock = me.clock().clone();
    let now_us = move || clock.wall_us();
    let connector = me.connector();
    let spec = &question.spec;
    let task = if question.part == CheckPart::Source {
        Task::Source
    } else {
        Task::Sink
    };
    let inspected = match question.part {
        CheckPart::Source | CheckPart::Target | CheckPart::Writers
            if let Err(error) = credentials::permit(connector, spec, task) =>
        {
            Err(error)
        }
        CheckPart::Reach => Ok(check_reachability(connector, spec).await),
        CheckPart::Source => preflight::check_source(connector, &question, &now_us).await,
        CheckPart::Target => targets::check(connector, &question, &now_us).await,
        CheckPart::Writers => targets::writers(connector, &question).await,
        CheckPart::Secrets(task) => connector.database(spec.database(task)).resolve().map(|database| CheckReport {
            missing_secrets: undefined_secrets(connector.secrets(), &database, spec.secret_names(task)),
            ..CheckReport::default()
        }),
        CheckPart::Browse(Task::Source) => preflight::source_catalog(connector, spec).await.map(|catalog| CheckReport {
            catalog: Some(catalog),
            ..CheckReport::default()
        }),
        CheckPart::Browse(Task::Sink) => {
            match credentials::permit_use(&connector.database(spec.sink.endpoint()), SecretUse::Write) {
                Ok(_) => Ok(CheckReport {
                    target_lost: targets::try_target(connector, &spec.sink).await,
                    ..CheckReport::default()
                }),
                Err(error) => Err(error),
            }
        }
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
        let lost = |parts: &[CheckPart]| parts.contains(&question.part).then(|| preflight::connect_failure(&error));
        CheckReport {
            source_lost: lost(&[CheckPart::Source, CheckPart::Browse(Task::Source)]),
            target_lost: lost(&[CheckPart::Target, CheckPart::Writers, CheckPart::Browse(Task::Sink)]),
            ..CheckReport::default()
        }
    });
    report.received_us = received_us;
    report.answered_us = me.clock().wall_us();
    report
}

async fn check_reachability(connector: &Connector, spec: &JobSpec) -> CheckReport {
    let (source_lost, target_lost) = tokio::join!(
        targets::try_logins(connector, spec.source.servers()),
        targets::try_target(connector, &spec.sink)
    );
    let forbidden = |task| {
        credentials::permit(connector, spec, task).err().map(|error| ConnectFailure {
            fault: error.diagnostic(),
            is_refused: true,
        })
    };
    CheckReport {
        source_lost: source_lost.or_else(|| forbidden(Task::Source)),
        target_lost: match (target_lost, forbidden(Task::Sink)) {
            // Unlike the login, the permission check knows that the missing secret must allow writing.
            (Some(lost), Some(ConnectFailure { fault, .. })) if fault.code == ErrorCode::SecretMissing => {
                Some(ConnectFailure { fault, ..lost })
            }
            (lost, forbidden) => lost.or(forbidden),
        },
        ..CheckReport::default()
    }
}

/// A peer's check report, and its clock reading relative to this peer's clock.
pub(super) struct PeerResponse {
    pub(super) report: CheckReport,
    pub clock: ClockReading,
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

/// Returns the answer, or an error if the connection to the database was lost during the check.
pub(super) fn require_connected(answered: PeerResponse) -> Result<PeerResponse, String> {
    let report = &answered.report;
    match report.source_lost.as_ref().or(report.target_lost.as_ref()) {
        Some(lost) => Err(lost.fault.found.to_string()),
        None => Ok(answered),
    }
}
