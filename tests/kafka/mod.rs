//! Jobs that write to Kafka, with real servers, peers and brokers.

mod brokers;
mod exactly_once;
mod folding;
mod golden;
mod operations;
mod ownership;
mod reconciliation;
mod records;
mod schema_changes;
mod succession;
mod values;
