//! Detects and resolves conflicts between a change and the row in the target (docs/guides/conflicts.md).

pub mod local_writes;
pub mod resolver;
pub mod row_conflict;
pub mod row_display;
pub mod row_versions;
pub mod stale_tables;
