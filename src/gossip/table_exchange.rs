//! Keeps the peers' job tables in sync. This peer compares tables with every peer that appears or reappears. After that, it
//! compares every few seconds with one peer whose table differs.
//!
//! `node` spawns this task. It publishes the table's root hash by gossip and reads the hashes of other peers, so identical tables
//! cost nothing. New changes do not wait for a comparison, because `actors::job_table::broadcast` pushes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use peer_cluster::ownership::{FirstSync, PROTECTION};
use peer_flow::timer::ticker;
use peer_replication::ids::NodeId;
use peer_schema::stable_hash::hash64;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::gossip::keys::Fact;
use crate::gossip::membership::Membership;
use crate::gossip::table_sync::{self, SharedJobTable};
use crate::gossip::view::PeerFacts;
use crate::transport::endpoint::Endpoint;
use crate::transport::links::Destination;

/// Interval at which this peer checks for changes of its table hash and for new peers.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Mean interval between periodic comparisons. Newly seen peers are compared without this delay.
const ROUND_PERIOD_MS: u64 = 5_000;
/// Polling interval until the first comparison. It is shorter than `POLL_INTERVAL`, because jobs may be unable to start until
/// that comparison is done.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a newly started peer waits to synchronize with the other peers. After that, it looks for job owners on the targets
/// instead. The value equals the time for which an unreachable owner is protected from takeover, which is twice the time needed
/// to join the cluster.
const FIRST_SYNC_MAX: Duration = PROTECTION;
/// Timeout for the first attempt to compare tables with a peer at startup. The second attempt may take twice as long. The timeout
/// is short because most comparisons take milliseconds, and there may be other peers to ask.
const FIRST_TRY_MAX: Duration = Duration::from_secs(1);
/// Maximum random deviation from `ROUND_PERIOD_MS`, so that peers do not all compare at the same time.
const JITTER_MS: u64 = 1_000;

/// Runs the first synchronisation: compares tables with each live peer as soon as it is seen, until all are done or
/// `FIRST_SYNC_MAX` has passed. Gossiped hashes are ignored, because they may be out of date. After that timeout, the
/// synchronisation counts as done if at least one comparison succeeded, because the remaining peers are compared soon afterwards.
/// Returns immediately if `expects_others` is false.
async fn initial_sync(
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
    let mut compared = BTreeSet::new();
    let mut tries = BTreeMap::<NodeId, u32>::new();
    loop {
        let peers = Arc::clone(&facts.borrow());
        let others: Vec<&PeerFacts> = peers.iter().filter(|peer| peer.is_neighbor()).collect();
        let missing = others.iter().filter(|peer| !compared.contains(&peer.id));
        // Pick the peer with the fewest attempts, so that an unreachable peer does not block comparisons with the others.
        let next = missing.min_by_key(|peer| tries.get(&peer.id).copied().unwrap_or_default());
        let is_complete = next.is_none() && !others.is_empty();
        if is_complete || (began.elapsed() >= FIRST_SYNC_MAX && !compared.is_empty()) {
            first_sync.send_replace(FirstSync::Done);
            return;
        }
        if began.elapsed() >= FIRST_SYNC_MAX {
            tracing::info!(
                "the job table has not been synchronized with any other peer; each job will start once its target shows that no \
                 other peer owns the job"
            );
            first_sync.send_replace(FirstSync::Missed);
            return;
        }
        if let Some(peer) = next {
            let count = tries.entry(peer.id.clone()).or_default();
            *count += 1;
            match timeout(
                FIRST_TRY_MAX * *count,
                table_sync::compare(endpoint, peer.destination(), table),
            )
            .await
            {
                Ok(Ok(synced)) => {
                    table_sync::report(&peer.id, &synced);
                    compared.insert(peer.id.clone());
                    continue;
                }
                Ok(Err(error)) => tracing::debug!(peer = %peer.id, error = %error.one_line(), "job table synchronization failed"),
                Err(_) => tracing::debug!(peer = %peer.id, "job table synchronization timed out"),
            }
        }
        sleep(FIRST_POLL_INTERVAL).await;
    }
}

