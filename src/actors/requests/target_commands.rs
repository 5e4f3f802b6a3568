//! Operator commands on a job's target: fence out the owner, adopt progress, or purge the job. Any peer that can reach the target
//! can run them.
//!
//! Each command has a timeout, and is safe to repeat. None starts a task.

use std::future::Future;
use std::time::Duration;

use itertools::Itertools;
use peer_cluster::job_table::{Claim, JobRecord};
use peer_flow::sink::OwnershipStore;
use peer_mysql::connector::Connector;
use peer_mysql::error::Error;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{JobId, JobInstanceId};
use peer_replication::job::SinkSpec;
use peer_replication::job::database::address;
use peer_replication::ownership::{EvictedOwner, FenceRow};
use tokio::time::{sleep, timeout};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::{JobTableChange, JobTableError};
use crate::actors::targets::TargetOwnership;

/// Timeout for a command on the target. It leaves time for the job table writes within the 10 s command timeout. The timeout can
/// be exceeded if the old owner's session has a large transaction to roll back when it is killed. The command must then be
/// repeated.
const TARGET_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetCommandError {
    /// The target returned an error, or is unreachable from this peer.
    #[error(transparent)]
    Target(#[from] Diagnostic),
    /// The owner was fenced out on the target, but recording that in the job table failed.
    #[error(transparent)]
    Table(#[from] JobTableError),
}

/// Fences out the job's owner on the target, and publishes the new epoch. Owners of the job's earlier incarnations are fenced out
/// too. Returns `None` if no peer has ever written to the target for this job.
///
/// # Errors
/// The target is unreachable or returns an error, or the epoch could not be written to the job table.
pub(crate) async fn fence_target(
    peer: &PeerHandle,
    record: &JobRecord,
    sink: &SinkSpec,
) -> Result<Option<EvictedOwner>, TargetCommandError> {
    let request = peer.me().acquire_request(record.job_id(), record.instance().clone());
    let shut = async {
        let target = TargetOwnership::new(peer.me().connector(), sink);
        let ended = target.fence_out(&request).await?;
        for (job, instance) in target.earlier_incarnations(&request).await? {
            target.fence_out(&peer.me().acquire_request(job, instance)).await?;
        }
        Ok(ended)
    };
    let Some(ended) = with_timeout(sink, shut).await? else {
        return Ok(None);
    };
    // Publish the new epoch as a released claim. A peer can take over the job only after it has received this claim, because it
    // must acquire a higher epoch.
    let claim = Claim {
        incarnation: record.incarnation,
        epoch: ended.epoch,
        is_released: true,
        src_epoch: ended.before.src_epoch,
        owner: peer.node().clone(),
        owner_name: peer.name().to_owned(),
        generation: peer.me().generation(),
        instance: record.instance().clone(),
        target_uuid: ended.target_uuid.clone(),
        spec: record.newest_spec().map(|(dot, _)| dot.clone()).unwrap_or_default(),
        at: peer.now_rfc3339(),
        began: record.claim.as_ref().and_then(|claim| claim.began.clone()),
        last: record.claim.as_ref().and_then(|claim| claim.last.clone()),
        ..Claim::default()
    };
    let (record, _) = peer
        .jobs()
        .change(&record.name, JobTableChange::Claim(Box::new(claim)))
        .await?;
    peer.jobs().broadcast(&record).await;
    Ok(Some(ended))
}

/// Adopts the progress that another cluster or job instance left on the target. Returns `None` if there is nothing to adopt.
///
/// # Errors
/// The target is unreachable from this peer, or returns an error.
pub(crate) async fn adopt_in_target(
    peer: &PeerHandle,
    job: JobId,
    instance: JobInstanceId,
    sink: &SinkSpec,
) -> Result<Option<EvictedOwner>, TargetCommandError> {
    Ok(with_timeout(
        sink,
        TargetOwnership::new(peer.me().connector(), sink).adopt(&peer.me().acquire_request(job, instance)),
    )
    .await?)
}

/// Reads the job's fence from the target. Returns `None` if no cluster has ever acquired it.
///
/// # Errors
/// The target is unreachable from this peer, or returns an error.
pub(crate) async fn read_fence(
    connector: &Connector,
    job: &JobId,
    sink: &SinkSpec,
) -> Result<Option<FenceRow>, TargetCommandError> {
    Ok(with_timeout(sink, TargetOwnership::new(connector, sink).inspect(job)).await?)
}

/// Adopts the progress of a job that is not in this job table, which fences out its last owner, and then deletes that progress.
///
/// # Errors
/// The owner is still writing, or the target is unreachable from this peer or returns an error.
pub(crate) async fn adopt_and_purge(peer: &PeerHandle, job: JobId, sink: &SinkSpec) -> Result<(), Diagnostic> {
    let alive_for = async || {
        let fence = with_timeout(sink, TargetOwnership::new(peer.me().connector(), sink).inspect(&job)).await?;
        Ok::<_, Diagnostic>(fence.and_then(|row| row.owner_alive_for()))
    };
    // An owner that was killed a moment ago still counts as alive.
    if let Some(left) = alive_for().await? {
        sleep(left + Duration::from_secs(1)).await;
        if alive_for().await?.is_some() {
            return Err(Diagnostic::new(
                ErrorCode::ForeignProgress,
                "target",
                "another run is still writing to the target",
                "the progress of a run that has ended",
                "stop the other run, and try again",
            ));
        }
    }
    let request = peer.me().acquire_request(job, peer.new_instance());
    let discard = async {
        let target = TargetOwnership::new(peer.me().connector(), sink);
        target.adopt(&request).await?;
        target.purge(&request).await.map(drop)
    };
    with_timeout(sink, discard).await
}

/// Deletes the job's metadata rows on the target, including those of earlier incarnations. Returns false if there were none.
///
/// # Errors
/// The target is unreachable from this peer or returns an error, or the progress belongs to another cluster or job instance.
pub(crate) async fn purge_target(peer: &PeerHandle, record: &JobRecord, sink: &SinkSpec) -> Result<bool, Diagnostic> {
    let request = peer.me().acquire_request(record.job_id(), record.instance().clone());
    let forget = async {
        let target = TargetOwnership::new(peer.me().connector(), sink);
        let mut forgot = target.purge(&request).await?;
        for (job, instance) in target.earlier_incarnations(&request).await? {
            forgot |= target.purge(&peer.me().acquire_request(job, instance)).await?;
        }
        Ok(forgot)
    };
    with_timeout(sink, forget).await
}

async fn with_timeout<T>(sink: &SinkSpec, order: impl Future<Output = Result<T, Diagnostic>>) -> Result<T, Diagnostic> {
    timeout(TARGET_TIMEOUT, order).await.unwrap_or_else(|_| {
        let servers = sink.servers().iter().map(address).join(" or ");
        Err(Error::timed_out(servers, "run the command", TARGET_TIMEOUT).diagnostic())
    })
}
