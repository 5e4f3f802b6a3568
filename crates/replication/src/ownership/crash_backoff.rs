//! The backoff for a job whose owners keep dying shortly after they take it over (docs/algorithms/ownership.md#crashes).
//!
//! A job that crashes one peer would crash the next peer too. The number of consecutive deaths is stored on the job's target, so
//! it does not matter which peer takes the job, or whether a dead peer ever returns. Used by `actors::sink::task`, and counted by
//! `peer_mysql::sink::ownership::fence`.

use std::time::Duration;

use crate::backoff::Backoff;

/// If an owner ran the job for longer than this, its death is not attributed to the job.
pub const DEATH_AFTER_MAX: Duration = Duration::from_secs(120);

/// The number of consecutive owner deaths that triggers the backoff. A single death may be just a machine failure.
const DEATHS_MIN: u32 = 2;
/// The first delay is short because two machines may fail by coincidence, not because of the job. At the maximum, a job that
/// crashes every peer it runs on takes down at most one peer per hour.
const HOLD: Backoff = Backoff {
    min: Duration::from_secs(10),
    max: Duration::from_secs(3600),
    factor: 3,
};

/// Returns how long the next owner waits before it begins to work; `None` if it need not wait.
pub fn delay_after(deaths: u32) -> Option<Duration> {
    let more = deaths.checked_sub(DEATHS_MIN)?;
    Some(HOLD.delay(more))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_starts_at_second_crash_and_triples() {
        let seconds = |deaths| delay_after(deaths).map(|time| time.as_secs());
        let holds = [0, 1, 2, 3, 4, 5, 6, 7, 8].map(|deaths| seconds(deaths).unwrap_or_default());
        assert_eq!(holds, [0, 0, 10, 30, 90, 270, 810, 2430, 3600]);
        assert_eq!(seconds(u32::MAX), Some(3600));
    }
}
