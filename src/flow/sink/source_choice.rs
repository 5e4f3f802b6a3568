//! Which sources to avoid for now, and how long to wait before the next is tried.
//!
//! Used by `flow::sink::task`, which reports each failure. A peer is avoided after three failures within a minute, or at once when
//! it reported that another peer may do better; it is asked all the same when there is no other.

use std::time::Duration;

use tokio::time::Instant;

use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::ids::{Generation, NodeId};
use crate::core::ownership::crash_backoff::{DEATH_AFTER_MAX, hold_after};
use crate::flow::error::FlowError;
use crate::flow::sink::task::{ChooseSource, SourcePeer};

/// How long failures count.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Failures within that time after which a peer is avoided.
const FAILURES_MAX: usize = 3;
/// First pause before a peer that failed is asked again; doubles with each of its failures.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Longest pause after a refused login or privilege: servers count wrong passwords, and may lock the account for them.
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A source that served this long was a good one: the pause starts anew.
const GOOD_AFTER: Duration = Duration::from_secs(10);

/// Failures of the last minute; bounded by the shortest pause.
#[derive(Debug, Default)]
pub(crate) struct SourceChoice {
    failures: Vec<Failure>,
    chosen_at: Option<Instant>,
    crashes: Crashes,
}

/// Peers that died right after they took the source task.
#[derive(Debug, Default)]
struct Crashes {
    /// Peers that failed before a commit, with their generation then. A higher generation later means that the peer has restarted.
    suspects: Vec<(NodeId, Generation)>,
    /// Deaths since the last commit.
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
    /// The next source.
    ///
    /// # Errors
    /// Why there is none.
    pub(crate) fn choose(&mut self, choose: &ChooseSource) -> Result<SourcePeer, String> {
        self.chosen_at = Some(Instant::now());
        let avoid = self.avoided();
        let peer = choose(&avoid).or_else(|reason| if avoid.is_empty() { Err(reason) } else { choose(&[]) })?;
        self.crashes.observe(&peer);
        Ok(peer)
    }

    /// Returns how many peers seem to have crashed on the source task, and how much longer no peer is asked to run it; `None` if
    /// there is no such wait.
    pub(crate) fn held(&self) -> Option<(u32, Duration)> {
        let left = self.crashes.held_until?.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some((self.crashes.deaths, left))
    }

    /// The source failed; `has_served` if something that came from it was committed.
    pub(crate) fn failed(&mut self, peer: &SourcePeer, error: &FlowError, has_served: bool) {
        let node = &peer.id;
        let is_new = self.chosen_at.is_some_and(|at| at.elapsed() < DEATH_AFTER_MAX);
        // A peer that says what is wrong is alive.
        let has_answered = matches!(error, FlowError::Reported { .. });
        self.crashes.failed(peer, !has_served && is_new && !has_answered);
        // A source that makes the job wait may need long before it reports that.
        let is_waiting = matches!(error, FlowError::Reported { report, .. } if report.code == ErrorCode::WaitingForTransaction);
        let is_good = !is_waiting && self.chosen_at.is_some_and(|at| at.elapsed() >= GOOD_AFTER);
        let pause_max = if is_waiting || error.is_fixable_on_server() {
            REFUSED_PAUSE_MAX
        } else {
            PAUSE_MAX
        };
        let pause = match self.last_failure(node) {
            Some(last) if !is_good => (last.pause * 2).min(pause_max),
            _ => PAUSE_MIN,
        };
        self.failures.push(Failure {
            node: node.clone(),
            at: Instant::now(),
            is_replace: error.disposition() == Disposition::Replace,
            pause,
        });
    }

    /// Returns how long to wait before this peer is asked. Only a peer that has failed gets a pause.
    pub(crate) fn pause(&self, node: &NodeId) -> Duration {
        self.last_failure(node)
            .map_or(Duration::ZERO, |last| last.pause.saturating_sub(last.at.elapsed()))
    }

    fn last_failure(&self, node: &NodeId) -> Option<&Failure> {
        self.failures.iter().rfind(|failure| failure.node == *node)
    }

    fn avoided(&mut self) -> Vec<NodeId> {
        self.failures.retain(|failure| failure.at.elapsed() < REMEMBERED);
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
            self.held_until = hold_after(self.deaths).map(|time| Instant::now() + time);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use super::*;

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

    /// An error that another try on the same peer may mend.
    const PASSING: FlowError = FlowError::Silent {
        limit: Duration::from_secs(5),
    };

    /// An error that only another peer may mend.
    fn cannot() -> FlowError {
        FlowError::Relocated { peer: "b".into() }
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
    async fn a_peer_is_avoided_after_three_failures_in_a_minute() {
        let (mut choice, choose) = (SourceChoice::default(), first_of(&["a", "b"]));
        for _ in 0..3 {
            assert_eq!(name(choice.choose(&choose)).as_deref(), Some("a"));
            choice.failed(&started("a", 1), &PASSING, true);
        }
        assert_eq!(name(choice.choose(&choose)).as_deref(), Some("b"));
        tokio::time::advance(REMEMBERED).await;
        assert_eq!(name(choice.choose(&choose)).as_deref(), Some("a"), "forgiven");
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_cannot_is_avoided_at_once_unless_it_is_the_only_one() {
        let mut choice = SourceChoice::default();
        choice.failed(&started("a", 1), &cannot(), true);
        assert_eq!(name(choice.choose(&first_of(&["a", "b"]))).as_deref(), Some("b"));
        assert_eq!(name(choice.choose(&first_of(&["a"]))).as_deref(), Some("a"));
        assert_eq!(choice.choose(&first_of(&[])), Err("nobody".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_up_to_its_limit_and_starts_anew_after_a_good_source() {
        let (mut choice, choose) = (SourceChoice::default(), first_of(&["a"]));
        let mut pauses = Vec::new();
        for _ in 0..6 {
            choice.choose(&choose).unwrap();
            choice.failed(&started("a", 1), &PASSING, true);
            pauses.push(choice.pause(&node("a")).as_millis());
        }
        assert_eq!(pauses, [500, 1000, 2000, 4000, 5000, 5000]);
        tokio::time::advance(PAUSE_MAX).await;
        assert_eq!(choice.pause(&node("a")), Duration::ZERO);
        choice.choose(&choose).unwrap();
        tokio::time::advance(GOOD_AFTER).await;
        choice.failed(&started("a", 1), &PASSING, true);
        assert_eq!(choice.pause(&node("a")), PAUSE_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn the_successor_of_a_failed_source_is_asked_at_once_however_many_failed_before() {
        let mut choice = SourceChoice::default();
        for _ in 0..5 {
            choice.failed(&started("a", 1), &PASSING, true);
        }
        assert_eq!(
            (choice.pause(&node("a")), choice.pause(&node("b"))),
            (PAUSE_MAX, Duration::ZERO)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_is_asked_for_a_while_after_two_peers_died_of_the_task() {
        let mut choice = SourceChoice::default();
        let mut fail_at = |generation: u64, has_served: bool| {
            let peer = started("a", generation);
            choice
                .choose(&(Arc::new(move |_: &[NodeId]| Ok(peer.clone())) as ChooseSource))
                .unwrap();
            choice.failed(&started("a", generation), &PASSING, has_served);
            choice.held().map(|(deaths, left)| (deaths, left.as_secs()))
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
