//! The replicated table of jobs: its records, the operations on them, and the rules for merging them.

pub mod database_group;
pub mod failure;
pub mod merge;
pub mod operations;
pub mod record;
pub mod register;
pub mod remedy_commands;
pub mod task_report;
pub mod versions;
