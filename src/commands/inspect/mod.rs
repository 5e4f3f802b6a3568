//! Commands that report on jobs and on the cluster.

pub(crate) mod alerts;
pub mod conflicts;
pub mod explain;
pub(crate) mod headline;
pub mod history;
pub mod jobs;
pub mod members;
pub(crate) mod overview;
mod problem;
pub(crate) mod series;
pub mod show;
pub mod status;
pub(crate) mod status_text;
pub mod verify;
pub mod version;
pub(crate) mod wait;

#[cfg(test)]
mod agreement_tests;
