//! How long a job is held whose peers died right after they took it (docs/algorithms/ownership.md#crashes).
//!
//! Whatever such a job does to a peer, it would do to the next one too. The number of deaths in a row is kept where the job writes, so that it
//! does not matter who takes the job or whether a dead peer ever comes back. Used by `flow::sink::task`, counted by `mysql::sink::ownership::fence`.

use std::time::Duration;

/// An owner that had the job for longer did not die of taking it.
pub(crate) const DEATH_AFTER_MAX: Duration = Duration::from_secs(120);

/// Deaths in a row before the job is held: one may be a machine that failed.
const DEATHS_MIN: u32 = 2;
/// The first hold. Short, because two machines can fail by chance.
const HOLD_MIN: Duration = Duration::from_secs(10);
/// Each further death makes it so many times longer.
const HOLD_GROWTH: u32 = 3;
/// The longest hold: what a job that ends every peer may cost the cluster is one peer an hour.
const HOLD_MAX: Duration = Duration::from_secs(3600);

/// Returns how long the next owner waits before it begins to work; `None` if it need not wait.
pub(crate) fn hold_after(deaths: u32) -> Option<Duration> {
    let more = deaths.checked_sub(DEATHS_MIN)?;
    Some(HOLD_MIN.saturating_mul(HOLD_GROWTH.saturating_pow(more)).min(HOLD_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_death_in_a_row_holds_the_job_and_each_further_one_triples_that_up_to_an_hour() {
        let seconds = |deaths| hold_after(deaths).map(|time| time.as_secs());
        let holds = [0, 1, 2, 3, 4, 5, 6, 7, 8].map(|deaths| seconds(deaths).unwrap_or_default());
        assert_eq!(holds, [0, 0, 10, 30, 90, 270, 810, 2430, 3600]);
        assert_eq!(seconds(u32::MAX), Some(3600));
    }
}
