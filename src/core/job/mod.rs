//! Jobs: what an operator asks for, the record that peers share, and what may happen to it.

pub mod database_group;
pub mod failure;
pub mod kafka_sink;
pub mod merge;
pub mod operations;
pub mod pair;
pub mod policy;
pub mod record;
pub mod register;
pub mod setting;
pub mod skip;
pub mod spec;
pub mod spec_diff;
pub mod stages;
pub mod status;
pub mod task_report;
pub mod timeline;
pub mod update_plan;
pub mod versions;
