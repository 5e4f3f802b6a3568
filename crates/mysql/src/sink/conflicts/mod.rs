//! Detects and resolves conflicts between a change and the row in the target (docs/guides/conflicts.md).

pub(crate) mod local_writes;
mod orphans;
pub(crate) mod resolver;
mod row_conflict;
pub(crate) mod row_display;
mod row_search;
mod row_versions;
mod row_writer;
pub(crate) mod stale_tables;
