//! The text forms of sizes, times, names and name patterns.

pub(crate) mod glob;
pub(crate) mod job_pattern;
mod label;
pub(crate) mod size;
pub mod wall_time;

pub use glob::matches_glob;
pub use job_pattern::JobPattern;
pub use label::{LABEL_FORM, Label, is_label};
pub use size::{RATE_FORM, SIZE_FORM, TIME_FORM, format_size, format_time, parse_rate, parse_size, parse_time, parse_time_ms};
