//! Cluster membership: runs the gossip library, publishes this peer's facts, and exposes those of other peers.
//!
//! `node` starts it on the endpoint, and `actors::incoming` passes it gossip streams. Actors read the roster, facts, heartbeats
//! and lateness. One task owns the library and restarts it when it panics or ends. Seeds are contacted indefinitely, and silent
//! peers occasionally, so that partitions heal. `peer_cluster::ownership::nomination` decides who runs a job.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use peer_cluster::membership::member::Member;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::{Generation, JobName, NodeId};
use peer_replication::job::Task;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::gossip::keys::{self, Departure, FORGOTTEN_MAX, Fact, ForgetRequest, ForgottenPeers};
use crate::gossip::lateness::{self, LateTicks};
use crate::gossip::local_member::{LocalFacts, MembershipConfig};
use crate::gossip::runner::{GossipRunner, Published};
use crate::gossip::seeds;
use crate::gossip::socket::GossipTransport;
use crate::gossip::view::PeerFacts;
use crate::transport::accept::IncomingStream;
use crate::transport::endpoint::Endpoint;
use crate::transport::links::Destination;

/// Interval between gossip rounds. A shorter interval detects failures sooner (after 6 rounds), but sends more packets (3
/// exchanges per round).
pub const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);

/// How long to wait for a leave announcement to spread. This covers two gossip rounds, in which the announcement reaches six
/// peers directly, and they pass it on to the rest.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for the gossip tasks to stop at shutdown. They all stop when cancelled, so a timeout indicates a bug.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The running membership. Dropping the last clone stops it without announcing a leave.
#[derive(Clone)]
pub struct Membership {
    shared: Arc<Shared>,
}

struct Shared {
    own: Arc<LocalFacts>,
    roster: watch::Receiver<Arc<Vec<Member>>>,
    facts: watch::Receiver<Arc<Vec<PeerFacts>>>,
    heartbeats: watch::Receiver<Arc<BTreeMap<NodeId, u64>>>,
    late: watch::Receiver<LateTicks>,
    is_restarting: watch::Receiver<bool>,
    original: watch::Receiver<Arc<Option<SocketAddr>>>,
    transport: GossipTransport,
    cancel: CancellationToken,
    ended: CancellationToken,
    tasks: TaskTracker,
}

