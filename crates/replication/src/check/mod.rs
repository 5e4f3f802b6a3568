//! The checks before a job runs (`peer check`, `peer plan`, `peer grants`): its tables, its privileges, and conflicting jobs.

mod catalog;
pub mod circular;
mod connections;
pub mod finding;
pub(crate) mod grants;
mod guard_context;
mod log_coverage;
pub mod overlap;
mod report;
mod table_plan;

pub use catalog::{CatalogEntry, SourceCatalog};
pub use connections::{ConnectionBudget, Shortage};
pub use grants::{
    AccountGrants, BINLOG_PRIVILEGES, CHANNEL_PRIVILEGES, DEFINITION_PRIVILEGES, GROUP_MEMBERS, GrantRequirement, GrantScope,
    GrantStatement, JobGrants, NARROW_PATTERN_FIX, ROW_PRIVILEGES, job_schemas, literal_prefix, pattern_scopes,
};
pub use guard_context::GuardContext;
pub use log_coverage::{LogSettings, SchemaFilter};
pub use report::{
    CheckLine, CheckPart, CheckReport, CheckRequest, Checks, ClockReading, ConnectFailure, OnMissingTables, OtherJobs,
    ReplicaIds, ServerFacts, SourceFacts, TableFacts,
};
pub use table_plan::{ColumnPlan, TablePlan, TablesPlan};
