//! Reading tables in ranges of keys, for the copy.

pub(crate) mod blocking_monitor;
pub mod chunk_reader;
pub mod filter_oracle;
pub(crate) mod generated_values;
pub(crate) mod key_literal;
pub(crate) mod key_oracle;
pub mod key_range;
pub mod scan;
