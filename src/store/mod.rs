//! The files under `data_dir`: the database `peer.redb`, `run.json`, relay logs and spill files.

pub(crate) mod access_store;
pub mod database;
pub(crate) mod election_store;
#[cfg(test)]
mod golden_tests;
pub(crate) mod identity;
pub(crate) mod job_store;
pub(crate) mod run_file;

pub use database::Store;
pub use job_store::{LoadedJobs, Quarantined};
pub use run_file::RunFile;
