//! Reading tables in ranges of keys, for the copy.

mod blocking_monitor;
pub(crate) mod chunk_reader;
pub(crate) mod filter_oracle;
pub(crate) mod generated_values;
pub(crate) mod key_literal;
pub(crate) mod key_oracle;
pub mod key_range;
pub(crate) mod lock_privilege;
pub(crate) mod scan;

pub use chunk_reader::{ChunkReader, KeyRange, ReadOutcome, Selected};
pub use filter_oracle::{FilterOracle, FilterQuery};
pub use scan::ScanRequest;
