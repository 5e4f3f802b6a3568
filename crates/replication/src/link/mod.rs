//! Rate limiting, flow control and rate measurement for the link between two peers.

pub mod congestion;
pub mod recent_rate;
pub mod token_bucket;
pub mod wait_clock;
pub mod window;
