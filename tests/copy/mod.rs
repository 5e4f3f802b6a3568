//! The initial copy, and `peer copy`.

mod canonical_rows;
mod command;
mod deferred_indexes;
mod definitions;
mod generated_columns;
mod large_tables;
mod load_data;
mod parallel_chunks;
mod protocol;
mod scans;
mod server_faults;
mod source_locks;
mod table_attributes;
mod throttling;
