//! Who runs a job's sink when nobody leads: nomination, retry, and the fence as a model.

pub mod announced_restart;
pub(crate) mod crash_backoff;
pub mod fence;
pub mod fence_model;
pub mod first_sync;
pub mod nomination;
pub(crate) mod nomination_event;
pub(crate) mod nomination_pause;
pub(crate) mod retry;