impl Membership {
    /// Starts gossip over `endpoint`. Fails if this peer's facts exceed the gossip limits. Must be called within a tokio runtime.
    pub fn start(config: MembershipConfig, endpoint: Endpoint) -> Result<Self, Diagnostic> {
        let own = Arc::new(LocalFacts::default());
        own.edit(|pairs| {
            pairs.extend(config.profile.encode());
            pairs.extend([Fact::Capacity(config.capacity).encode()]);
        })?;
        let cancel = CancellationToken::new();
        let ended = CancellationToken::new();
        let tasks = TaskTracker::new();
        let spawn = |task: BoxFuture<'static, ()>| {
            let guard = ended.clone().drop_guard();
            tasks.spawn(task.map(move |()| drop(guard)));
        };
        let transport = GossipTransport::new(endpoint.clone(), cancel.clone());
        let (roster_sender, roster) = watch::channel(Arc::default());
        let (facts_sender, facts) = watch::channel(Arc::default());
        let (heartbeats_sender, heartbeats) = watch::channel(Arc::default());
        let (late_sender, late) = watch::channel(LateTicks::default());
        let (restarting_sender, is_restarting) = watch::channel(false);
        let (original_sender, original) = watch::channel(Arc::default());
        let (resolved_sender, resolved) = watch::channel(Vec::new());
        let (addresses, names) = seeds::parse(&config.seeds);
        spawn(lateness::watch_lateness(late_sender, cancel.clone()).boxed());
        spawn(seeds::resolve(names, resolved_sender, cancel.clone()).boxed());
        let published = Published {
            roster: roster_sender,
            facts: facts_sender,
            heartbeats: heartbeats_sender,
            is_restarting: restarting_sender,
            original: original_sender,
        };
        let library = GossipRunner::new(config, &endpoint, transport.clone(), Arc::clone(&own), published);
        spawn(library.supervise(addresses, resolved, cancel.clone()).boxed());
        tasks.close();
        let shared = Shared {
            own,
            roster,
            facts,
            heartbeats,
            late,
            is_restarting,
            original,
            transport,
            cancel,
            ended,
            tasks,
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Completes when one of the gossip tasks has ended, by a shutdown or a panic.
    pub(crate) fn ended(&self) -> impl Future<Output = ()> + use<> {
        self.shared.ended.clone().cancelled_owned()
    }

    /// Returns whether the library has failed and is waiting for its restart.
    pub(crate) fn is_restarting(&self) -> bool {
        *self.shared.is_restarting.borrow()
    }

    /// Completes if this peer's `data_dir` turns out to have been copied from another peer that is still running. Returns that
    /// peer's address.
    pub(crate) async fn original(&self) -> SocketAddr {
        let found = self
            .shared
            .original
            .clone()
            .wait_for(|found| found.is_some())
            .await
            .ok()
            .and_then(|found| **found);
        match found {
            Some(address) => address,
            None => std::future::pending().await,
        }
    }

    pub fn feed(&self, incoming: IncomingStream) {
        self.shared.transport.feed(incoming);
    }

    /// Subscribes to the roster: this peer first, then the others sorted by id. It is empty until the first poll, which happens
    /// within half a gossip interval.
    pub fn roster(&self) -> watch::Receiver<Arc<Vec<Member>>> {
        self.shared.roster.clone()
    }

    /// Subscribes to the additional facts about each peer in the roster.
    pub fn facts(&self) -> watch::Receiver<Arc<Vec<PeerFacts>>> {
        self.shared.facts.clone()
    }

    /// Returns the number of heartbeats received from each other peer since startup. At most four per second are counted.
    pub fn heartbeats(&self) -> Arc<BTreeMap<NodeId, u64>> {
        Arc::clone(&self.shared.heartbeats.borrow())
    }

    /// Subscribes to reports that this peer's own process was paused or starved of CPU.
    pub fn late(&self) -> watch::Receiver<LateTicks> {
        self.shared.late.clone()
    }

    /// Returns the other peers that are alive or suspect, and are not known to be unreachable from here.
    pub fn neighbors(&self) -> Vec<Destination> {
        let facts = self.shared.facts.borrow();
        facts
            .iter()
            .filter(|peer| peer.is_neighbor())
            .map(PeerFacts::destination)
            .collect()
    }

    /// Publishes a fact, replacing the previous value of its key. If the fact exceeds the gossip limits, returns an error and
    /// keeps the previous value.
    pub fn set(&self, fact: &Fact) -> Result<(), Diagnostic> {
        self.shared.own.set(fact)
    }

    /// Removes departed peers from the member list, and spreads the removal to all other peers by gossip. Each removal covers the
    /// given generation and earlier ones. `now_ms` is the wall clock in milliseconds since 1970. Fails if the list exceeds the
    /// gossip limits.
    pub fn forget(&self, gone: impl Iterator<Item = (NodeId, Generation)>, now_ms: u64) -> Result<(), Diagnostic> {
        let gone: ForgottenPeers = gone.map(|(id, start)| (id, ForgetRequest(start, now_ms))).collect();
        let own = self.shared.own.pairs();
        let mut forgotten = keys::decode(&own).map(|own| own.forgotten).unwrap_or_default();
        // Make room by dropping the oldest forget requests, which the other peers have received by now.
        while forgotten.len() + gone.len() > FORGOTTEN_MAX
            && let Some(oldest) = forgotten.iter().min_by_key(|(_, order)| order.1).map(|(id, _)| id.clone())
        {
            forgotten.remove(&oldest);
        }
        forgotten.extend(gone);
        self.set(&Fact::Forgotten(forgotten))
    }

    pub fn clear_task(&self, job: &JobName, kind: Task) -> Result<(), Diagnostic> {
        self.shared.own.edit(|pairs| {
            pairs.remove(&keys::task_key(job, kind));
        })
    }

    /// Announces that this peer is leaving, and waits a second for that to spread. Gossip continues until
    /// [`Membership::shutdown`].
    pub async fn leave(&self, leaving: Departure) -> Result<(), Diagnostic> {
        self.set(&Fact::Leaving(leaving))?;
        // The announcement is not acknowledged. A peer that misses it detects the departure by timeout, after three seconds.
        sleep(LEAVE_TIMEOUT).await;
        Ok(())
    }

    /// Stops gossip and waits for its tasks. The endpoint stays open.
    pub async fn shutdown(&self) {
        self.shared.cancel.cancel();
        let ended = async {
            self.shared.tasks.wait().await;
            self.shared.transport.ended().await;
        };
        if timeout(STOP_TIMEOUT, ended).await.is_err() {
            tracing::warn!("gossip did not stop in time");
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_fact_leaves_others_unchanged() {
        let own = LocalFacts::default();
        own.edit(|pairs| pairs.extend([Fact::Capacity(3).encode()])).unwrap();
        let before = own.pairs();
        let refused = own.edit(|pairs| {
            pairs.extend([Fact::TableRoot("x".repeat(keys::VALUE_BYTES_MAX + 1)).encode()]);
        });
        assert!(matches!(&refused, Err(fault) if fault.code == "PEER1651"), "{refused:?}");
        assert_eq!(own.pairs(), before);
    }
}
