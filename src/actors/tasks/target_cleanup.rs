//! Deletes a purged job's progress from its target. If the target is unreachable, the rows are left there. They are harmless,
//! because a later job with the same name does not read them.

use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use crate::actors::targets::TargetOwnership;
use crate::core::ids::{ClusterId, JobId};
use crate::core::job::spec::SinkSpec;
use crate::flow::sink::OwnershipStore;

/// Timeout for cleaning up one target.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Fences off the job's owner and deletes the job's metadata rows on the target, unless another cluster has adopted them.
pub(crate) async fn clean_target(job: JobId, sink: SinkSpec, cluster_id: ClusterId) {
    let target = TargetOwnership(&sink);
    let cleaning = async {
        match target.inspect(&job).await? {
            Some(fence) if fence.cluster_id == cluster_id => target.purge(&job).await,
            _ => Ok(false),
        }
    };
    match timeout(TIMEOUT, cleaning).await {
        Ok(Ok(false)) => info!(job = %job, "the target has no saved progress for this cluster"),
        Ok(Ok(true)) => info!(job = %job, "progress was removed from the target"),
        Ok(Err(fault)) => warn!(job = %job, error = %fault.found, "cannot remove the job's progress from the target"),
        Err(_) => warn!(job = %job, "cannot remove the job's progress from the target: the target did not answer"),
    }
}
