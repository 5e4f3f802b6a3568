//! Jobs that write to Kafka, with real servers, peers and brokers.

mod exactly_once;
mod golden;
mod operations;
mod records;
mod schema_changes;
