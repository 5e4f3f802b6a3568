//! Congestion control for a link with a known rate. It keeps enough data in flight for that rate, regardless of isolated packet
//! loss.
//!
//! `link_control` uses it when cluster.toml sets `congestion = "capped"`. On long links, a loss-based controller wastes most of
//! the bandwidth: at 60 ms and 0.1 % loss, Cubic achieves 1 % of 1 Gbit/s. This controller keeps rate × round trip in flight. It
//! backs off only when a significant fraction of a round trip's bytes is lost, which means that the link is slower than
//! configured or is shared with other traffic.

use std::time::{Duration, Instant};

use quinn_proto::RttEstimator;

/// Maximum gain, the factor applied to rate × minimum round trip. It exceeds 1 because acknowledgements arrive late and in
/// bursts.
const GAIN_MAX: f64 = 1.25;
/// Minimum gain, as a fraction of the configured rate.
const GAIN_MIN: f64 = 0.1;
/// Fraction of a round trip's bytes that must be lost for the link to count as congested.
const LOSS_MAX: f64 = 0.03;
/// Factor applied to the gain after a congested round trip.
const CUT: f64 = 0.7;
/// Factor applied to the gain after each uncongested round trip.
const GROWTH: f64 = 1.02;
/// Minimum window in bytes, also used until the round trip is known. On a short link, rate × round trip is less than two
/// packets.
const WINDOW_MIN: u64 = 64 * 1024;

#[derive(Clone, Debug)]
pub(super) struct RateCap {
    gain: f64,
    /// The minimum round-trip time observed.
    round_trip: Option<Duration>,
    round_began: Instant,
    /// Bytes acknowledged and lost in the current round trip.
    acked: u64,
    lost: u64,
}

impl RateCap {
    /// Creates the state for a connection whose round trip is not known yet.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            gain: GAIN_MAX,
            round_trip: None,
            round_began: now,
            acked: 0,
            lost: 0,
        }
    }

    pub(crate) fn on_ack(&mut self, now: Instant, bytes: u64, rtt: &RttEstimator) {
        self.round_trip = Some(rtt.min());
        self.acked += bytes;
        if now.duration_since(self.round_began) >= rtt.get() {
            self.end_round(now);
        }
    }

    /// Records lost bytes. `is_persistent` means that nothing sent for a while has arrived.
    pub(crate) fn on_loss(&mut self, now: Instant, is_persistent: bool, bytes: u64) {
        self.lost += bytes;
        if is_persistent {
            self.end_round(now);
        }
    }

    /// Bytes that may be in flight at `rate` bytes per second.
    pub(crate) fn window(&self, rate: u64) -> u64 {
        let round_trip = self.round_trip.unwrap_or_default().as_secs_f64();
        WINDOW_MIN.max((rate as f64 * round_trip * self.gain) as u64)
    }

    fn end_round(&mut self, now: Instant) {
        let lost = self.lost as f64 / (self.lost + self.acked).max(1) as f64;
        let factor = if lost > LOSS_MAX { CUT } else { GROWTH };
        self.gain = (self.gain * factor).clamp(GAIN_MIN, GAIN_MAX);
        (self.acked, self.lost, self.round_began) = (0, 0, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: u64 = 10_000_000;

    fn capped(now: Instant) -> RateCap {
        RateCap {
            round_trip: Some(Duration::from_millis(60)),
            ..RateCap::new(now)
        }
    }

    #[test]
    fn only_heavy_loss_shrinks_window() {
        let now = Instant::now();
        let mut link = capped(now);
        assert_eq!(link.window(RATE), 750_000);
        (link.acked, link.lost) = (990, 10);
        link.end_round(now);
        assert_eq!(link.window(RATE), 750_000);
        (link.acked, link.lost) = (900, 100);
        link.end_round(now);
        assert_eq!(link.window(RATE), 525_000);
        for _ in 0..19 {
            link.acked = 1_000;
            link.end_round(now);
        }
        assert_eq!(link.window(RATE), 750_000);
    }

    #[test]
    fn low_latency_link_keeps_minimum_window() {
        let mut link = capped(Instant::now());
        link.round_trip = Some(Duration::from_micros(50));
        assert_eq!(link.window(RATE), WINDOW_MIN);
    }
}
