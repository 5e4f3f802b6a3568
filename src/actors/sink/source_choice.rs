//! Decides which source peers to avoid, and how long to wait before the next attempt.
//!
//! `actors::sink::task` reports each failure. A peer is avoided after three failures within a minute, or immediately if its error
//! indicates that another peer might succeed. An avoided peer is still used when there is no alternative.

use std::time::Duration;

use peer_cluster::ownership::PROBE_INTERVAL;
use peer_flow::error::FlowError;
use peer_replication::backoff::Backoff;
use peer_replication::diagnostic::{Disposition, ErrorCode};
use peer_replication::ids::{Generation, NodeId};
use peer_replication::ownership::{DEATH_AFTER_MAX, delay_after};
use tokio::time::Instant;

use crate::actors::sink::args::{ChooseSource, SourcePeer};

/// How long a failure counts against a peer.
const FAILURE_WINDOW: Duration = Duration::from_secs(60);
/// Number of failures within `FAILURE_WINDOW` after which a peer is avoided.
const FAILURES_MAX: usize = 3;
/// Initial delay before a failed peer is retried. It doubles with each failure of that peer.
const DELAY_MIN: Duration = Duration::from_millis(500);
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Maximum delay after a refused login or a missing privilege. It is long because servers count wrong passwords and may lock the
/// account.
const REFUSED_DELAY_MAX: Duration = Duration::from_secs(30);
/// The backoff is reset after a source has served for this long.
const GOOD_AFTER: Duration = Duration::from_secs(10);

/// Tracks the source peers' failures in the last minute. The list stays short, because each retry of a peer waits at least
/// `DELAY_MIN`.
#[derive(Debug, Default)]
pub(crate) struct SourceChoice {
    failures: Vec<Failure>,
    chosen_at: Option<Instant>,
    crashes: Crashes,
}

/// Tracks peers that died right after starting the source task.
#[derive(Debug, Default)]
struct Crashes {
    /// Peers whose source task failed before any of its data was committed, each with the peer's generation at that time. If such
    /// a peer later has a higher generation, it has restarted, which counts as a crash.
    suspects: Vec<(NodeId, Generation)>,
    /// Number of crashes since the last commit.
    deaths: u32,
    held_until: Option<Instant>,
}

#[derive(Debug)]
struct Failure {
    node: NodeId,
    at: Instant,
    is_replace: bool,
    pause: Duration,
}

impl SourceChoice {
    /// Chooses the next source peer.
    ///
    /// # Errors
    /// The reason why no peer is available.
    pub(crate) fn choose(&mut self, choose: &ChooseSource) -> Result<SourcePeer, String> {
        self.chosen_at = Some(Instant::now());
        let avoid = self.avoided_peers();
        let peer = choose(&avoid).or_else(|reason| if avoid.is_empty() { Err(reason) } else { choose(&[]) })?;
        self.crashes.observe(&peer);
        Ok(peer)
    }

    /// Returns the number of peers that appear to have crashed while running the source task, and the remaining backoff before
    /// the next attempt. Returns `None` if no backoff is in effect.
    pub(crate) fn crash_delay(&self) -> Option<(u32, Duration)> {
        let left = self.crashes.held_until?.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some((self.crashes.deaths, left))
    }

    /// Records a failure of the source. `has_served` is true if any of its data was committed.
    pub(crate) fn failed(&mut self, peer: &SourcePeer, error: &FlowError, has_served: bool) {
        let node = &peer.id;
        let is_new = self.chosen_at.is_some_and(|at| at.elapsed() < DEATH_AFTER_MAX);
        // A peer that reported an error has not crashed.
        let has_answered = matches!(error, FlowError::Reported(_));
        self.crashes.failed(peer, !has_served && is_new && !has_answered);
        // A source task that is blocked by another session's transaction may take a long time to report that. It served no data
        // during that time, so the backoff must not be reset.
        let is_waiting = matches!(error, FlowError::Reported(report) if report.code() == ErrorCode::WaitingForTransaction);
        let is_good = !is_waiting && self.chosen_at.is_some_and(|at| at.elapsed() >= GOOD_AFTER);
        let pause_max = if error.disposition() == Disposition::Unavailable {
            PROBE_INTERVAL
        } else if is_waiting || error.is_fixable_on_server() {
            REFUSED_DELAY_MAX
        } else {
            DELAY_MAX
        };
        let pause = match self.last_failure(node) {
            Some(last) if !is_good => Backoff::doubling(DELAY_MIN, pause_max).after(last.pause),
            _ => DELAY_MIN,
        };
        self.failures.push(Failure {
            node: node.clone(),
            at: Instant::now(),
            is_replace: error.disposition().may_succeed_elsewhere(),
            pause,
        });
    }

    /// Returns the delay before the next attempt on this peer. There is no delay unless the peer has failed.
    pub(crate) fn retry_delay(&self, node: &NodeId) -> Duration {
        self.last_failure(node)
            .map_or(Duration::ZERO, |last| last.pause.saturating_sub(last.at.elapsed()))
    }

    fn last_failure(&self, node: &NodeId) -> Option<&Failure> {
        self.failures.iter().rfind(|failure| failure.node == *node)
    }

    fn avoided_peers(&mut self) -> Vec<NodeId> {
        self.failures.retain(|failure| failure.at.elapsed() < FAILURE_WINDOW);
        let mut nodes: Vec<NodeId> = self.failures.iter().map(|failure| failure.node.clone()).collect();
        nodes.sort();
        nodes.dedup();
        nodes.retain(|node| {
            let mut of_node = self.failures.iter().filter(|failure| failure.node == *node);
            of_node.clone().count() >= FAILURES_MAX || of_node.any(|failure| failure.is_replace)
        });
        nodes
    }
}

