//! Verifying that a job's source and target have the same rows: the queries, their answers, and the conclusions.

pub mod continuous;
pub mod outline;
pub mod recent_changes;
pub mod report;
pub mod request;
pub mod suspects;
pub mod verdict;
