//! Keeps the open findings of comparisons in the job table. Only the peer that compares a job writes them.

use peer_cluster::alert::OpenFindings;
use peer_cluster::job_table::Register;
use peer_replication::ids::JobId;
use peer_replication::scope::JobScope;
use peer_replication::verify::{NewNames, VerifyReport};
use tracing::warn;

use crate::actors::handle::PeerHandle;

/// Returns the findings as the job table has them.
pub(super) fn stored(peer: &PeerHandle, job: &JobId) -> OpenFindings {
    peer.record(&job.name)
        .and_then(|record| OpenFindings::of(&record))
        .unwrap_or_default()
}

/// Returns the findings as the next `update` will store them.
pub(crate) fn current(peer: &PeerHandle, job: &JobId) -> OpenFindings {
    let mut findings = stored(peer, job);
    findings.release_names(&new_names(peer, job));
    findings
}

/// A peer that has not run the job's sink knows of no new name.
pub(super) fn new_names(peer: &PeerHandle, job: &JobId) -> NewNames {
    peer.me()
        .table_stats()
        .get(job)
        .map(|stats| stats.new_names())
        .unwrap_or_default()
}

/// Stores the `current` findings, which another peer could not derive after a takeover.
pub(super) async fn store_current(peer: &PeerHandle, job: &JobId) {
    update(peer, job, |_| {}).await;
}

/// Returns false if the job table could not be written.
pub(super) async fn record(peer: &PeerHandle, job: &JobId, report: &VerifyReport) -> bool {
    record_verdicts(peer, job, report);
    update(peer, job, |findings| {
        findings.record(report, &peer.now_rfc3339(), &new_names(peer, job))
    })
    .await
}

/// Updates the verdicts that `peer status JOB --tables` shows. The comparison need not have ended.
pub(super) fn record_verdicts(peer: &PeerHandle, job: &JobId, report: &VerifyReport) {
    if let Some(stats) = peer.me().table_stats().get(job) {
        stats.record_verdicts(report);
    }
}

/// Whether the job's sink has completed all copies and resyncs of `scope`; `None` if it does not run on this peer.
pub(super) async fn has_copied(peer: &PeerHandle, job: &JobId, scope: &JobScope) -> Option<bool> {
    let sink = peer.reports().ask(&job.name, peer.node()).await?.sink?;
    Some(sink.has_copied(scope))
}

/// Applies `change` to the `current` findings, and stores them. Returns false if the job table could not be written.
pub(super) async fn update(peer: &PeerHandle, job: &JobId, change: impl FnOnce(&mut OpenFindings)) -> bool {
    let _writing = peer.verifications().lock_findings().await;
    let next = stored(peer, job).changed(|findings| {
        findings.release_names(&new_names(peer, job));
        change(findings);
    });
    let Some(next) = next else {
        return true;
    };
    if let Err(error) = peer.jobs().publish(&job.name, next.write(job.incarnation)).await {
        warn!(job = %job, %error, "cannot record the comparison result for status and alerts");
        return false;
    }
    true
}
