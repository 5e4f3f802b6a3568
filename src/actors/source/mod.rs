//! The source task: runs a `Source`, and sends its items within the sink's credit and the rate limit.

pub mod heartbeat;
mod inbox;
pub mod sender;
pub mod sender_meter;
mod split;
pub mod task;
