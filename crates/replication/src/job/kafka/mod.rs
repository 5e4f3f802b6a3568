//! The settings of a Kafka sink: brokers, topics and record formats.

pub mod commands;
pub mod kafka_sink;
pub mod spec;
pub mod topic;
