//! The decisions of the Kafka sink: who may own a job, what its meta topic holds, and which topics it needs (docs/algorithms/kafka.md).
//!
//! This module does no I/O. `format` defines the record formats.

mod dormant;
pub(crate) mod event_plan;
pub(crate) mod fence;
pub(crate) mod hanging;
pub(crate) mod ledger;
pub(crate) mod meta;
pub(crate) mod row_effect;
pub(crate) mod schedule;
pub(crate) mod split;
pub(crate) mod stale;
pub(crate) mod table_changes;
pub(crate) mod writers;

pub use meta::MetaContent;
