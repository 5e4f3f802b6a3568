//! Choosing the owner of a job's sink without a leader: nomination and retries.

mod announced_restart;
mod first_sync;
mod nomination;
mod nomination_event;
mod nomination_pause;
pub(crate) mod retry;

pub use announced_restart::ANNOUNCED;
pub use first_sync::FirstSync;
pub use nomination::{Nomination, PING_TIMEOUT, PROTECTION, TICK};
pub use nomination_event::{NominationEffect, NominationEvent, NominationPhase};
pub use retry::{PROBE_INTERVAL, RetryStatus};
