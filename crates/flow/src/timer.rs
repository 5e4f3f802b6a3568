//! The timer of every periodic task.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, Interval, MissedTickBehavior, interval, interval_at};

/// Returns a timer that ticks at once, and then every `period`. A late tick delays the following ticks, so that a task that was
/// blocked does not catch up in a burst.
pub fn ticker(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Like `ticker`, but the later ticks fall on multiples of `period`, so the second may come early. Use it for a timer that every job
/// has: a peer then wakes up once for all jobs.
pub fn aligned_ticker(period: Duration) -> Interval {
    let next = next_aligned(period);
    let mut ticks = interval_at(next.checked_sub(period).unwrap_or(next), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Returns the next time at which the wall clock is a multiple of `period`.
pub fn next_aligned(period: Duration) -> Instant {
    let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let phase = Duration::from_nanos(u64::try_from(wall.as_nanos() % period.as_nanos()).unwrap_or_default());
    Instant::now() + period.saturating_sub(phase)
}
