//! The Kafka kind of sink: rows as records, exactly once for consumers that read committed records (docs/algorithms/kafka.md).
//!
//! `target` is what the flow drives, and `applier` turns one stream into transactions. `client` alone names the client library.

mod applier;
pub(crate) mod check;
pub mod client;
pub(crate) mod connection;
pub(crate) mod error;
mod meta_topic;
mod owner;
pub(crate) mod ownership;
mod publisher;
pub(crate) mod target;
mod topics;
