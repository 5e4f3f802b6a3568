//! Keeps job tables equal: compares with every peer that (re)appears, then every few seconds with one that differs.
//!
//! One task, spawned by `node`. It publishes the root hash of the table by gossip and reads those of the others,
//! so equal tables cost nothing. Fresh changes do not wait for it: `actors::job_table::broadcast` pushes them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::core::ids::NodeId;
use crate::core::ownership::first_sync::FirstSync;
use crate::core::ownership::nomination::PROTECTION;
use crate::core::stable_hash::hash64;
use crate::gossip::keys::Fact;
use crate::gossip::membership::Membership;
use crate::gossip::table_sync::{self, SharedJobTable};
use crate::gossip::view::PeerFacts;
use crate::transport::endpoint::Endpoint;

/// How often it looks at its own table's hash and for new peers.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Mean time between two comparisons with peers already compared with.
const ROUND_PERIOD_MS: u64 = 5_000;
/// Replaces `POLL_INTERVAL` until the first comparison, because a job may be waiting for that.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a peer that has just started waits for the others before it looks for owners on the targets instead. This is as long
/// as a vanished owner is protected, and twice as long as joining takes.
const FIRST_SYNC_MAX: Duration = PROTECTION;
/// Time limit of the first comparison with a peer at startup; the second may take twice as long. It is short because most tables
/// take milliseconds, and there may be other peers to ask.
const FIRST_TRY_MAX: Duration = Duration::from_secs(1);
/// Rounds are up to this much shorter or longer, so that peers do not fall into step.
const JITTER_MS: u64 = 1_000;

/// Runs the first synchronisation: compares tables with each live peer as soon as it is seen, until all are done or the time is
/// up. Gossiped hashes are ignored, because they may be older than the last change. When the time is up one comparison is enough,
/// since the others follow soon. Without `expects_others` this peer knows of no other, and waits for nothing.
async fn begin(
    membership: &Membership,
    endpoint: &Endpoint,
    table: &dyn SharedJobTable,
    expects_others: bool,
    first_sync: &watch::Sender<FirstSync>,
) {
    // After a restart of this loop, the first synchronisation may be over already.
    if *first_sync.borrow() != FirstSync::Awaited {
        return;
    }
    if !expects_others {
        first_sync.send_replace(FirstSync::Done);
        return;
    }
    let facts = membership.facts();
    let began = Instant::now();
    let (mut compared, mut tries) = (BTreeSet::new(), BTreeMap::<NodeId, u32>::new());
    loop {
        let peers = Arc::clone(&facts.borrow());
        let others: Vec<&PeerFacts> = peers.iter().filter(|peer| !peer.is_self && peer.is_live()).collect();
        let missing = others.iter().filter(|peer| !compared.contains(&peer.id));
        // One that is not reached must not keep this peer from the others.
        let next = missing.min_by_key(|peer| tries.get(&peer.id).copied().unwrap_or_default());
        if next.is_none() && !others.is_empty() {
            first_sync.send_replace(FirstSync::Done);
            return;
        }
        if began.elapsed() >= FIRST_SYNC_MAX && !compared.is_empty() {
            first_sync.send_replace(FirstSync::Done);
            return;
        }
        if began.elapsed() >= FIRST_SYNC_MAX {
            tracing::info!("the job table was compared with no other peer; jobs start once their targets show no other owner");
            first_sync.send_replace(FirstSync::Missed);
            return;
        }
        if let Some(peer) = next {
            let count = tries.entry(peer.id.clone()).or_default();
            *count += 1;
            match timeout(FIRST_TRY_MAX * *count, table_sync::compare(endpoint, peer.address, table)).await {
                Ok(Ok(synced)) => {
                    table_sync::report(&peer.id, &synced);
                    compared.insert(peer.id.clone());
                    continue;
                }
                Ok(Err(error)) => tracing::debug!(peer = %peer.id, %error, "job tables not compared"),
                Err(_) => tracing::debug!(peer = %peer.id, "job tables not compared in time"),
            }
        }
        sleep(FIRST_POLL_INTERVAL).await;
    }
}

/// Publishes the table's hash and repairs differences until cancelled. Reports to `first_sync` when the table is as new as that of the others.
pub async fn run(
    membership: Membership,
    endpoint: Endpoint,
    table: Arc<dyn SharedJobTable>,
    expects_others: bool,
    first_sync: watch::Sender<FirstSync>,
    cancel: CancellationToken,
) {
    let begun = begin(&membership, &endpoint, table.as_ref(), expects_others, &first_sync);
    tokio::select! {
        () = cancel.cancelled() => return,
        () = begun => {}
    }
    let mut rounds = Rounds::new(endpoint.node_id().clone());
    let mut failures = Failures::default();
    let facts = membership.facts();
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut next_round = Instant::now() + rounds.pause();
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = polls.tick() => {}
        }
        let root = table.root_hash();
        if let Err(error) = membership.set(&Fact::TableRoot(root.clone())) {
            tracing::warn!(%error, "hash of the job table not published");
        }
        let peers = Arc::clone(&facts.borrow());
        if *first_sync.borrow() == FirstSync::Missed && is_known_elsewhere(&peers, &root) {
            first_sync.send_replace(FirstSync::Done);
        }
        let is_round = Instant::now() >= next_round;
        if is_round {
            next_round = Instant::now() + rounds.pause();
        }
        let Some((peer, address)) = rounds.choose(&peers, &root, is_round) else {
            continue;
        };
        tokio::select! {
            () = cancel.cancelled() => return,
            result = table_sync::compare(&endpoint, address, table.as_ref()) => match result {
                Ok(synced) => {
                    failures.forget(&peer);
                    table_sync::report(&peer, &synced);
                }
                // A peer that cannot be compared with runs jobs as they were, and may not know the newest at all.
                Err(error) if failures.is_to_be_reported(&peer) => {
                    let fault = error.fault();
                    tracing::warn!(%peer, error = %fault, "job tables could not be compared: changes of jobs do not spread between these peers");
                }
                Err(error) => tracing::debug!(%peer, %error, "job tables not compared"),
            }
        }
    }
}

