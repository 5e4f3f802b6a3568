//! The record format that Debezium's MySQL connector produces with Kafka Connect's JSON converter
//! (docs/reference/kafka-formats.md#debezium).
//!
//! The reference is the connector's real output in `tests/kafka/golden`.

mod connect_schema;
mod control_topic;
pub(super) mod envelope;
mod field;
mod schema_change;
mod source_block;
pub(super) mod table;
mod time_mode;
