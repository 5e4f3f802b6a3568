//! How long a stage of a job has waited for one thing, in total and recently.
//!
//! The caller passes a monotonic time. A wait that is still in progress is included, so a stage that is stuck does not look idle.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::link::recent_rate::RecentRate;

/// A stopwatch that runs while a stage waits.
#[derive(Debug, Default)]
pub struct WaitClock {
    ended: Duration,
    /// When the current wait began; `None` if the stage is not waiting.
    since: Option<Duration>,
    recent: RecentRate,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitTime {
    /// Total wait time since the task started.
    pub total_ms: u64,
    /// Percentage of the last five seconds spent waiting; `None` if the task has just started.
    pub percent: Option<u8>,
}

impl WaitClock {
    pub fn set(&mut self, now: Duration, is_waiting: bool) {
        self.ended = self.total(now);
        self.since = is_waiting.then_some(now);
    }

    /// Returns the wait time so far. The percentage is computed from successive calls, so call this at least once per second.
    pub fn read(&mut self, now: Duration) -> WaitTime {
        let total_ms = u64::try_from(self.total(now).as_millis()).unwrap_or(u64::MAX);
        self.recent.record(now, total_ms);
        let percent = self.recent.per_s().map(|ms_per_s| (ms_per_s / 10.0).round() as u8);
        WaitTime { total_ms, percent }
    }

    fn total(&self, now: Duration) -> Duration {
        self.ended + self.since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_percentage_rises_then_decays() {
        let mut clock = WaitClock::default();
        let mut shown = Vec::new();
        for second in 0..=10 {
            let now = Duration::from_secs(second);
            clock.set(now, (2..5).contains(&second));
            let time = clock.read(now);
            shown.push((time.total_ms, time.percent));
        }
        assert_eq!(
            [shown[0], shown[4], shown[10]],
            [(0, None), (2000, Some(50)), (3000, Some(0))]
        );
    }
}
