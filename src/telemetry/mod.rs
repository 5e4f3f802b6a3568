//! Logging, terminal output and the metrics catalogue.

pub(crate) mod job_log;
pub(crate) mod log;
pub(crate) mod log_format;
mod log_output;
pub(crate) mod terminal;
