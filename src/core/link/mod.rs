//! How fast a link may carry bytes: token bucket, window, recent rate.

pub(crate) mod recent_rate;
pub(crate) mod token_bucket;
pub(crate) mod wait_clock;
pub(crate) mod window;
