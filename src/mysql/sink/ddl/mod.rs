//! Applies the schema changes of the source exactly once (docs/algorithms/ddl.md).

pub(crate) mod expectation;
pub(crate) mod foreign_indexes;
mod journal;
pub(crate) mod mapped;
pub(crate) mod pending_indexes;
pub(crate) mod run;
pub(crate) mod scope_run;
pub(crate) mod shadow;
pub(crate) mod try_out;
