//! Choosing the owner of a job's sink without a leader: nomination, retries, and a model of the fence.

pub mod announced_restart;
pub mod first_sync;
pub mod nomination;
pub mod nomination_event;
pub mod nomination_pause;
pub mod retry;
