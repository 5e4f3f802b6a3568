//! Verifying that a job's source and target have the same rows: the queries, their answers, and the conclusions.

pub(crate) mod continuous;
pub(crate) mod outline;
pub(crate) mod recent_changes;
pub(crate) mod report;
pub(crate) mod request;
pub(crate) mod suspects;
pub(crate) mod verdict;
