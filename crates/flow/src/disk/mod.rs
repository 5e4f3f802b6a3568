//! The files in `data_dir` that hold rows: relay logs and spill files.

pub(crate) mod error;
pub mod files;
mod relay_log;
mod slot_file;
pub(crate) mod spill;
mod spill_map;
mod spill_table;

pub use error::StoreError;
pub use relay_log::{FRAME_BYTES, RelayFolder, RelayLog, RelaySegment, SegmentFile};
pub use spill::SpillFolder;
pub use spill_map::SpillMap;
pub use spill_table::{SpillTable, VALUE_BYTES};
