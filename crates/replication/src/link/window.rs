//! How many bytes may be in flight: twice the link's bandwidth-delay product.
//!
//! A link holds rate × delay bytes, where the delay includes retransmissions. Rate and delay are measured, not configured, much
//! like TCP's receive buffer auto-tuning. The credit returned per round trip shows how many bytes the link holds, and a window of
//! twice that size is never the bottleneck. `GrantWindow` is the sink's side, fed by `actors::sink::receiver`. `send_window`, used
//! by `transport::stream`, is how much QUIC may keep for retransmission.

use std::time::Duration;

/// The window grows only if the increase exceeds the current size divided by this number. A smaller increase is not worth sending
/// a message to the source task.
const GROWTH_MIN_PART: u64 = 8;

/// The number of bytes that one job's stream may have in flight. The window only grows, and lasts as long as the stream.
#[derive(Clone, Debug)]
pub struct GrantWindow {
    bytes: u64,
    round_began: Duration,
    /// Bytes of credit returned since `round_began`.
    returned: u64,
}

impl GrantWindow {
    pub fn new(bytes: u64, now: Duration) -> Self {
        Self {
            bytes,
            round_began: now,
            returned: 0,
        }
    }

    /// Records returned credit, and returns the number of bytes by which the window should grow. The goal is twice the credit
    /// returned within `delay`, the time from sending a batch until its credit returns. Growth is computed once per `delay`, so
    /// the window at most doubles in that time.
    pub fn on_credit(&mut self, bytes: u64, delay: Duration, now: Duration) -> u64 {
        self.returned += bytes;
        let elapsed = now.saturating_sub(self.round_began);
        if elapsed < delay || elapsed.is_zero() {
            return 0;
        }
        let within_delay = self.returned as f64 * delay.as_secs_f64() / elapsed.as_secs_f64();
        (self.round_began, self.returned) = (now, 0);
        let lacks = ((2.0 * within_delay) as u64).saturating_sub(self.bytes);
        if lacks > self.bytes / GROWTH_MIN_PART { lacks } else { 0 }
    }

    pub fn grow(&mut self, bytes: u64) {
        self.bytes += bytes;
    }
}

/// Returns how many unacknowledged bytes a connection may buffer: those in flight plus the same amount queued, so that congestion
/// control always has data to send. A larger buffer would only delay later data, which adds lag on a slow link.
pub fn send_window(congestion_window: u64, (min, max): (u64, u64)) -> u64 {
    congestion_window.saturating_mul(2).clamp(min, max.max(min))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const DELAY: Duration = Duration::from_millis(110);

    /// Returns the steady-state window for a link of `rate` bytes per second. `busy` gives the seconds that the target needs to
    /// apply a number of bytes.
    fn settled(rate: f64, busy: impl Fn(f64) -> f64) -> u64 {
        let mut window = GrantWindow::new(4 * MIB, Duration::ZERO);
        let mut now = 0.0;
        for _ in 0..100 {
            let bytes = window.bytes as f64;
            now += (bytes / rate).max(DELAY.as_secs_f64() + busy(bytes));
            let more = window.on_credit(window.bytes, DELAY, Duration::from_secs_f64(now));
            window.grow(more);
        }
        window.bytes
    }

    #[test]
    fn window_grows_to_at_most_twice_link_capacity() {
        // 125 MB/s × 110 ms = 13.75 MB.
        let found = settled(125e6, |_| 0.0);
        assert!((13_750_000..=27_500_000).contains(&found), "{found}");
        // 12.5 MB/s × 110 ms is less than the initial window.
        assert_eq!(settled(12.5e6, |_| 0.0), 4 * MIB);
    }

    #[test]
    fn busy_target_does_not_grow_window() {
        // At 20 MB/s, the target needs 0.2 s to apply 4 MiB.
        assert_eq!(settled(1e9, |bytes| bytes / 20e6), 4 * MIB);
    }

    #[test]
    fn idle_job_keeps_its_window() {
        let mut window = GrantWindow::new(4 * MIB, Duration::ZERO);
        for second in 1..100 {
            assert_eq!(window.on_credit(1000, DELAY, Duration::from_secs(second)), 0);
        }
    }

    #[test]
    fn credit_accumulates_within_round_trip() {
        let mut window = GrantWindow::new(4 * MIB, Duration::ZERO);
        assert_eq!(window.on_credit(2 * MIB, DELAY, DELAY / 2), 0);
        assert_eq!(window.on_credit(2 * MIB, DELAY, DELAY), 4 * MIB);
        window.grow(4 * MIB);
        assert_eq!(window.on_credit(4 * MIB, DELAY, DELAY * 2), 0, "as large as it needs to be");
    }

    #[test]
    fn send_window_is_twice_congestion_window() {
        assert_eq!(send_window(3 * MIB, (MIB, 16 * MIB)), 6 * MIB);
        assert_eq!(send_window(12_000, (MIB, 16 * MIB)), MIB);
        assert_eq!(send_window(u64::MAX, (MIB, 16 * MIB)), 16 * MIB);
    }
}