/// Publishes the table's hash and repairs differences until cancelled. Notifies `first_sync` once the table has caught up with
/// the other peers.
pub async fn run(
    membership: Membership,
    endpoint: Endpoint,
    table: Arc<dyn SharedJobTable>,
    expects_others: bool,
    first_sync: watch::Sender<FirstSync>,
    cancel: CancellationToken,
) {
    let begun = initial_sync(&membership, &endpoint, table.as_ref(), expects_others, &first_sync);
    tokio::select! {
        () = cancel.cancelled() => return,
        () = begun => {}
    }
    let mut rounds = Rounds::new(endpoint.node_id().clone());
    let mut failures = Failures::default();
    let facts = membership.facts();
    let mut polls = ticker(POLL_INTERVAL);
    let mut next_round = Instant::now() + rounds.pause();
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = polls.tick() => {}
        }
        let root = table.root_hash();
        if let Err(error) = membership.set(&Fact::TableRoot(root.clone())) {
            tracing::warn!(error = %error.one_line(), "cannot publish the job table hash");
        }
        let peers = Arc::clone(&facts.borrow());
        if *first_sync.borrow() == FirstSync::Missed && is_published_by_other_peer(&peers, &root) {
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
                // Warn, because a peer that cannot be synchronized runs outdated versions of jobs, and may be missing new jobs.
                Err(error) if failures.should_report(&peer) => {
                    tracing::warn!(%peer, %error,
                        "job table synchronization failed: job changes do not propagate between these peers");
                }
                Err(error) => tracing::debug!(%peer, error = %error.one_line(), "job table synchronization failed"),
            }
        }
    }
}

/// Consecutive failed comparisons, by peer. A single failure is normal when a link breaks or a peer has just shut down.
#[derive(Debug, Default)]
struct Failures(BTreeMap<NodeId, u32>);

impl Failures {
    /// Counts a failure. Returns true for the third in a row, and then for every hundredth (about every ten minutes).
    fn should_report(&mut self, peer: &NodeId) -> bool {
        let count = self.0.entry(peer.clone()).or_default();
        *count += 1;
        *count % 100 == 3
    }

    fn forget(&mut self, peer: &NodeId) {
        self.0.remove(peer);
    }
}

/// Returns whether another live peer publishes the same table hash.
fn is_published_by_other_peer(peers: &[PeerFacts], root: &str) -> bool {
    let mut others = peers.iter().filter(|peer| !peer.is_self && peer.is_live());
    others.any(|peer| peer.table_root.as_deref() == Some(root))
}

/// Schedules comparisons: with which peer, and when. It is deterministic; its randomness is a hash of this peer's id and a
/// counter.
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

    /// Returns a pseudo-random number that differs between peers and between calls.
    fn random(&mut self) -> u64 {
        self.count += 1;
        hash64(&[self.own.0.as_bytes(), &self.count.to_be_bytes()])
    }

    fn pause(&mut self) -> Duration {
        Duration::from_millis(ROUND_PERIOD_MS - JITTER_MS + self.random() % (2 * JITTER_MS))
    }

    /// Returns a live peer whose table differs. Peers that have not been compared since they appeared or reappeared come first.
    /// Other peers are chosen only if `is_round` is true.
    fn choose(&mut self, peers: &[PeerFacts], root: &str, is_round: bool) -> Option<(NodeId, Destination)> {
        self.met
            .retain(|id| peers.iter().any(|peer| peer.id == *id && peer.is_neighbor()));
        let differs = |peer: &&PeerFacts| {
            let theirs = peer.table_root.as_deref();
            peer.is_neighbor() && theirs.is_some_and(|theirs| theirs != root)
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
        let at = self.random() % u64::try_from(among.len()).unwrap_or(u64::MAX).max(1);
        let peer = among.get(usize::try_from(at).ok()?)?;
        self.met.insert(peer.id.clone());
        Some((peer.id.clone(), peer.destination()))
    }
}

#[cfg(test)]
mod tests {
    use peer_cluster::membership::member::MemberState;

    use super::*;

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
            is_unreachable: false,
        }
    }

    fn chosen(rounds: &mut Rounds, peers: &[PeerFacts], is_round: bool) -> Option<String> {
        rounds.choose(peers, "r", is_round).map(|(id, _)| id.0)
    }

    #[test]
    fn new_or_returning_peer_is_synced_immediately() {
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
    fn sync_failure_logging_is_throttled() {
        let mut failures = Failures::default();
        let peer = NodeId("other".into());
        let reported = (1..=300).filter(|_| failures.should_report(&peer)).count();
        assert_eq!(reported, 3);
        failures.forget(&peer);
        assert!(!failures.should_report(&peer), "a link may break once");
    }

    #[test]
    fn round_interval_is_jittered() {
        let mut a = Rounds::new(NodeId("a".into()));
        let mut b = Rounds::new(NodeId("b".into()));
        let (a, b): (Vec<_>, Vec<_>) = (0..20).map(|_| (a.pause(), b.pause())).unzip();
        assert_ne!(a, b);
        let near = |pause: &Duration| (4..6).contains(&pause.as_secs());
        assert!(a.iter().chain(&b).all(near));
    }
}
