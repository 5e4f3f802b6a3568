//! The fence through which one peer owns a job's target (docs/algorithms/fenced-commit.md).

pub mod crash_backoff;
pub mod fence;
