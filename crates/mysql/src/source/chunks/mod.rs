//! Reading tables in ranges of keys, for the copy.

pub mod blocking_monitor;
pub mod chunk_reader;
pub mod filter_oracle;
pub mod generated_values;
pub mod key_literal;
pub mod key_oracle;
pub mod key_range;
pub mod scan;