/// Consecutive failed comparisons, by peer. A single failure is normal: the link broke or the peer has just ended.
#[derive(Debug, Default)]
struct Failures(BTreeMap<NodeId, u32>);

impl Failures {
    /// Counts a failure. Returns true for the third in a row, and then for every hundredth (about every ten minutes).
    fn is_to_be_reported(&mut self, peer: &NodeId) -> bool {
        let count = self.0.entry(peer.clone()).or_default();
        *count += 1;
        *count % 100 == 3
    }

    fn forget(&mut self, peer: &NodeId) {
        self.0.remove(peer);
    }
}

/// A live peer has the same table.
fn is_known_elsewhere(peers: &[PeerFacts], root: &str) -> bool {
    let mut others = peers.iter().filter(|peer| !peer.is_self && peer.is_live());
    others.any(|peer| peer.table_root.as_deref() == Some(root))
}

/// Whom to compare with and when. Pure: varies by the hash of own id and a counter.
#[derive(Debug)]
struct Rounds {
    own: NodeId,
    count: u64,
    met: BTreeSet<NodeId>,
}

impl Rounds {
    fn new(own: NodeId) -> Self {
        Self {
            own,
            count: 0,
            met: BTreeSet::new(),
        }
    }

    /// A number that differs from peer to peer and from call to call.
    fn draw(&mut self) -> u64 {
        self.count += 1;
        hash64(&[self.own.0.as_bytes(), &self.count.to_be_bytes()])
    }

    fn pause(&mut self) -> Duration {
        Duration::from_millis(ROUND_PERIOD_MS - JITTER_MS + self.draw() % (2 * JITTER_MS))
    }

    /// Returns a live peer whose table differs. One that was not compared since it (re)appeared comes first; any other is chosen
    /// only if `is_round`.
    fn choose(&mut self, peers: &[PeerFacts], root: &str, is_round: bool) -> Option<(NodeId, SocketAddr)> {
        self.met
            .retain(|id| peers.iter().any(|peer| peer.id == *id && peer.is_live()));
        let differs = |peer: &&PeerFacts| {
            let theirs = peer.table_root.as_deref();
            !peer.is_self && peer.is_live() && theirs.is_some_and(|theirs| theirs != root)
        };
        let differing: Vec<&PeerFacts> = peers.iter().filter(differs).collect();
        let new: Vec<&PeerFacts> = differing
            .iter()
            .filter(|peer| !self.met.contains(&peer.id))
            .copied()
            .collect();
        let among = match (new.is_empty(), is_round) {
            (false, _) => new,
            (true, true) => differing,
            (true, false) => return None,
        };
        let at = self.draw() % u64::try_from(among.len()).unwrap_or(u64::MAX).max(1);
        let peer = among.get(usize::try_from(at).ok()?)?;
        self.met.insert(peer.id.clone());
        Some((peer.id.clone(), peer.address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::member::MemberState;

    fn peer(id: &str, root: &str, state: MemberState) -> PeerFacts {
        PeerFacts {
            id: NodeId(id.into()),
            address: "127.0.0.1:7700".parse().unwrap(),
            state,
            leaving: None,
            table_root: Some(root.into()),
            access_root: None,
            tasks: Vec::new(),
            is_self: id == "own",
        }
    }

    fn chosen(rounds: &mut Rounds, peers: &[PeerFacts], is_round: bool) -> Option<String> {
        rounds.choose(peers, "r", is_round).map(|(id, _)| id.0)
    }

    #[test]
    fn a_new_peer_that_differs_is_asked_at_once_and_again_when_it_returns() {
        use MemberState::{Alive, Dead};
        let mut rounds = Rounds::new(NodeId("own".into()));
        let peers = [peer("own", "x", Alive), peer("equal", "r", Alive), peer("other", "o", Alive)];
        assert_eq!(chosen(&mut rounds, &peers, false).as_deref(), Some("other"));
        assert_eq!(chosen(&mut rounds, &peers, false), None, "met already, not its round");
        assert_eq!(chosen(&mut rounds, &peers, true).as_deref(), Some("other"));
        assert_eq!(chosen(&mut rounds, &[peer("other", "o", Dead)], true), None);
        assert_eq!(chosen(&mut rounds, &peers, false).as_deref(), Some("other"), "it came back");
    }

    #[test]
    fn a_peer_that_cannot_be_compared_with_is_reported_but_not_each_time() {
        let (mut failures, peer) = (Failures::default(), NodeId("other".into()));
        let reported = (1..=300).filter(|_| failures.is_to_be_reported(&peer)).count();
        assert_eq!(reported, 3);
        failures.forget(&peer);
        assert!(!failures.is_to_be_reported(&peer), "a link may break once");
    }

    #[test]
    fn rounds_stay_near_five_seconds_and_differ_between_peers() {
        let mut a = Rounds::new(NodeId("a".into()));
        let mut b = Rounds::new(NodeId("b".into()));
        let (a, b): (Vec<_>, Vec<_>) = (0..20).map(|_| (a.pause(), b.pause())).unzip();
        assert_ne!(a, b);
        let near = |pause: &Duration| (4..6).contains(&pause.as_secs());
        assert!(a.iter().chain(&b).all(near));
    }
}
