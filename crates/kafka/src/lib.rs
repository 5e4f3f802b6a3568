//! The Kafka sink: writes rows as records, exactly once for `read_committed` consumers (docs/algorithms/kafka.md).
//!
//! Start at [`target::KafkaTarget`], which implements `peer_flow::sink::Sink`. Each of its Kafka transactions holds both the records
//! and the job's new position, which goes to a compacted meta topic.
//!
//! - [`format`](mod@format) encodes rows in the formats of Debezium, Canal and Maxwell. It does no I/O.
//! - [`state`] defines the contents of the meta topic, and who may take the job over. It does no I/O either.
//! - [`client`] is the only module that uses the client library, and [`connection`] gives it this machine's secrets.
//! - `fold` reads a topic as consumers do. `round` uses it to reconcile topics with their tables, and [`verify`] to compare them.
//! - [`check`] is the Kafka part of `peer check`.

#![warn(unreachable_pub)]

mod applier;
mod brokers;
pub mod check;
pub mod client;
pub mod connection;
pub mod error;
mod fold;
pub mod format;
mod inherited;
mod meta_topic;
mod owner;
pub mod ownership;
mod publisher;
mod record_writer;
mod round;
pub mod state;
pub mod target;
mod topics;
pub mod verify;
