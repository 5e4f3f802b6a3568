//! Applies the schema changes of the source exactly once (docs/algorithms/ddl.md).

mod alteration;
pub mod context;
pub mod dry_run;
mod foreign_keys;
mod journal;
pub mod mapped;
pub mod pending_indexes;
pub mod run;
pub mod scope_run;
pub mod staging;
mod steps;
