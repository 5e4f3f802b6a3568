//! Exponential back-off. Callers count their own failures, because each has its own rule for forgetting them.

use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub min: Duration,
    pub max: Duration,
    pub factor: u32,
}

impl Backoff {
    pub const fn doubling(min: Duration, max: Duration) -> Self {
        Self { min, max, factor: 2 }
    }

    /// Returns the delay before a retry, counting from 0.
    pub fn delay(self, retry: u32) -> Duration {
        self.min.saturating_mul(self.factor.saturating_pow(retry)).min(self.max)
    }

    /// Returns the delay that follows `previous`.
    pub fn after(self, previous: Duration) -> Duration {
        Self { min: previous, ..self }.delay(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        let backoff = Backoff::doubling(Duration::from_secs(2), Duration::from_secs(30));
        assert_eq!(
            [0, 1, 3, 4, u32::MAX].map(|retry| backoff.delay(retry).as_secs()),
            [2, 4, 16, 30, 30]
        );
        assert_eq!(backoff.after(backoff.delay(1)), backoff.delay(2));
    }
}
