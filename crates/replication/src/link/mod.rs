//! Rate limiting, flow control and rate measurement for the link between two peers.

mod congestion;
mod recent_rate;
mod token_bucket;
pub(crate) mod wait_clock;
mod window;

pub use congestion::Congestion;
pub use recent_rate::RecentRate;
pub use token_bucket::TokenBucket;
pub use wait_clock::{WaitClock, WaitTime};
pub use window::{GrantWindow, send_window};
