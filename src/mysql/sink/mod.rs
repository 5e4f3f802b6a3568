//! The MySQL kind of sink: it owns a job in a target, and writes what arrives there.
//!
//! Start reading at `target`. It holds `owner` (fence and sessions), `writer` (one transaction at a time) and `commit_queue`
//! (several in parallel). The other modules make what these write: statements, row events, schema changes, indexes and conflict
//! records.

mod applier;
mod committed_progress;
pub(crate) mod conflicts;
pub(crate) mod ddl;
mod lock_waits;
mod maintenance;
mod owner;
pub mod ownership;
pub mod preflight;
pub mod rows;
pub(crate) mod tables;
pub mod target;
mod target_reachability;
mod target_tables;
pub mod writer;
