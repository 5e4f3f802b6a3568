//! The text forms of sizes, times, names and name patterns.

pub mod glob;
pub mod job_pattern;
pub mod label;
pub mod size;
pub mod wall_time;
