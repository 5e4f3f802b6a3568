//! Compares a job's tables after its target has failed over to a former replica, whose filters may have dropped rows.

use std::time::Duration;

use peer_mysql::connector::credentials;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId};
use peer_replication::job::{JobSpec, Task};
use peer_replication::redactable;
use peer_replication::verify::{Verdict, VerifyReport, VerifyRequest};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::verify::findings;
use crate::actors::verify::runs::{begin, compare_all, streaming_args};
use crate::actors::verify::target::ComparedTarget;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Each attempt reads the tables that have failed again.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);
/// Nobody has asked for this comparison, so it leaves most of each server to the applications.
const ROWS_PER_S: u64 = 50_000;

/// Returns once the rows that the target inherited in the epoch `at` are equal or have a finding, or the job's sink has moved.
pub(super) async fn run(peer: PeerHandle, job: JobId, at: Epoch) {
    let (mut unfinished, mut delay) = (None, RETRY_DELAY);
    let set_failure = |failure| {
        if let Some(feed) = peer.me().verify_feeds().get(&job) {
            feed.set_inherited_failure(failure);
        }
    };
    while let Some(spec) = peer.record(&job.name).and_then(|record| record.job_spec()) {
        if !spec.promises_equality() {
            set_failure(Some(
                "the job allows differences, and so does not compare them by itself".into(),
            ));
        }
        if !is_due(&peer, &job, &spec).await {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let Err(reason) = attempt(&peer, &job, &spec, at, &mut unfinished).await else {
            return;
        };
        warn!(%job, %reason, "the comparison after the target's failover will resume later");
        set_failure(Some(reason));
        sleep(delay).await;
        delay = RETRY_DELAY_MAX.min(delay * 2);
    }
}

/// A known difference must be repaired first.
async fn is_due(peer: &PeerHandle, job: &JobId, spec: &JobSpec) -> bool {
    spec.promises_equality()
        && findings::stored(peer, job).verdict() != Some(Verdict::Different)
        && findings::has_copied(peer, job, &spec.scope()).await == Some(true)
}

/// Resumes the report in `unfinished`, and leaves its own there if it fails.
async fn attempt(
    peer: &PeerHandle,
    job: &JobId,
    spec: &JobSpec,
    at: Epoch,
    unfinished: &mut Option<VerifyReport>,
) -> Result<(), Redactable> {
    credentials::permit(peer.me().connector(), spec, Task::Sink).map_err(|error| error.message())?;
    let target = ComparedTarget::new(peer, spec);
    let (tables, copy) = target.tables(job).await.map_err(|error| error.message())?;
    let request = VerifyRequest {
        one_of: 1,
        rows_per_s: ROWS_PER_S,
        ..VerifyRequest::default()
    };
    let begun = begin(peer, job, spec, tables, &copy, request, unfinished.clone()).await;
    let (tables, report) = begun.map_err(|fault| fault.one_line())?;
    let (sender, report) = watch::channel(report);
    let ended = compare_all(streaming_args(peer, job, spec, &target, tables, copy, sender), &target, job).await;
    let mut report = report.borrow().clone();
    let settled = report.tables.iter().filter(|table| table.unsettled == 0);
    *unfinished = Some(VerifyReport {
        tables: settled.cloned().collect(),
        is_done: false,
        ..report.clone()
    });
    report.is_done = ended.is_ok();
    if Verdict::of_report(&report) == Verdict::Different {
        warn!(%job, differences = report.differences(), "the target differs from the source after its failover");
        let is_recorded = findings::record(peer, job, &report).await;
        return is_recorded.ok_or_else(|| "the job table cannot be written".into());
    }
    ended.map_err(|error| error.message())?;
    if let Some(table) = report.tables.iter().find(|table| !table.is_complete()) {
        let reason = table.failure.clone().or_else(|| table.left_out.clone().map(Into::into));
        let reason = reason.unwrap_or_else(|| "some rows kept changing".into());
        return Err(redactable!("cannot compare {}: {}", Redactable::from(&table.source), &reason));
    }
    findings::record(peer, job, &report).await;
    info!(%job, rows = report.rows(), "the target equals the source after its failover");
    let confirmed = target.confirm_inherited(peer, job, at).await;
    confirmed.map_err(|error| error.message())
}
