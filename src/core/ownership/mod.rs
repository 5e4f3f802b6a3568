//! Choosing the owner of a job's sink without a leader: nomination, retries, and a model of the fence.

pub mod announced_restart;
pub(crate) mod crash_backoff;
pub mod fence;
pub mod first_sync;
pub mod nomination;
pub(crate) mod nomination_event;
pub(crate) mod nomination_pause;
pub(crate) mod retry;
