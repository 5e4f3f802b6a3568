//! The timer of every periodic task.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

/// Returns a timer that ticks at once, and then every `period`. A late tick delays the following ticks, so that a task that was
/// blocked does not catch up in a burst.
pub(crate) fn ticker(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
