//! Deletes a purged job's progress from its target. If the target cannot be reached the rows stay, but no later incarnation reads
//! them.

use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use crate::actors::targets::TargetOwnership;
use crate::core::ids::{ClusterId, JobId};
use crate::core::job::spec::SinkSpec;
use crate::flow::sink::OwnershipStore;

/// How long a target may take.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Ends the job's owner in the target and deletes its rows there, unless another cluster has adopted them.
pub(crate) async fn clean_target(job: JobId, sink: SinkSpec, cluster_id: ClusterId) {
    let target = TargetOwnership(&sink);
    let cleaning = async {
        match target.inspect(&job).await? {
            Some(fence) if fence.cluster_id == cluster_id => target.purge(&job).await,
            _ => Ok(false),
        }
    };
    match timeout(TIME_MAX, cleaning).await {
        Ok(Ok(false)) => info!(job = %job, "the target holds no progress of this cluster"),
        Ok(Ok(true)) => info!(job = %job, "progress was removed from the target"),
        Ok(Err(fault)) => warn!(job = %job, error = %fault.found, "progress stays in the target"),
        Err(_) => warn!(job = %job, "progress stays in the target: it did not answer"),
    }
}
