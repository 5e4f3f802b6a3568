//! The sending end of a stream: batches items and sends them within the credit and the rate limit.

pub mod channels;
pub mod heartbeat;
pub(crate) mod inbox;
pub mod sender;
pub(crate) mod sender_meter;
pub mod series;
pub(crate) mod split;
