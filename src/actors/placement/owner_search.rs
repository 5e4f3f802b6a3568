//! Before this peer takes over a job, checks whether another peer is still running its sink. It pings the last owner and inspects
//! the target.
//!
//! `placement` needs both checks. The owner is pinged because gossip may report a peer as dead although it still accepts
//! connections. The target is inspected because two peers may both reach it while they cannot reach each other. In that case, the
//! owner's commits and heartbeats on the target are the only sign that it is alive.

use std::time::Duration;

use peer_cluster::ownership::{PING_TIMEOUT, PROTECTION};
use peer_replication::ids::{JobId, JobInstanceId, NodeId};
use peer_replication::job::SinkSpec;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::actors::peer_context::PeerContext;
use crate::actors::targets::TargetOwnership;
use crate::transport::message::Request;

pub(crate) struct Search {
    pub job: JobId,
    pub instance: Option<JobInstanceId>,
    /// The last owner; `None` if it is not known.
    pub owner: Option<NodeId>,
    pub sink: Option<SinkSpec>,
}

/// Starts the search, which runs until it times out or `stop` is cancelled. If it finds a live owner, it calls `found` with the
/// duration for which that owner should be considered alive.
pub(crate) fn spawn(me: PeerContext, search: Search, stop: &CancellationToken, found: impl FnOnce(Duration) + Send + 'static) {
    let stop = stop.clone();
    // The task needs no handle: it ends within `PING_TIMEOUT` and owns no resources.
    tokio::spawn(async move {
        tokio::select! {
            () = stop.cancelled() => {}
            sign = timeout(PING_TIMEOUT, probe_owner(&me, &search)) => {
                if let Ok(Some(lasts)) = sign {
                    found(lasts);
                }
            }
        }
    });
}

/// Pings the last owner and inspects the target concurrently. Returns the result of the first check that finds a live owner, or
/// `None` if neither does.
async fn probe_owner(me: &PeerContext, search: &Search) -> Option<Duration> {
    let asking = ping_owner(me, search.owner.as_ref());
    let reading = read_target(me, search);
    tokio::pin!(asking, reading);
    tokio::select! {
        answered = &mut asking => match answered {
            Some(lasts) => Some(lasts),
            None => reading.await,
        },
        seen = &mut reading => match seen {
            Some(lasts) => Some(lasts),
            None => asking.await,
        },
    }
}

async fn ping_owner(me: &PeerContext, peer: Option<&NodeId>) -> Option<Duration> {
    me.request(peer?, &Request::Ping, PING_TIMEOUT).await.map(|_| PROTECTION)
}

/// Checks whether another owner of this job has just committed or sent a heartbeat. An owner from another cluster or job instance
/// is ignored here, because acquiring the fence will fail with an error that names it.
async fn read_target(me: &PeerContext, search: &Search) -> Option<Duration> {
    let row = TargetOwnership::new(me.connector(), search.sink.as_ref()?)
        .inspect_shared(me.targets(), &search.job)
        .await?;
    let is_same_job = row.cluster_id == *me.cluster_id() && search.instance.as_ref() == Some(&row.instance);
    let is_other = is_same_job && row.owner.as_ref().is_some_and(|owner| !me.is_self(owner));
    row.owner_alive_for().filter(|_| is_other)
}
