//! Rate limiting, flow control and rate measurement for the link between two peers.

pub mod congestion;
pub mod path;
pub(crate) mod recent_rate;
pub mod seed_contacts;
pub(crate) mod silence;
pub(crate) mod token_bucket;
pub(crate) mod wait_clock;
pub mod window;
