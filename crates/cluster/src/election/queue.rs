//! The queue of candidates in an election, oldest first, and the detection of unresponsive candidates.
//!
//! The queue is stored either by a majority of the peers or in a database. Both stores apply one [`CandidateStep`] at a time. No
//! clocks are compared: each candidate counts its renewals, and any observer may evict a candidate whose count has not changed
//! for its time to live.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Maximum number of candidates in an election. Every renewal rewrites the whole queue.
const CANDIDATES_MAX: usize = 32;

/// One run of `peer cluster elect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ElectionCandidate {
    /// A random id. An evicted candidate may rejoin under the same id, but then gets a new `token`.
    pub id: String,
    /// The value that the candidate publishes to observers.
    pub value: String,
    /// How long the candidate may go without renewing before it can be evicted.
    pub ttl_ms: u64,
    /// The candidate's fencing token, which is greater than that of every candidate that joined earlier.
    pub token: u64,
    pub renewals: u64,
}

/// An idempotent operation that a candidate or an observer applies to the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CandidateStep {
    #[default]
    Observe,
    /// Renews the candidate, or appends it to the queue if it is absent and there is room.
    Renew {
        /// The candidate to renew. Its `token` and `renewals` are ignored.
        candidate: Box<ElectionCandidate>,
        /// Candidates that the sender found expired. Each is evicted unless it has renewed in the meantime.
        expired: Vec<ElectionCandidate>,
    },
    /// Leave the queue.
    Resign(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionQueue {
    candidates: Vec<ElectionCandidate>,
    last_token: u64,
}

impl ElectionQueue {
    /// Returns the candidates in order. The first is the leader.
    pub fn candidates(&self) -> &[ElectionCandidate] {
        &self.candidates
    }

    pub fn apply(&mut self, step: &CandidateStep) {
        match step {
            CandidateStep::Observe => {}
            CandidateStep::Resign(id) => self.candidates.retain(|known| known.id != *id),
            CandidateStep::Renew { candidate, expired } => {
                self.candidates.retain(|known| !expired.contains(known));
                if let Some(known) = self.candidates.iter_mut().find(|known| known.id == candidate.id) {
                    known.renewals += 1;
                } else if self.candidates.len() < CANDIDATES_MAX {
                    self.last_token += 1;
                    self.candidates.push(ElectionCandidate {
                        token: self.last_token,
                        renewals: 0,
                        ..*candidate.clone()
                    });
                }
            }
        }
    }
}

/// Tracks when each candidate was last seen to renew, by the observer's own clock.
#[derive(Debug, Default)]
pub struct LeaseTracker(BTreeMap<(u64, u64), Duration>);

impl LeaseTracker {
    /// Records a queue received at `now`, and returns the candidates that have not renewed within their time to live.
    pub fn expired(&mut self, queue: &ElectionQueue, now: Duration) -> Vec<ElectionCandidate> {
        let key = |candidate: &ElectionCandidate| (candidate.token, candidate.renewals);
        self.0 = queue
            .candidates
            .iter()
            .map(key)
            .map(|key| (key, self.0.get(&key).copied().unwrap_or(now)))
            .collect();
        queue
            .candidates
            .iter()
            .filter(|candidate| now - self.0[&key(candidate)] >= Duration::from_millis(candidate.ttl_ms))
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renew(id: &str, expired: Vec<ElectionCandidate>) -> CandidateStep {
        CandidateStep::Renew {
            candidate: Box::new(ElectionCandidate {
                id: id.into(),
                ttl_ms: 1000,
                ..ElectionCandidate::default()
            }),
            expired,
        }
    }

    #[test]
    fn leader_that_renews_at_the_last_moment_is_not_evicted() {
        let mut queue = ElectionQueue::default();
        let mut watch = LeaseTracker::default();
        queue.apply(&renew("old", vec![]));
        assert_eq!(watch.expired(&queue, Duration::from_secs(5)), []);
        let eviction = renew("new", watch.expired(&queue, Duration::from_secs(6)));
        let mut renewed = queue.clone();
        renewed.apply(&renew("old", vec![]));
        renewed.apply(&eviction);
        queue.apply(&eviction);
        assert_eq!([renewed.candidates()[0].token, queue.candidates()[0].token], [1, 2]);
    }
}
