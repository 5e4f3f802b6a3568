//! A job's failure policy from job.toml: `[restart]` on one peer, and `[reschedule]` across peers.
//!
//! Built by `config::job_policy`, stored in `job::spec`, and applied by `peer_cluster::ownership::nomination` through
//! `peer_cluster::ownership::retry`. A change takes effect at the next failure and restarts nothing.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::backoff::Backoff;

/// `[restart]` of a job file: retries on the same peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartPolicy {
    /// Number of failures within `interval_ms` that are retried on the same peer. One more failure moves the task.
    pub attempts: u32,
    /// Window in which failures are counted, in milliseconds. The count resets after this long without a failure.
    pub interval_ms: u64,
    /// First delay, in milliseconds; doubles with each failure.
    pub delay_ms: u64,
    /// Longest delay, in milliseconds.
    pub delay_max_ms: u64,
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            attempts: 5,
            interval_ms: 600_000,
            delay_ms: 1000,
            delay_max_ms: 30_000,
        }
    }
}

impl RestartPolicy {
    pub fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms)
    }

    /// Returns the delay after the given number of failures in the window, counting from 1.
    pub fn delay(&self, failures: u32) -> Duration {
        let backoff = Backoff::doubling(Duration::from_millis(self.delay_ms), Duration::from_millis(self.delay_max_ms));
        backoff.delay(failures.saturating_sub(1))
    }

    /// Returns the sum of all retry delays. `interval_ms` must be longer than this, or `attempts` failures could never occur
    /// within one window.
    pub fn total_delay(&self) -> Duration {
        let delays = (1..=self.attempts).map(|failures| self.delay(failures));
        delays.fold(Duration::ZERO, Duration::saturating_add)
    }
}

/// `[reschedule]` of a job file: moves from peer to peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReschedulePolicy {
    /// Maximum number of moves within `interval_ms`; one more fails the job. `None` if there is no limit.
    pub attempts: Option<u32>,
    /// Window in which moves are counted, in milliseconds. Ignored if `attempts` is `None`.
    pub interval_ms: u64,
}

impl Default for ReschedulePolicy {
    fn default() -> Self {
        Self {
            attempts: None,
            interval_ms: 1_800_000,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub restart: RestartPolicy,
    /// Limits on moving the job to other peers.
    pub reschedule: ReschedulePolicy,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_limit() {
        let policy = RestartPolicy::default();
        let seconds: Vec<u64> = [1, 2, 5, 6, 7, 1000].map(|n| policy.delay(n).as_secs()).to_vec();
        assert_eq!(seconds, [1, 2, 16, 30, 30, 30]);
        assert_eq!(policy.total_delay(), Duration::from_secs(31));
    }

    #[test]
    fn missing_fields_use_defaults() {
        let read: RestartPolicy = serde_json::from_str(r#"{"attempts": 2}"#).expect("reads");
        assert_eq!((read.attempts, read.interval_ms), (2, 600_000));
    }
}
