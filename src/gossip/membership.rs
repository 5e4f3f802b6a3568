//! Who is in the cluster: runs the gossip library, publishes the facts of this peer, shows those of the others.
//!
//! `node` starts it over the endpoint, `actors::incoming` feeds it gossip streams, and actors read the roster, facts, heartbeats
//! and lateness. One task owns the library and restarts it when it panics or ends. Seeds are called for ever, and silent peers
//! now and then, so that partitions heal. Who runs a job is decided in `core::ownership::nomination`, not here.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::core::ids::{Generation, JobName, NodeId};
use crate::core::job::spec::Task;
use crate::core::member::Member;
use crate::gossip::error::GossipError;
use crate::gossip::keys::{self, FORGOTTEN_MAX, Fact, ForgetOrder, ForgottenPeers, Leaving, Profile};
use crate::gossip::lateness::{self, Late};
use crate::gossip::library::{Library, Published};
use crate::gossip::seeds;
use crate::gossip::socket::Carrier;
use crate::gossip::view::PeerFacts;
use crate::transport::endpoint::{Endpoint, IncomingStream};

/// Time between two rounds of gossip. Trades detection (6 rounds) for packets (3 exchanges per round).
pub const GOSSIP_INTERVAL: Duration = Duration::from_millis(500);

/// The name of gossip in `/v1/ready` and in metrics.
pub(crate) const GOSSIP_COMPONENT: &str = "gossip";

/// How long the announcement of a leave is given to spread: two rounds reach six peers directly and the rest through them.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// Longest wait for the tasks at shutdown; they all end on cancel, so more means a bug.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// What a peer is and whom it calls. Its id and address come from the endpoint: gossip publishes only for the certificate's id.
#[derive(Clone, Debug)]
pub struct MembershipConfig {
    /// Which start of the store this is.
    pub generation: Generation,
    /// The published facts that do not change.
    pub profile: Profile,
    pub capacity: u32,
    /// `host:port` of peers to call; own address and unknown names do no harm.
    pub seeds: Vec<String>,
    /// Peers of another name are refused; a guard against typing errors, not a secret.
    pub cluster_name: String,
    /// Usually [`GOSSIP_INTERVAL`].
    pub interval: Duration,
}

/// The running membership. Dropping the last clone stops it without announcing a leave.
#[derive(Clone)]
pub struct Membership {
    shared: Arc<Shared>,
}

struct Shared {
    own: Arc<OwnFacts>,
    roster: watch::Receiver<Arc<Vec<Member>>>,
    facts: watch::Receiver<Arc<Vec<PeerFacts>>>,
    heartbeats: watch::Receiver<Arc<BTreeMap<NodeId, u64>>>,
    late: watch::Receiver<Late>,
    is_restarting: watch::Receiver<bool>,
    original: watch::Receiver<Arc<Option<SocketAddr>>>,
    carrier: Carrier,
    cancel: CancellationToken,
    ended: CancellationToken,
    tasks: TaskTracker,
}

/// The facts that this peer publishes. They outlive a restart of the library.
#[derive(Debug, Default)]
pub(super) struct OwnFacts {
    pairs: Mutex<BTreeMap<String, String>>,
    /// Wakes the task that hands them to the library.
    pub(super) changed: Notify,
}

impl Membership {
    /// Starts gossip over `endpoint`. Refuses facts that gossip could not carry. Needs a tokio runtime.
    pub fn start(config: MembershipConfig, endpoint: Endpoint) -> Result<Self, GossipError> {
        let own = Arc::new(OwnFacts::default());
        own.edit(|pairs| {
            pairs.extend(config.profile.encode());
            pairs.extend([Fact::Capacity(config.capacity).encode()]);
        })?;
        let (cancel, ended, tasks) = (CancellationToken::new(), CancellationToken::new(), TaskTracker::new());
        let spawn = |task: BoxFuture<'static, ()>| {
            let guard = ended.clone().drop_guard();
            tasks.spawn(task.map(move |()| drop(guard)));
        };
        let carrier = Carrier::new(endpoint.clone(), cancel.clone());
        let (roster_sender, roster) = watch::channel(Arc::default());
        let (facts_sender, facts) = watch::channel(Arc::default());
        let (heartbeats_sender, heartbeats) = watch::channel(Arc::default());
        let (late_sender, late) = watch::channel(Late::default());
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
        let library = Library::new(config, &endpoint, carrier.clone(), Arc::clone(&own), published);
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
            carrier,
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

