//! Whatever is committed on the source is on the target: rows, definitions, and everything beside them.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod beyond_rows;
mod cascades;
mod ddl;
mod ddl_kills;
mod ddl_mapped;
mod ddl_online;
mod ddl_settings;
mod ddl_shards;
mod ddl_text;
mod exact_definitions;
mod fidelity;
mod filters;
mod load_data;
mod random_schema;
mod row_filter;
mod row_writes;
mod statement_format;
#[path = "../support/mod.rs"]
mod support;
mod table_kinds;
