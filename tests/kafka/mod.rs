//! Jobs that write to Kafka, with real servers, peers and brokers. `kfNN` in a name is a case of docs/algorithms/kafka.md.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod bed;
mod broker;
mod exactly_once;
mod golden;
mod operations;
mod records;
mod schema_changes;
#[path = "../support/mod.rs"]
mod support;
