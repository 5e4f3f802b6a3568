//! How fast a link may carry bytes: token bucket, window, recent rate.

pub mod recent_rate;
pub mod token_bucket;
pub mod wait_clock;
pub mod window;
