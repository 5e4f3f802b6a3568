//! Rows as Kafka records, in the JSON formats of Debezium, Canal and Maxwell (docs/reference/kafka-formats.md).
//!
//! `encoder` is the entry point, and handles what is common to all formats: topic, partition, order and size limit. Each
//! format is an `envelope::Envelope`.

pub(crate) mod bare_row;
mod canal;
mod column;
mod debezium;
mod declaration;
pub(crate) mod encoder;
mod envelope;
pub(crate) mod error;
pub(crate) mod form;
mod geometry;
mod jdbc_type;
mod json_writer;
mod loss;
mod maxwell;
mod notation;
mod oversized;
mod partition;
pub(crate) mod placement;
pub(crate) mod record;
pub(crate) mod row_owner;
mod row_writer;
pub(crate) mod stored;
mod table;
mod temporal;
mod topic_list;
mod transaction;

pub use encoder::Encoder;
pub use error::FormatError;
pub use loss::Loss;
pub use record::{ChunkPosition, Record, RecordSource, SchemaEvent};
