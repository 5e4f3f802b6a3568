//! The growth rate of a counter over the last few seconds.
//!
//! Pure: the caller passes a monotonic time. `peer_flow::sink::meter` reports rows, and the result gives rows per second and the
//! remaining time of a copy. The rate is unknown until the counter has been observed for long enough.

use std::collections::VecDeque;
use std::time::Duration;

/// Window over which the rate is measured: long enough to be stable, and short enough to follow changes (a guess).
const SPAN: Duration = Duration::from_secs(5);
/// Minimum observation time before a rate is reported. A copy starts with small, bursty chunks: with 1 s, the first estimate for
/// a 20 s copy was 4 min (measured 2026-11-21, 300k rows).
const SPAN_MIN: Duration = Duration::from_secs(2);
/// A new sample replaces the last one until this much time has passed since the one before, which limits the size of the list.
const STEP: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub struct RecentRate {
    points: VecDeque<(Duration, u64)>,
}

impl RecentRate {
    /// Records the counter's current value. If the counter has decreased, the measurement restarts.
    pub fn record(&mut self, now: Duration, count: u64) {
        if self.points.back().is_some_and(|(_, before)| *before > count) {
            self.points.clear();
        }
        let previous = self.points.iter().nth_back(1);
        if previous.is_some_and(|(at, _)| now.saturating_sub(*at) < STEP) {
            self.points.pop_back();
        }
        self.points.push_back((now, count));
        while self.points.len() > 2 && now.saturating_sub(self.points[1].0) >= SPAN {
            self.points.pop_front();
        }
    }

    /// Returns the counter's recent growth per second; `None` if it has not been observed for long enough.
    pub fn per_s(&self) -> Option<f64> {
        let (since, before) = self.points.front()?;
        let (now, count) = self.points.back()?;
        let span = now.saturating_sub(*since);
        (span >= SPAN_MIN).then(|| (count - before) as f64 / span.as_secs_f64())
    }

    pub fn clear(&mut self) {
        self.points.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records `steps` samples 200 ms apart, starting from `at`, and increases the counter by `per_step` each time.
    fn grow(rate: &mut RecentRate, at: &mut (u64, u64), steps: u64, per_step: u64) {
        for _ in 0..steps {
            *at = (at.0 + 200, at.1 + per_step);
            rate.record(Duration::from_millis(at.0), at.1);
        }
    }

    #[test]
    fn rate_covers_recent_window() {
        let mut rate = RecentRate::default();
        let mut at = (0, 0);
        grow(&mut rate, &mut at, 50, 200);
        assert!((990.0..=1010.0).contains(&rate.per_s().unwrap()), "{:?}", rate.per_s());
        grow(&mut rate, &mut at, 30, 0);
        assert_eq!(rate.per_s(), Some(0.0));
    }

    #[test]
    fn rate_is_unknown_before_two_seconds() {
        let mut rate = RecentRate::default();
        assert_eq!(rate.per_s(), None);
        rate.record(Duration::from_secs(1), 5);
        rate.record(Duration::from_millis(2900), 5000);
        assert_eq!(rate.per_s(), None);
        rate.record(Duration::from_secs(3), 10_005);
        assert_eq!(rate.per_s(), Some(5000.0));
    }

    #[test]
    fn counter_decrease_resets_rate() {
        let mut rate = RecentRate::default();
        let mut at = (0, 0);
        grow(&mut rate, &mut at, 20, 200);
        rate.record(Duration::from_secs(5), 0);
        assert_eq!(rate.per_s(), None);
    }

    #[test]
    fn sample_count_is_bounded() {
        let mut rate = RecentRate::default();
        for ms in 0..60_000 {
            rate.record(Duration::from_millis(ms), ms);
        }
        assert!(rate.points.len() <= 60, "{}", rate.points.len());
        assert!((990.0..=1010.0).contains(&rate.per_s().unwrap()), "{:?}", rate.per_s());
    }
}
