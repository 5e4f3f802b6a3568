//! Rows as Kafka records, in the JSON formats of Debezium, Canal and Maxwell (docs/reference/kafka-formats.md).
//!
//! `encoder` is the entry point, and handles what is common to all formats: topic, partition, order and size limit. Each
//! format is an `envelope::Envelope`.

mod canal;
mod column;
mod debezium;
mod declaration;
pub(crate) mod encoder;
mod envelope;
pub(crate) mod error;
mod geometry;
mod jdbc_type;
mod json_writer;
mod maxwell;
mod oversized;
mod partition;
pub(crate) mod record;
mod row_writer;
mod table;
mod temporal;
mod topic_list;
mod transaction;

pub use encoder::Encoder;
pub use error::FormatError;
pub use record::{ChunkPosition, Record, RecordHeaders, RecordSource, SchemaEvent, TopicUse};
