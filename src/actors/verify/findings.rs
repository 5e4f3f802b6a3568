//! Keeps the open findings of comparisons in the job table. Only the peer that compares a job writes them.

use tracing::warn;

use crate::actors::handle::PeerHandle;
use crate::core::alert::open_findings::OpenFindings;
use crate::core::ids::JobId;
use crate::core::job::register::Register;
use crate::core::scope::job_scope::JobScope;
use crate::core::verify::report::VerifyReport;

pub(super) fn current(peer: &PeerHandle, job: &JobId) -> OpenFindings {
    peer.record(&job.name)
        .and_then(|record| OpenFindings::of(&record))
        .unwrap_or_default()
}

/// Returns false if the job table could not be written.
pub(super) async fn record(peer: &PeerHandle, job: &JobId, report: &VerifyReport) -> bool {
    update(peer, job, |findings| findings.record(report, &peer.now_rfc3339())).await
}

/// Whether the job's sink has completed all copies and resyncs of `scope`; `None` if it does not run on this peer.
pub(super) async fn has_copied(peer: &PeerHandle, job: &JobId, scope: &JobScope) -> Option<bool> {
    let sink = peer.reports().ask(&job.name, peer.node()).await?.sink?;
    Some(sink.has_copied(scope))
}

/// Returns false if the job table could not be written.
pub(super) async fn update(peer: &PeerHandle, job: &JobId, change: impl FnOnce(&mut OpenFindings)) -> bool {
    let _writing = peer.verifications().lock_findings().await;
    let Some(next) = current(peer, job).changed(change) else {
        return true;
    };
    if let Err(error) = peer.jobs().publish(&job.name, next.write(job.incarnation)).await {
        warn!(job = %job, %error, "cannot record the comparison result for status and alerts");
        return false;
    }
    true
}
