//! Whether a job's source and target hold the same rows: the questions, the answers, and what follows from them.

pub(crate) mod continuous;
pub(crate) mod outline;
pub(crate) mod question;
pub(crate) mod recent_changes;
pub(crate) mod report;
pub(crate) mod suspects;
