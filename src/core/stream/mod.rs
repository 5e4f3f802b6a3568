//! What the source sends in one order, and how far it is: transactions, schema changes, GTID sets, progress, lag.

pub mod failover;
pub mod gtid_set;
pub mod item;
pub mod lag;
pub mod log_details;
pub mod origin;
pub mod position;
pub mod progress;
pub mod reader_event;
pub mod retention;
pub mod schema_change;
pub mod scope_change;
