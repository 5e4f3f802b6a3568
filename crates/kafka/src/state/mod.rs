//! The decisions of the Kafka sink: who may own a job, what its meta topic holds, and which topics it needs (docs/algorithms/kafka.md).
//!
//! The `kafka` module performs the I/O, and `format` defines the record formats.

pub mod fence;
pub mod hanging;
pub mod meta;
pub mod split;
pub mod table_changes;