    /// Completes with the address of a running peer of whose `data_dir` this one's is a copy.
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
        self.shared.carrier.feed(incoming);
    }

    /// Returns the roster: own entry first, then in the order of ids; empty until the first look, within half an interval.
    pub fn roster(&self) -> watch::Receiver<Arc<Vec<Member>>> {
        self.shared.roster.clone()
    }

    /// Returns the facts beside the roster, of the same peers.
    pub fn facts(&self) -> watch::Receiver<Arc<Vec<PeerFacts>>> {
        self.shared.facts.clone()
    }

    /// Returns how many heartbeats came from each other peer since the start; at most four a second are counted.
    pub fn heartbeats(&self) -> Arc<BTreeMap<NodeId, u64>> {
        Arc::clone(&self.shared.heartbeats.borrow())
    }

    /// Returns the last time this peer itself was not running.
    pub fn late(&self) -> watch::Receiver<Late> {
        self.shared.late.clone()
    }

    /// Returns the addresses of all other peers that are alive or suspect.
    pub fn live_addresses(&self) -> Vec<SocketAddr> {
        let facts = self.shared.facts.borrow();
        let others = facts.iter().filter(|peer| !peer.is_self && peer.is_live());
        others.map(|peer| peer.address).collect()
    }

    /// Publishes a fact in place of the one under its key. Refuses what gossip could not carry; the old fact stays then.
    pub fn set(&self, fact: &Fact) -> Result<(), GossipError> {
        let (key, value) = fact.encode();
        self.shared.own.edit(|pairs| {
            pairs.insert(key, value);
        })
    }

    /// Removes peers that are gone, each up to the given generation, from the member list here and on all peers that hear of it.
    /// `now_ms` is the wall clock in milliseconds since 1970. Fails if gossip could not carry the list.
    pub fn forget(&self, gone: impl Iterator<Item = (NodeId, Generation)>, now_ms: u64) -> Result<(), GossipError> {
        let gone: ForgottenPeers = gone.map(|(id, start)| (id, ForgetOrder(start, now_ms))).collect();
        let own = self.shared.own.pairs();
        let mut forgotten = keys::decode(&own).map(|own| own.forgotten).unwrap_or_default();
        // The others have heard of the older orders by now.
        while forgotten.len() + gone.len() > FORGOTTEN_MAX
            && let Some(oldest) = forgotten.iter().min_by_key(|(_, order)| order.1).map(|(id, _)| id.clone())
        {
            forgotten.remove(&oldest);
        }
        forgotten.extend(gone);
        self.set(&Fact::Forgotten(forgotten))
    }

    pub fn clear_task(&self, job: &JobName, kind: Task) -> Result<(), GossipError> {
        self.shared.own.edit(|pairs| {
            pairs.remove(&keys::task_key(job, kind));
        })
    }

    /// Announces the leave and gives it a second to spread. Gossip goes on until [`Membership::shutdown`].
    pub async fn leave(&self, leaving: Leaving) -> Result<(), GossipError> {
        self.set(&Fact::Leaving(leaving))?;
        // Nobody confirms the announcement; without it the others see silence instead, which costs them three seconds.
        sleep(LEAVE_WITHIN).await;
        Ok(())
    }

    /// Stops gossip and waits for its tasks. The endpoint stays open.
    pub async fn shutdown(&self) {
        self.shared.cancel.cancel();
        let ended = async {
            self.shared.tasks.wait().await;
            self.shared.carrier.ended().await;
        };
        if timeout(STOP_WITHIN, ended).await.is_err() {
            tracing::warn!("gossip did not stop in time");
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

impl OwnFacts {
    /// Changes the facts if the result can be carried, else changes nothing.
    fn edit(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) -> Result<(), GossipError> {
        let mut pairs = self.lock();
        let mut edited = pairs.clone();
        change(&mut edited);
        if edited == *pairs {
            return Ok(());
        }
        for (key, value) in &edited {
            keys::check(key, value)?;
        }
        keys::check_total(&edited)?;
        *pairs = edited;
        drop(pairs);
        self.changed.notify_one();
        Ok(())
    }

    pub(super) fn pairs(&self) -> BTreeMap<String, String> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.pairs.lock().expect("no code panics while it holds the facts")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fact_that_is_refused_leaves_the_old_ones_as_they_were() {
        let own = OwnFacts::default();
        own.edit(|pairs| pairs.extend([Fact::Capacity(3).encode()])).unwrap();
        let before = own.pairs();
        let refused = own.edit(|pairs| {
            pairs.extend([Fact::TableRoot("x".repeat(keys::VALUE_BYTES_MAX + 1)).encode()]);
        });
        assert!(matches!(refused, Err(GossipError::ValueTooLong { .. })), "{refused:?}");
        assert_eq!(own.pairs(), before);
    }
}
