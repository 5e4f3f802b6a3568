//! The checks of `peer check` that concern the peers and the other jobs.

pub mod cluster;
pub mod other_jobs;
