//! A job's failure policy from job.toml: `[restart]` on one peer, and `[reschedule]` across peers.
//!
//! Part of `job::spec`, and applied by `peer_cluster::ownership::nomination` through
//! `peer_cluster::ownership::retry`. A change takes effect at the next failure and restarts nothing.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::backoff::Backoff;
use crate::serialization::quantity::{DAY, HOUR, MINUTE, SECOND, Time};

/// With a shorter interval, failures would expire before they reach the limit.
type Interval = Time<{ 10 * SECOND }, { 7 * DAY }>;

/// The minimum keeps retries from overloading the database.
type RetryDelay = Time<100, HOUR>;

/// Maximum `reschedule.attempts`.
pub const RESCHEDULE_ATTEMPTS_MAX: usize = 16;

/// How a failed task is retried on the same peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "restart", title = "`[restart]`", extend("x-see" = "placement.md"))]
#[serde(default)]
pub struct RestartPolicy {
    /// The number of retries within `interval`. The next failure moves the task to another peer.
    #[schemars(range(max = 1000), example = 3)]
    #[default = 5]
    pub attempts: u32,
    /// The window in which failures are counted. Must be longer than the sum of all retry delays.
    #[schemars(example = &"30 m")]
    #[serde(rename = "interval", with = "Interval")]
    #[default(10 * MINUTE)]
    pub interval_ms: u64,
    /// The delay before the first retry. The delay doubles with each failure.
    #[schemars(example = &"5 s")]
    #[serde(rename = "delay", with = "RetryDelay")]
    #[default(SECOND)]
    pub delay_ms: u64,
    /// The longest delay. Must not be shorter than `delay`.
    #[schemars(example = &"1 m")]
    #[serde(rename = "max_delay", with = "RetryDelay")]
    #[default(30 * SECOND)]
    pub delay_max_ms: u64,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReschedulePolicy {
    /// The maximum number of moves within `interval`. If another move is needed, the job fails.
    #[schemars(range(max = RESCHEDULE_ATTEMPTS_MAX), example = 3, extend("x-default" = "unlimited"))]
    pub attempts: Option<u32>,
    /// The window in which moves are counted. Requires `attempts`.
    #[schemars(example = &"1 h")]
    #[serde(rename = "interval", with = "Interval")]
    #[default(30 * MINUTE)]
    pub interval_ms: u64,
}

/// How often a failing task may move to another peer before the job fails.
#[derive(JsonSchema)]
#[schemars(rename = "reschedule", title = "`[reschedule]`")]
#[schemars(extend("dependencies" = { "interval": ["attempts"] }, "x-see" = "placement.md"))]
#[expect(
    dead_code,
    reason = "`unlimited` only confirms what `attempts` says, so it is checked but not stored"
)]
pub(crate) struct RescheduleTable {
    /// Allows any number of moves. `attempts` is not allowed with `true`, and is required with `false`.
    #[schemars(extend("examples" = [true], "x-default" = "`true` without `attempts`"))]
    unlimited: Option<bool>,
    #[schemars(flatten)]
    policy: ReschedulePolicy,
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
