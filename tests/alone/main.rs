//! Tests that change a whole server, write very large transactions or run many peers. `.config/nextest.toml` keeps them apart.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod big_transactions;
mod drain;
mod images;
mod job_table;
mod link;
mod preflight;
mod status_of_speed;
#[path = "../support/mod.rs"]
mod support;
mod thousand_jobs;
mod users_first;
mod whole_servers;
mod xa;
