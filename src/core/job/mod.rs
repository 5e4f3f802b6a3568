//! Jobs: the spec that an operator submits, the record that peers share, and the operations on that record.

pub(crate) mod backlog;
pub mod database;
pub(crate) mod database_group;
pub(crate) mod failure;
pub(crate) mod job_file;
pub(crate) mod kafka_sink;
pub mod merge;
pub mod operations;
pub(crate) mod pair;
pub(crate) mod policy;
pub mod record;
pub(crate) mod register;
pub mod remedy;
pub mod remedy_commands;
pub mod resolve_request;
pub(crate) mod setting;
pub mod skip;
pub mod spec;
pub(crate) mod spec_diff;
pub(crate) mod stages;
pub mod status;
pub mod stored_json;
pub mod task_report;
pub(crate) mod timeline;
pub(crate) mod update_plan;
pub mod versions;
