//! Jobs: the spec that an operator submits, the record that peers share, and the operations on that record.

pub mod backlog;
pub mod database;
pub mod job_file;
pub mod kafka;
pub mod pair;
pub mod policy;
pub mod remedy;
pub mod resolve_request;
pub mod setting;
pub mod skip;
pub mod spec;
pub mod spec_diff;
pub mod status;
pub mod update_plan;
