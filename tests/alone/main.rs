//! What holds a time against a limit, changes a whole server, or writes so much that every job beside it would read it, too: `scripts/test` runs
//! these after the others, or on servers of their own.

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
