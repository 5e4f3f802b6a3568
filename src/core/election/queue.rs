//! The candidates of an election, oldest first, and how a silent one is found.
//!
//! The queue is kept by a majority of the peers or in a database; both apply one [`CandidateStep`] after the other. No clocks are compared: each
//! candidate counts its renewals, and whoever sees a count stand still for its time to live may evict it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The most candidates of an election. Each of them writes the whole queue with every renewal.
const CANDIDATES_MAX: usize = 32;

/// One run of `peer elect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ElectionCandidate {
    /// Random. A candidate that was evicted joins again with a new token.
    pub id: String,
    /// What observers see of it.
    pub value: String,
    /// How long it may be silent.
    pub ttl_ms: u64,
    /// Its fencing token: greater than that of every candidate that joined before it.
    pub token: u64,
    pub renewals: u64,
}

/// What a candidate or an observer asks for. Applying one twice does no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CandidateStep {
    #[default]
    Observe,
    /// Join at the end unless the queue is full, or show that the candidate lives.
    Renew {
        /// The candidate; its token and count are ignored.
        candidate: Box<ElectionCandidate>,
        /// Candidates to evict, unless they have renewed since.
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
    /// Returns the candidates, of which the first one leads.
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

/// Since when each candidate has been silent, by the clock of whoever watches.
#[derive(Debug, Default)]
pub(crate) struct SilenceWatch(BTreeMap<(u64, u64), Duration>);

impl SilenceWatch {
    /// Takes a queue that has arrived at `now`, and returns the candidates that have been silent for their time to live.
    pub(crate) fn expired(&mut self, queue: &ElectionQueue, now: Duration) -> Vec<ElectionCandidate> {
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
    fn a_leader_that_renews_at_the_last_moment_is_not_evicted() {
        let (mut queue, mut watch) = (ElectionQueue::default(), SilenceWatch::default());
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
