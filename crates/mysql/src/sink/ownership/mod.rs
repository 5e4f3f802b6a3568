//! The meta schema of a target: the fence, the progress, the registered sessions and the conflict log (docs/algorithms/fenced-commit.md).

pub mod conflict_store;
pub mod fence;
pub mod fence_row;
pub mod heartbeats;
pub mod meta;
pub mod progress_commit;
pub mod progress_store;
pub mod registered_session;
pub mod shared_store;
pub mod store;