impl Crashes {
    fn failed(&mut self, peer: &SourcePeer, is_suspect: bool) {
        if !is_suspect {
            *self = Self::default();
        }
        self.suspects.retain(|(node, _)| *node != peer.id);
        if is_suspect {
            self.suspects.push((peer.id.clone(), peer.generation));
        }
    }

    fn observe(&mut self, peer: &SourcePeer) {
        let has_died = |(node, generation): &(NodeId, Generation)| *node == peer.id && *generation < peer.generation;
        if let Some(at) = self.suspects.iter().position(has_died) {
            self.suspects.remove(at);
            self.deaths += 1;
            self.held_until = delay_after(self.deaths).map(|time| Instant::now() + time);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use super::*;
    use crate::transport::error::TransportError;

    /// Chooses the first of `names` that is not to be avoided.
    fn first_of(names: &'static [&'static str]) -> ChooseSource {
        Arc::new(move |avoid| {
            let id = names
                .iter()
                .map(|name| NodeId((*name).into()))
                .find(|id| !avoid.contains(id))
                .ok_or("nobody")?;
            Ok(SourcePeer {
                name: id.0.clone(),
                id,
                generation: Generation(1),
                addr: SocketAddr::from(([127, 0, 0, 1], 1)),
            })
        })
    }

    /// An error that a retry on the same peer may fix.
    const PASSING: FlowError = FlowError::Silent {
        limit: Duration::from_secs(5),
    };

    /// Returns an error that can be fixed only by using another peer.
    fn peer_specific_error() -> FlowError {
        TransportError::KeyMismatch {
            addr: SocketAddr::from(([127, 0, 0, 1], 1)),
        }
        .into()
    }

    fn name(peer: Result<SourcePeer, String>) -> Option<String> {
        peer.ok().map(|peer| peer.name)
    }

    fn started(name: &str, generation: u64) -> SourcePeer {
        SourcePeer {
            id: node(name),
            name: name.into(),
            generation: Generation(generation),
            addr: SocketAddr::from(([127, 0, 0, 1], 1)),
        }
    }

    fn node(name: &str) -> NodeId {
        NodeId(name.into())
    }

    #[tokio::test(start_paused = true)]
    async fn peer_is_avoided_after_three_failures_in_a_minute() {
        let mut choice = SourceChoice::default();
        let choose = first_of(&["a", "b"]);
        for _ in 0..3 {
            assert_eq!(name(choice.choose(&choose)).as_deref(), Some("a"));
            choice.failed(&started("a", 1), &PASSING, true);
        }
        assert_eq!(name(choice.choose(&choose)).as_deref(), Some("b"));
        tokio::time::advance(FAILURE_WINDOW).await;
        assert_eq!(name(choice.choose(&choose)).as_deref(), Some("a"), "forgiven");
    }

    #[tokio::test(start_paused = true)]
    async fn incapable_peer_is_avoided_unless_alone() {
        let mut choice = SourceChoice::default();
        choice.failed(&started("a", 1), &peer_specific_error(), true);
        assert_eq!(name(choice.choose(&first_of(&["a", "b"]))).as_deref(), Some("b"));
        assert_eq!(name(choice.choose(&first_of(&["a"]))).as_deref(), Some("a"));
        assert_eq!(choice.choose(&first_of(&[])), Err("nobody".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn delay_doubles_and_resets_after_success() {
        let mut choice = SourceChoice::default();
        let choose = first_of(&["a"]);
        let mut pauses = Vec::new();
        for _ in 0..6 {
            choice.choose(&choose).unwrap();
            choice.failed(&started("a", 1), &PASSING, true);
            pauses.push(choice.retry_delay(&node("a")).as_millis());
        }
        assert_eq!(pauses, [500, 1000, 2000, 4000, 5000, 5000]);
        tokio::time::advance(DELAY_MAX).await;
        assert_eq!(choice.retry_delay(&node("a")), Duration::ZERO);
        choice.choose(&choose).unwrap();
        tokio::time::advance(GOOD_AFTER).await;
        choice.failed(&started("a", 1), &PASSING, true);
        assert_eq!(choice.retry_delay(&node("a")), DELAY_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn replacement_source_is_tried_immediately() {
        let mut choice = SourceChoice::default();
        for _ in 0..5 {
            choice.failed(&started("a", 1), &PASSING, true);
        }
        assert_eq!(
            (choice.retry_delay(&node("a")), choice.retry_delay(&node("b"))),
            (DELAY_MAX, Duration::ZERO)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn backs_off_after_two_source_crashes() {
        let mut choice = SourceChoice::default();
        let mut fail_at = |generation: u64, has_served: bool| {
            let peer = started("a", generation);
            choice
                .choose(&(Arc::new(move |_: &[NodeId]| Ok(peer.clone())) as ChooseSource))
                .unwrap();
            choice.failed(&started("a", generation), &PASSING, has_served);
            choice.crash_delay().map(|(deaths, left)| (deaths, left.as_secs()))
        };
        assert_eq!(
            [fail_at(1, false), fail_at(1, false), fail_at(1, false)],
            [None; 3],
            "a cut network is no death"
        );
        assert_eq!((fail_at(2, false), fail_at(3, false)), (None, Some((2, 10))));
        assert_eq!(fail_at(4, false), Some((3, 30)));
        assert_eq!((fail_at(5, true), fail_at(6, false)), (None, None), "it has worked");
    }
}
