//! Changes the target's tables as `peer_replication::planner` decides (docs/algorithms/planner.md).
//!
//! `schema_change`, `table_set` and `copy_events` give an event to a `runner`, and commit the outcome. The runner passes each step of the
//! plan to the `executor`, whose longer procedures have their own files.

pub(crate) mod copy_events;
pub(crate) mod dry_run;
mod emptying;
mod executor;
mod foreign_keys;
pub(crate) mod online_changes;
pub(crate) mod pending_indexes;
mod rebuilt_table;
mod row_count;
mod runner;
pub(crate) mod schema_change;
mod staging;
pub(crate) mod table_set;
