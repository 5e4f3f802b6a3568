//! Applies the schema changes of the source exactly once (docs/algorithms/ddl.md).

mod alteration;
pub(crate) mod context;
pub(crate) mod dry_run;
pub(crate) mod expectation;
pub(crate) mod foreign_indexes;
mod journal;
pub(crate) mod mapped;
pub(crate) mod pending_indexes;
pub(crate) mod run;
pub(crate) mod scope_run;
pub(crate) mod shadow;
pub(crate) mod staging;
mod steps;
