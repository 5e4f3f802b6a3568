//! The decisions of the Kafka sink: who may own a job, what its meta topic holds, and which topics it needs (docs/algorithms/kafka.md).
//!
//! `kafka` carries them out. What the records look like is in `core::format`.

pub mod commands;
pub mod fence;
pub mod hanging;
pub mod meta;
pub mod split;
pub mod table_changes;
