//! The replicated table of jobs: its records, the operations on them, and the rules for merging them.

pub(crate) mod database_group;
pub(crate) mod failure;
pub mod merge;
pub mod operations;
pub(crate) mod record;
pub(crate) mod register;

pub(crate) mod task_report;
pub mod versions;

pub use database_group::{DatabaseGroup, unknown_group};
pub use failure::{Cause, MOVES_MAX, Move, RunId};
pub use record::{Claim, Dot, FirstCommit, HistoryEntry, Hold, HoldKind, JobRecord, LastProgress, SpecEntry};
pub use register::{Register, RegisterWrite};
pub use task_report::{ERRORS_MAX, RetryReport, TaskBrief, TaskReport, VerifyBrief};
