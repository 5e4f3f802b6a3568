//! The files under `data_dir`: the database `peer.redb` and `run.json`. Relay logs and spill files are in `peer_flow::disk`.

pub(crate) mod access_store;
pub mod database;
pub(crate) mod election_store;
#[cfg(test)]
mod golden_tests;
pub(crate) mod identity;
pub(crate) mod job_store;
pub(crate) mod run_file;
mod upgrade;

pub use database::Store;
pub use run_file::RunFile;
pub use upgrade::upgrade_data_dir;
