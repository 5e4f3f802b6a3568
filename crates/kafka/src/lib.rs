//! The Kafka sink: writes rows as records, exactly once for `read_committed` consumers (docs/algorithms/kafka.md).
//!
//! The sink task calls `target`, and `applier` turns one stream into Kafka transactions. Only `client` uses the client library.

#![warn(unreachable_pub)]

mod applier;
pub mod check;
pub mod client;
pub mod connection;
pub mod error;
pub mod format;
mod meta_topic;
mod owner;
pub mod ownership;
mod publisher;
mod record_writer;
pub mod state;
pub mod target;
mod topics;
