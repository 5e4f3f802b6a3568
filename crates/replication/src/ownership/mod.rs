//! The fence through which one peer owns a job's target (docs/algorithms/fenced-commit.md).

mod crash_backoff;
mod fence;

pub use crash_backoff::{DEATH_AFTER_MAX, delay_after};
pub use fence::{AcquireRequest, EvictedOwner, FenceRow, LostFence};
