//! Commands that report on jobs and on the cluster.

pub(crate) mod alerts;
pub mod conflicts;
pub mod explain;
pub mod history;
pub mod jobs;
pub mod logs;
pub mod members;
pub(crate) mod overview;
pub(crate) mod series;
pub mod show;
pub mod status;
pub(crate) mod status_text;
pub mod tables;
pub mod verify;
pub mod version;
pub(crate) mod wait;

#[cfg(test)]
mod agreement_tests;
