//! Reading row changes from the binary log, and applying them to the target.

mod apply;
mod binlog_reader;
mod cascade_keys;
mod cascades;
mod commit_order;
mod crash_recovery;
mod cross_family_rows;
mod fidelity;
mod flavors;
mod json_lines_sink;
mod large_transactions;
mod load_data;
mod parallel_apply;
mod random_schema;
mod read_ahead;
mod relay_log;
mod row_images;
mod row_writes;
mod shared_reader;
mod sink_flow;
mod source_flow;
mod statement_format;
mod table_kinds;
mod xa;
