//! Applies the schema changes of the source exactly once (docs/algorithms/ddl.md).

mod alteration;
pub(crate) mod context;
pub(crate) mod dry_run;
mod foreign_keys;
mod gap;
pub(crate) mod journal;
mod mapped;
pub(crate) mod online_changes;
pub(crate) mod pending_indexes;
mod rebuilt_table;
mod row_count;
pub(crate) mod run;
pub(crate) mod scope_run;
pub(crate) mod staging;
mod steps;
