//! The ordered stream that the source sends, and positions in it: transactions, schema changes, GTID sets, progress and lag.

pub mod binlog_position;
pub mod catalog;
pub(crate) mod failover;
pub mod fingerprint;
pub(crate) mod gap;
pub mod item;
pub(crate) mod lag;
pub(crate) mod log_details;
pub mod origin;
pub mod position;
pub mod progress;
pub mod progress_edit;
pub mod reader_event;
pub mod resync_step;
pub(crate) mod retention;
pub mod schema_change;
pub(crate) mod scope_change;
pub mod transaction_set;
