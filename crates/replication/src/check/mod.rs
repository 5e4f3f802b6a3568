//! The checks before a job runs (`peer check`, `peer plan`, `peer grants`): its tables, its privileges, and conflicting jobs.

pub mod circular;
pub mod connections;
pub mod finding;
pub mod grants;
pub mod guard_context;
pub mod log_coverage;
pub mod overlap;
pub mod report;
pub mod table_plan;
