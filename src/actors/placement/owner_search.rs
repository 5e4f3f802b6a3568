//! Finds out whether somebody runs a job's sink before this peer takes it: asks the last owner, looks at the target.
//!
//! `placement` needs both checks. Gossip may call a peer dead that a stream still reaches. And two peers that cannot reach each
//! other may both reach the target, where commits and heartbeats are then the only sign of an owner.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::actors::peer_context::PeerContext;
use crate::actors::targets::TargetOwnership;
use crate::core::ids::{JobId, NodeId};
use crate::core::job::spec::SinkSpec;
use crate::core::ownership::nomination::{PING_TIMEOUT, PROTECTION};
use crate::flow::sink::OwnershipStore;

/// Silence on the target after which its owner counts as gone: a heartbeat comes each 2 s and is read each second.
const QUIET_MAX: Duration = Duration::from_secs(4);

pub(crate) struct Search {
    pub job: JobId,
    /// The last owner; `None` if it is not known.
    pub owner: Option<NodeId>,
    pub sink: Option<SinkSpec>,
}

/// Starts the search. If it finds a live owner in time, it calls `found` with how long that owner counts as alive. The search
/// ends at its time-out or with `stop`.
pub(crate) fn spawn(me: PeerContext, search: Search, stop: &CancellationToken, found: impl FnOnce(Duration) + Send + 'static) {
    let stop = stop.clone();
    // Bounded by PING_TIMEOUT; owns nothing.
    tokio::spawn(async move {
        tokio::select! {
            () = stop.cancelled() => {}
            sign = timeout(PING_TIMEOUT, any_sign(&me, &search)) => {
                if let Ok(Some(lasts)) = sign {
                    found(lasts);
                }
            }
        }
    });
}

/// Returns the first sign; `None` if both ways found none.
async fn any_sign(me: &PeerContext, search: &Search) -> Option<Duration> {
    let (asking, reading) = (ask(me, search.owner.as_ref()), read_target(me, search));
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

async fn ask(me: &PeerContext, peer: Option<&NodeId>) -> Option<Duration> {
    me.ping(peer?).await.then_some(PROTECTION)
}

/// Checks whether another owner of this cluster has just committed or sent a heartbeat. An owner from another cluster does not
/// count: taking the fence then fails with an error that names it.
async fn read_target(me: &PeerContext, search: &Search) -> Option<Duration> {
    let row = TargetOwnership(search.sink.as_ref()?).inspect(&search.job).await.ok()??;
    let is_other = row.cluster_id == *me.cluster_id() && row.owner.is_some_and(|owner| !me.is_self(&owner));
    QUIET_MAX.checked_sub(row.quiet?).filter(|lasts| is_other && !lasts.is_zero())
}
