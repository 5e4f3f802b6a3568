//! A token bucket that counts bytes: how long a sender must wait so that the link carries no more than its rate (P8).
//!
//! Pure: the caller passes a monotonic time. Used by `actors::source::sender` and `transport::rate_limit`, which do the waiting. A
//! sender may take more bytes than the bucket holds, which leaves a debt, so a large frame need not be split and still counts
//! toward the rate.

use std::time::Duration;

/// The burst size is the rate divided by this number. This keeps the average over any three seconds within 2 % of the rate, even
/// after an idle period.
const BURST_PER_SECOND: u64 = 20;

/// A byte budget that refills at a constant rate. A rate of 0 means unlimited.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    rate: u64,
    burst: u64,
    /// Bytes that may be sent now. A negative value is a debt.
    tokens: f64,
    refilled_at: Duration,
}

impl TokenBucket {
    /// Creates a full bucket of `burst` bytes that refills at `rate` bytes per second.
    pub(crate) fn new(rate: u64, burst: u64) -> Self {
        Self {
            rate,
            burst,
            tokens: burst as f64,
            refilled_at: Duration::ZERO,
        }
    }

    /// Creates a bucket whose burst size is 50 ms worth of `rate`.
    pub fn from_rate(rate: u64) -> Self {
        Self::new(rate, rate / BURST_PER_SECOND)
    }

    /// Takes `bytes` from the bucket, and returns how long to wait before sending them.
    pub fn take(&mut self, bytes: u64, now: Duration) -> Duration {
        self.refill(now);
        if self.rate > 0 {
            self.tokens -= bytes as f64;
        }
        self.wait(now)
    }

    /// Returns the time until the debt is paid off. Call it again after `set_rate`, because the time depends on the rate.
    pub fn wait(&self, now: Duration) -> Duration {
        if self.rate == 0 || self.tokens >= 0.0 {
            return Duration::ZERO;
        }
        let whole = Duration::from_secs_f64((-self.tokens / self.rate as f64).min(3600.0));
        (self.refilled_at + whole).saturating_sub(now)
    }

    /// Changes the rate from `now` on, with the same burst size as `from_rate`. Any debt remains, and is paid off at the new rate.
    pub fn set_rate(&mut self, rate: u64, now: Duration) {
        if rate == self.rate {
            return;
        }
        self.refill(now);
        self.rate = rate;
        self.burst = rate / BURST_PER_SECOND;
        self.tokens = if rate == 0 { 0.0 } else { self.tokens.min(self.burst as f64) };
    }

    fn refill(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.refilled_at);
        self.refilled_at = self.refilled_at.max(now);
        self.tokens = (self.tokens + passed.as_secs_f64() * self.rate as f64).min(self.burst as f64);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn full_bucket_allows_burst_then_throttles() {
        let mut bucket = TokenBucket::new(1000, 100);
        assert_eq!(bucket.take(100, ms(0)), Duration::ZERO);
        assert_eq!(bucket.take(500, ms(0)), ms(500));
        assert_eq!(bucket.wait(ms(200)), ms(300));
    }

    #[test]
    fn rate_zero_never_waits() {
        let mut bucket = TokenBucket::from_rate(0);
        assert_eq!(bucket.take(u64::MAX, ms(1)), Duration::ZERO);
    }

    #[test]
    fn rate_change_rescales_pending_wait() {
        let mut bucket = TokenBucket::new(1000, 0);
        assert_eq!(bucket.take(1000, ms(0)), ms(1000));
        bucket.set_rate(10_000, ms(0));
        assert_eq!(bucket.wait(ms(0)), ms(100));
        bucket.set_rate(0, ms(0));
        assert_eq!(bucket.wait(ms(0)), Duration::ZERO);
    }

    proptest! {
        #[test]
        fn throughput_never_exceeds_burst_plus_rate(sizes in prop::collection::vec(1u64..5000, 1..200), rate in 100u64..100_000) {
            let mut bucket = TokenBucket::from_rate(rate);
            let mut now = Duration::ZERO;
            let mut sent = 0u64;
            for bytes in sizes {
                now += bucket.take(bytes, now);
                sent += bytes;
                let allowed = rate as f64 * now.as_secs_f64() + (rate / BURST_PER_SECOND) as f64 + 1.0;
                prop_assert!(sent as f64 <= allowed, "sent {sent}, allowed {allowed}");
            }
        }
    }
}
