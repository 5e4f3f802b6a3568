//! The MySQL kind of sink: it owns a job in a target, and writes what arrives there.
//!
//! Start reading at `target`. It holds `owner` (fence and sessions), `writer` (one transaction at a time) and `commit_queue`
//! (several in parallel). The other modules make what these write: statements, row events, schema changes, indexes and conflict
//! records.

mod applier;
pub mod apply_session;
mod cascade_check;
mod chunk_rows;
pub mod commit_queue;
mod committed_progress;
pub mod conflict_store;
mod counters;
pub(crate) mod create;
mod ddl_expectation;
mod ddl_journal;
mod ddl_mapped;
mod ddl_run;
mod ddl_session;
mod empty_transactions;
mod fence;
mod foreign_charsets;
mod foreign_indexes;
mod json_literal;
mod literal;
mod load_data;
mod local_writes;
mod lock_waits;
mod maintenance;
pub mod meta;
mod multipart_transaction;
mod old_range;
mod owner;
pub mod ownership;
mod packet;
mod pending_indexes;
pub mod preflight;
mod progress_commit;
mod progress_store;
mod registered_session;
mod row_conflict;
pub(crate) mod row_display;
pub mod row_events;
pub(crate) mod row_repair;
mod scope_run;
mod shadow;
mod shared;
mod spill;
pub mod statement;
mod statement_template;
pub mod target;
mod target_reachability;
mod target_tables;
mod triggers;
pub(crate) mod try_out;
mod writer;
