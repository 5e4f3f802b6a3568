//! The files in `data_dir` that hold rows: relay logs and spill files.

pub mod error;
pub mod files;
pub mod relay_log;
pub mod spill;
pub mod spill_map;
