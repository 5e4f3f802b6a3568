//! Whatever is committed on the source is on the target: rows, definitions, and everything beside them.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod beyond_rows;
mod cascades;
mod ddl;
mod ddl_kills;
mod ddl_mapped;
mod ddl_online;
mod ddl_settings;
mod ddl_text;
mod fidelity;
mod filters;
mod load_data;
mod random_schema;
mod row_filter;
mod row_writes;
#[path = "../support/mod.rs"]
mod support;
