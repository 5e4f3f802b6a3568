//! Authorizes and audits requests from other peers that use this machine's secrets
//! (docs/operations/security.md#isolation-between-sites).

use std::sync::Arc;
use std::time::Duration;

use peer_cluster::access::{AuditEntry, Caller, Introducer};
use peer_cluster::job_table::JobRecord;
use peer_replication::check::CheckPart;
use peer_replication::cutover::ServerCommand;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{JobName, NodeId};
use peer_replication::job::JobSpec;
use peer_replication::job::document::from_document;
use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::transport::message::Request;

/// How long a request waits for an unknown job to appear in this peer's job table.
const TABLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Looks up a job in this peer's own job table. Requests only name a job, so the sender cannot choose which servers this peer
/// connects to.
pub(crate) async fn known_job(peer: &PeerHandle, job: &JobName) -> Result<(Arc<JobRecord>, JobSpec), Diagnostic> {
    let mut table = peer.jobs().watch();
    let arrival = table.wait_for(|table| table.get(job).is_some_and(|record| record.is_alive()));
    drop(timeout(TABLE_TIMEOUT, arrival).await);
    let known = peer
        .jobs()
        .view()
        .get(job)
        .and_then(|record| Some((Arc::clone(record), record.job_spec()?)));
    known.ok_or_else(|| {
        Diagnostic::new(
            ErrorCode::NoPeerForDatabase,
            format!("job {job}"),
            format!("peer {} does not know the job", peer.name()),
            "a job that is in that peer's job table",
            "No action needed if the job was just submitted. Otherwise, check `peer members`.",
        )
    })
}

/// Whether this peer's job table has a matching live version of the job, or receives one in time.
pub(crate) async fn has_version(peer: &PeerHandle, job: &JobName, matches: impl Fn(JobSpec) -> bool) -> bool {
    let mut table = peer.jobs().watch();
    let arrival = table.wait_for(|table| {
        let mut versions = table.get(job).into_iter().flat_map(|record| record.spec.values());
        versions.any(|entry| from_document(&entry.spec).is_ok_and(&matches))
    });
    matches!(timeout(TABLE_TIMEOUT, arrival).await, Ok(Ok(_)))
}

/// Returns a request's action and job, for the audit log. `None` if the request uses no secret, or only tests a login.
pub(crate) fn audit_subject(request: &Request) -> Option<(&'static str, JobName)> {
    Some(match request {
        Request::ExamineSource(spec) | Request::PlanTables(spec) => ("read-definitions", spec.name.clone()),
        Request::Check(question) if question.part != CheckPart::Reach => ("check", question.spec.name.clone()),
        Request::InspectTarget { job } => ("read-conflicts", job.clone()),
        Request::DigestRows { job, .. } => ("read-rows", job.clone()),
        Request::Verify { job, order } if order.is_some() => ("verify", job.clone()),
        Request::OrderServer { job, order, .. } if **order != ServerCommand::Inspect => (order.name(), job.clone()),
        _ => return None,
    })
}

/// Writes another peer's request to the audit log. `key` is the key that authenticated the request's connection.
pub(crate) async fn audit(
    peer: &PeerHandle,
    sender: &NodeId,
    key: &Introducer,
    action: &str,
    job: JobName,
    refusal: Option<&Diagnostic>,
) {
    let caller = Caller::other_peer(sender, key, &peer.view().roster);
    let entry = AuditEntry {
        at: peer.now_rfc3339(),
        peer: peer.name().to_owned(),
        ..AuditEntry::new(&caller, action, "", "").for_job(Some(job).filter(JobName::is_valid))
    };
    let entry = match refusal {
        Some(fault) => entry.refused(&format!("{} {}", fault.code, fault.found)),
        None => entry,
    };
    peer.access().audit.log_peer_request(entry).await;
}
