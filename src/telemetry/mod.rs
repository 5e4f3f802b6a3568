//! Layer 1: logs, and metrics that are named in one place.

pub(crate) mod log;
pub(crate) mod log_format;
mod log_output;
pub mod metrics;
pub(crate) mod terminal;
