//! Jobs that write to Kafka, with real servers, peers and brokers. `kfNN` in a name is a case of docs/algorithms/kafka.md.

mod exactly_once;
mod golden;
mod operations;
mod records;
mod schema_changes;
