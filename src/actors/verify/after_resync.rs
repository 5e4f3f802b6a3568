//! Closes the findings that a finished resync has made obsolete.

use std::time::Duration;

use peer_mysql::connector::credentials;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::JobId;
use peer_replication::job::{JobSpec, Task};
use peer_replication::verify::{VerifyReport, VerifyRequest};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use crate::actors::handle::PeerHandle;
use crate::actors::verify::findings;
use crate::actors::verify::runs::{begin, streaming_args};
use crate::actors::verify::target::ComparedTarget;

const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Closes nothing until the job's sink on this peer has finished its resyncs. After a failure, it waits for `RETRY_DELAY`,
/// because the caller starts it again as soon as it returns.
pub(super) async fn close_findings(peer: PeerHandle, job: JobId) {
    let Some(spec) = peer.record(&job.name).and_then(|record| record.job_spec()) else {
        return;
    };
    let scope = spec.scope();
    findings::store_current(&peer, &job).await;
    if findings::has_copied(&peer, &job, &scope).await != Some(true) {
        return;
    }
    findings::update(&peer, &job, |open| open.close_resynchronized(&scope)).await;
    let before = findings::current(&peer, &job);
    let remaining = before.resynchronized(&scope);
    if remaining.is_empty() {
        return;
    }
    match compare_definitions(&peer, &job, &spec, &remaining).await {
        Ok(report) => {
            let new_names = findings::new_names(&peer, &job);
            findings::update(&peer, &job, |open| {
                open.replace_resynchronized(&before, &scope, &report, &peer.now_rfc3339(), &new_names)
            })
            .await;
        }
        Err(reason) => {
            warn!(job = %job, %reason, "cannot compare the definitions of the resynchronized tables");
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn compare_definitions(
    peer: &PeerHandle,
    job: &JobId,
    spec: &JobSpec,
    names: &[String],
) -> Result<VerifyReport, Redactable> {
    credentials::permit(peer.me().connector(), spec, Task::Sink).map_err(|error| error.message())?;
    let target = ComparedTarget::new(peer, spec);
    let (mut tables, copy) = target.tables(job).await.map_err(|error| error.message())?;
    // If a name is unknown, compare all tables: it is the entry for all further tables, or its table may have been renamed.
    if names
        .iter()
        .all(|name| tables.iter().any(|table| table.name.to_string() == *name))
    {
        tables.retain(|table| names.contains(&table.name.to_string()));
    }
    let request = VerifyRequest {
        definitions_only: true,
        ..VerifyRequest::default()
    };
    let (tables, report) = begin(peer, job, spec, tables, &copy, request, None)
        .await
        .map_err(|fault| fault.to_string())?;
    let (sender, report) = watch::channel(report);
    let args = streaming_args(peer, job, spec, &target, tables, copy, sender);
    target.compare(job, args).await.map_err(|error| error.message())?;
    let report = report.borrow().clone();
    if let Some(table) = report.tables.iter().find(|table| !table.is_complete()) {
        return Err(table.failure.clone().unwrap_or_else(|| "another resync has begun".into()));
    }
    Ok(report)
}
