//! Layer 2: the only files under data_dir: the database `peer.redb`, `run.json` and spilled rows.

pub mod access_store;
pub mod database;
pub mod election_store;
pub mod error;
pub mod identity;
pub mod job_store;
pub mod relay_log;
pub mod run_file;
pub mod spill;
pub mod spill_map;

pub use database::Store;
pub use error::StoreError;
pub use job_store::{LoadedJobs, Quarantined};
pub use run_file::RunFile;
