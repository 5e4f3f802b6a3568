//! The checks of `peer check` that concern the peers and the other jobs.

pub mod cluster;
mod other_jobs;

pub use other_jobs::{PrecedingJobs, guard_context, other_job};
