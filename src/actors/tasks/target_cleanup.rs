//! Deletes a purged job's progress from its target. If the target is unreachable, the rows are left there. They are harmless,
//! because a later job with the same name does not read them.

use std::time::Duration;

use peer_flow::sink::OwnershipStore;
use peer_mysql::connector::Connector;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::SinkSpec;
use peer_replication::ownership::AcquireRequest;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::actors::targets::TargetOwnership;

/// Timeout for cleaning up one target.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Fences off the job's owner and deletes the job's metadata rows on the target, unless another job has adopted them.
pub(crate) async fn clean_target(connector: Connector, request: AcquireRequest, sink: SinkSpec) {
    let job = &request.job;
    match timeout(TIMEOUT, TargetOwnership::new(&connector, &sink).purge(&request)).await {
        Ok(Ok(false)) => info!(job = %job, "the target has no saved progress for this cluster"),
        Ok(Ok(true)) => info!(job = %job, "progress was removed from the target"),
        Ok(Err(fault)) if fault.code == ErrorCode::ForeignProgress => {
            info!(job = %job, "the progress on the target belongs to another job, and is kept");
        }
        Ok(Err(fault)) => warn!(job = %job, error = %fault.found, "cannot remove the job's progress from the target"),
        Err(_) => warn!(job = %job, "cannot remove the job's progress from the target: the target did not answer"),
    }
}
