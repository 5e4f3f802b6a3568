//! The clock and random number source of the actors. `node` creates them, so that tests can offset or fix them.
//!
//! No layer below `actors` makes decisions based on wall time. Formatted timestamps are only for display.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use peer_replication::stream::as_ms;
use peer_replication::text::wall_time;

/// A source of monotonic and wall-clock time. Clones measure monotonic time from the same starting point.
#[derive(Clone)]
pub struct Clock {
    start: tokio::time::Instant,
    wall: Arc<dyn Fn() -> SystemTime + Send + Sync>,
}

impl Clock {
    /// A clock that starts now and takes wall time from `wall`.
    pub fn new(wall: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self {
            start: tokio::time::Instant::now(),
            wall: Arc::new(wall),
        }
    }

    /// Monotonic time since the peer started.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Wall time in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        as_ms((self.wall)().duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Wall time in microseconds since 1970.
    pub fn wall_us(&self) -> i64 {
        let since = (self.wall)().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
    }

    /// Returns the wall time `wait` from now, as RFC 3339 UTC with milliseconds.
    pub fn rfc3339_after(&self, wait: Duration) -> String {
        rfc3339((self.wall)() + wait)
    }

    /// Wall time as RFC 3339 UTC with milliseconds.
    pub fn now_rfc3339(&self) -> String {
        rfc3339((self.wall)())
    }
}

#[derive(Clone)]
pub struct Ports {
    pub clock: Clock,
    /// Returns 64 random bits on each call.
    pub random: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl Ports {
    /// Returns a string of `digits` random hex digits.
    pub fn random_hex(&self, digits: usize) -> String {
        let mut text = String::new();
        while text.len() < digits {
            text.push_str(&format!("{:016x}", (self.random)()));
        }
        text.truncate(digits);
        text
    }
}

fn rfc3339(at: SystemTime) -> String {
    wall_time::rfc3339(as_ms(at.duration_since(UNIX_EPOCH).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_formats_as_rfc3339() {
        let at = |millis| rfc3339(UNIX_EPOCH + Duration::from_millis(millis));
        assert_eq!(at(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(at(951_782_400_123), "2000-02-29T00:00:00.123Z");
        assert_eq!(at(1_795_261_445_999), "2026-11-21T11:44:05.999Z");
    }

    #[test]
    fn random_hex_has_requested_length() {
        let ports = Ports {
            clock: Clock::new(|| UNIX_EPOCH),
            random: Arc::new(|| 0xabc),
        };
        assert_eq!(ports.random_hex(32), "0000000000000abc0000000000000abc");
    }
}
