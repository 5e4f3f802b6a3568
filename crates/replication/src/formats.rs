//! The version of each stored format (docs/reference/stability.md#stored-formats).
//!
//! A change that an older peer would misread needs a higher number, and a migration in `peer_upgrade`. No number is used twice.
//! The numbers 1 to 5 stand for the first five releases, which wrote other numbers or none.

/// `peer.redb`.
pub const STORE: u64 = 6;
pub const SECRET: u64 = 8;
pub const RELAY_LOG: u64 = 6;
pub const SNAPSHOT: u64 = 6;
/// `peer_meta` on a MySQL server.
pub const META_SCHEMA: u64 = 6;
/// The meta topic of a Kafka job.
pub const META_TOPIC: u64 = 9;
