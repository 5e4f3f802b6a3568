//! What operators may order in a job's target through any peer that reaches it, owner or not: end the owner, adopt progress, forget the job.
//!
//! Bounded in time; an order that is repeated is carried out once more and harms nothing. Starts no task.

use std::future::Future;
use std::time::Duration;

use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::{JobTableChange, JobTableError};
use crate::actors::peer_context::PeerContext;
use crate::actors::targets::TargetOwnership;
use crate::core::fault::Fault;
use crate::core::ids::{Epoch, JobId, JobInstanceId};
use crate::core::job::record::{Claim, JobRecord};
use crate::core::job::spec::SinkSpec;
use crate::core::ownership::fence::{AcquireRequest, EndedOwner};
use crate::flow::sink::OwnershipStore;
use crate::mysql::error::Error;

/// How long the target may take. With the table's own changes it stays below what a command waits (10 s); ending a session that
/// rolls back much takes longer, and then the order is given again.
const TARGET_TIME_MAX: Duration = Duration::from_secs(6);

#[derive(Debug, thiserror::Error)]
pub(crate) enum OrderError {
    /// The target refused, or is out of reach from here.
    #[error(transparent)]
    Target(#[from] Fault),
    /// The owner was ended in the target, but the job table did not take that.
    #[error(transparent)]
    Table(#[from] JobTableError),
}

/// Ends the job's owner in the target, and those of earlier incarnations, and publishes by which epoch. `None` if nobody
/// ever wrote there.
///
/// # Errors
/// The target is not reached from here or refuses; or the job table could not take the epoch.
pub(crate) async fn shut_target(
    peer: &PeerHandle,
    record: &JobRecord,
    sink: &SinkSpec,
) -> Result<Option<EndedOwner>, OrderError> {
    let request = acquire_request(peer.me(), record.job_id(), record.instance().clone());
    let shut = async {
        let target = TargetOwnership(sink);
        let ended = target.fence_out(&request).await?;
        for (job, instance) in target.earlier(&request).await? {
            target.fence_out(&acquire_request(peer.me(), job, instance)).await?;
        }
        Ok(ended)
    };
    let Some(ended) = in_time(sink, shut).await? else {
        return Ok(None);
    };
    // A peer that receives this claim may take a higher epoch; one that does not is kept out.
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
        at: peer.wall_text(),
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

/// Makes progress that another cluster or instance left for this job's own. `None` if there is nothing to adopt.
///
/// # Errors
/// The target is not reached from here or refuses.
pub(crate) async fn adopt_in_target(
    peer: &PeerHandle,
    job: JobId,
    instance: JobInstanceId,
    sink: &SinkSpec,
) -> Result<Option<EndedOwner>, OrderError> {
    Ok(in_time(sink, TargetOwnership(sink).adopt(&acquire_request(peer.me(), job, instance))).await?)
}

/// Forgets the job's rows in the target, those of earlier incarnations too. False if there were none.
///
/// # Errors
/// The target is not reached from here or refuses.
pub(crate) async fn purge_target(peer: &PeerHandle, record: &JobRecord, sink: &SinkSpec) -> Result<bool, OrderError> {
    let request = acquire_request(peer.me(), record.job_id(), record.instance().clone());
    let forget = async {
        let target = TargetOwnership(sink);
        let mut forgot = target.purge(&request.job).await?;
        for (job, _) in target.earlier(&request).await? {
            forgot |= target.purge(&job).await?;
        }
        Ok(forgot)
    };
    Ok(in_time(sink, forget).await?)
}

fn acquire_request(me: &PeerContext, job: JobId, instance: JobInstanceId) -> AcquireRequest {
    AcquireRequest {
        job,
        cluster_id: me.cluster_id().clone(),
        instance,
        owner: me.node().clone(),
        owner_name: me.name().to_owned(),
        generation: me.generation(),
        epoch_seen: Epoch(0),
        protection: Duration::ZERO,
    }
}

async fn in_time<T>(sink: &SinkSpec, order: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    timeout(TARGET_TIME_MAX, order).await.unwrap_or_else(|_| {
        let endpoint = sink.endpoint();
        Err(Error::TimedOut {
            address: format!("{}:{}", endpoint.host, endpoint.port),
            operation: "carry out the order",
            limit: TARGET_TIME_MAX,
        }
        .fault())
    })
}
