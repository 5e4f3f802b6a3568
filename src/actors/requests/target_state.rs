//! Reads a job's state from its target, directly or through another peer that can reach the target.
//!
//! The request is read-only and has a timeout.

use std::time::Duration;

use futures_util::future::join_all;
use peer_cluster::job_table::JobRecord;
use peer_cluster::placement::{Candidates, database_peers};
use peer_flow::sink::OwnershipStore;
use peer_replication::apply::TargetInspection;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::{JobSpec, Task};
use tokio::time::timeout;

use crate::actors::peer_context::PeerContext;
use crate::actors::targets::TargetOwnership;
use crate::transport::message::{Request, Response};

/// Timeout for inspecting the target. It is well below the 10 s command timeout, to leave time for asking other peers if the
/// target is unreachable from here.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the other peers, which are asked concurrently.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of peers to ask when this peer cannot reach the target.
const OTHERS_MAX: usize = 5;

/// Returns the job's state as stored on its target.
///
/// # Errors
/// Neither this peer nor any of the peers it asked can reach the target. The error is the one from this peer's own attempt.
pub(crate) async fn inspect_target(me: &PeerContext, record: &JobRecord, spec: &JobSpec) -> Result<TargetInspection, Diagnostic> {
    let own = match inspect_locally(me, record, spec).await {
        Ok(inspection) => return Ok(inspection),
        Err(fault) => fault,
    };
    let roster = me.roster().borrow().clone();
    let eligible = database_peers(spec, Task::Sink, &roster, Candidates::Eligible, &[]).unwrap_or_default();
    let others = eligible.into_iter().filter(|id| !me.is_self(id)).take(OTHERS_MAX);
    let question = &Request::InspectTarget {
        job: record.name.clone(),
    };
    let answers = others.map(|id| async move {
        match me.request(&id, question, OTHERS_TIMEOUT).await? {
            Response::TargetSeen(inspection) => Some(inspection.into_inner()),
            // That peer does not reach the target either.
            _ => None,
        }
    });
    join_all(answers).await.into_iter().flatten().next().ok_or(own)
}

/// Like [`inspect_target`], but without asking other peers.
pub(crate) async fn inspect_locally(
    me: &PeerContext,
    record: &JobRecord,
    spec: &JobSpec,
) -> Result<TargetInspection, Diagnostic> {
    let job = record.job_id();
    let target = TargetOwnership::new(me.connector(), &spec.sink);
    match timeout(INSPECTION_TIMEOUT, target.inspect_progress(&job)).await {
        Ok(Ok(seen)) => Ok(seen),
        Ok(Err(error)) => Err(fault(&job.name.0, error.found)),
        Err(_) => Err(fault(&job.name.0, format!("no answer within {INSPECTION_TIMEOUT:?}"))),
    }
}

fn fault(job: &str, found: impl Into<Redactable>) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::TargetUnreadable,
        format!("target of job {job}"),
        found,
        "a target that one of the job's peers can reach",
        "try again when the target is available, or use --address to query a peer that can reach it",
    )
}
