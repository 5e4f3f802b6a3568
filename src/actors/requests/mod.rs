//! Requests between peers. Each module contains both the client and the server side.

pub(crate) mod browse;
pub(crate) mod check;
pub(crate) mod check_request;
pub(crate) mod elections;
pub(crate) mod health;
pub(crate) mod job_overlap;
pub(crate) mod job_report;
pub(crate) mod job_tables;
pub(crate) mod log_excerpt;
pub(crate) mod login_secrets;
pub(crate) mod missing_secrets;
pub(crate) mod privileged;
pub(crate) mod remote_server;
pub(crate) mod table_plan;
pub(crate) mod target_commands;
pub(crate) mod target_state;
