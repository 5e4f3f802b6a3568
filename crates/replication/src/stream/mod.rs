//! The ordered stream that the source sends, and positions in it: transactions, schema changes, GTID sets, progress and lag.

pub mod binlog_position;
pub mod catalog;
pub mod failover;
pub mod fingerprint;
pub mod gap;
pub mod item;
pub mod lag;
pub mod log_details;
pub mod origin;
pub mod position;
pub mod progress;
pub mod progress_edit;
pub mod reader_event;
pub mod resync_step;
pub mod retention;
pub mod schema_change;
pub mod scope_change;
pub mod transaction_set;
