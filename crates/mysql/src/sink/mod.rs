//! The MySQL sink, which owns a job on a target and applies the job's changes there.
//!
//! Start reading at `applier`, which feeds `target`. The target consists of `committer` (fence, connection and progress),
//! `table_manager`, `conflicts::resolver` and `writer` (serial and parallel transactions). The other modules build the data to be
//! written: statements, row events, schema changes, indexes and conflict records.

mod applier;
mod commit_report;
mod committed_progress;
mod committer;
pub(crate) mod conflicts;
mod current_contracts;
pub(crate) mod ddl;
mod interface;
mod lock_waits;
mod owner;
pub mod ownership;
pub mod preflight;
mod primary_watch;
pub mod rows;
mod session_pool;
mod site_watch;
pub mod start_over;
mod table_manager;
pub mod tables;
mod target;
mod target_reachability;
mod target_server;
mod target_tables;
pub mod writer;

pub use current_contracts::refresh_contracts;
pub use owner::Owner;
pub use target::Target;
pub use target_server::{TargetServers, TargetSpec};
