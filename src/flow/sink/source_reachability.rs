//! Decides whether a sink that cannot reach any source peer should move to a peer that can.
//!
//! `flow::sink::task` reports the outcome of each attempt. Only network failures count, because a source peer that returns an
//! error would return it to any other sink too. Other peers are polled infrequently, since none can help while the source peers
//! themselves are down.

use std::time::Duration;

use tokio::time::Instant;

use crate::flow::error::FlowError;
use crate::flow::sink::task::FindBetterPeer;

/// Number of consecutive failures before the sink considers moving. The first failure is the broken stream, and the second shows
/// that a new stream cannot be opened.
const FAILURES_MIN: u32 = 2;
/// Minimum interval between two polls of the other peers.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// Counts consecutive attempts to reach a source that ended in a network failure.
#[derive(Debug, Default)]
pub(crate) struct SourceReachability {
    failures: u32,
    asked_at: Option<Instant>,
}

impl SourceReachability {
    /// Records that a source answered, or that its stream was closed cleanly.
    pub(crate) fn reached(&mut self) {
        self.failures = 0;
    }

    pub(crate) fn failed(&mut self, error: &FlowError) {
        match error {
            FlowError::Link(_) | FlowError::Silent { .. } => self.failures = self.failures.saturating_add(1),
            _ => self.reached(),
        }
    }

    /// Records that, as far as this peer sees, no peer is eligible to run the source.
    pub(crate) fn no_eligible_peer(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Checks, at most every ten seconds, whether another peer reaches a source.
    ///
    /// # Errors
    /// Another peer can reach a source, and should run the sink.
    pub(crate) async fn relocate(&mut self, find_better_peer: &FindBetterPeer) -> Result<(), FlowError> {
        let is_early = self.asked_at.is_some_and(|at| at.elapsed() < QUERY_INTERVAL);
        if self.failures < FAILURES_MIN || is_early {
            return Ok(());
        }
        self.asked_at = Some(Instant::now());
        match find_better_peer().await {
            Some(peer) => Err(FlowError::Relocated { peer }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const SILENT: FlowError = FlowError::Silent {
        limit: Duration::from_secs(5),
    };

    fn fake_peer_search(answer: Option<&'static str>) -> (FindBetterPeer, Arc<AtomicU32>) {
        let times = Arc::new(AtomicU32::new(0));
        let counted = times.clone();
        let ask: FindBetterPeer = Arc::new(move || {
            counted.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move { answer.map(str::to_owned) })
        });
        (ask, times)
    }

    #[tokio::test(start_paused = true)]
    async fn relocates_only_after_second_network_failure() {
        let mut reachability = SourceReachability::default();
        let (ask, times) = fake_peer_search(Some("bj-1"));
        reachability.failed(&SILENT);
        assert!(reachability.relocate(&ask).await.is_ok());
        assert_eq!(times.load(Ordering::Relaxed), 0, "nobody was asked");
        reachability.failed(&SILENT);
        let error = reachability.relocate(&ask).await.unwrap_err();
        assert!(matches!(&error, FlowError::Relocated { peer } if peer == "bj-1"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn source_error_counts_as_reachable() {
        let mut reachability = SourceReachability::default();
        let (ask, times) = fake_peer_search(Some("bj-1"));
        for _ in 0..5 {
            reachability.failed(&SILENT);
            reachability.failed(&FlowError::Ended("serving"));
            assert!(reachability.relocate(&ask).await.is_ok());
        }
        assert_eq!(times.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn polls_for_better_peer_every_ten_seconds() {
        let mut reachability = SourceReachability::default();
        let (ask, times) = fake_peer_search(None);
        for _ in 0..60 {
            reachability.no_eligible_peer();
            assert!(reachability.relocate(&ask).await.is_ok());
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(times.load(Ordering::Relaxed), 6);
    }
}
