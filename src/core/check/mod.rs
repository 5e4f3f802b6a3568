//! The checks before a job runs (`peer check`, `peer plan`, `peer grants`): its tables, its privileges, and conflicting jobs.

pub(crate) mod circular;
pub mod cluster;
pub(crate) mod connections;
pub mod finding;
pub mod grants;
pub mod guard_context;
pub(crate) mod log_coverage;
pub mod other_jobs;
pub(crate) mod overlap;
pub mod report;
pub(crate) mod table_plan;
