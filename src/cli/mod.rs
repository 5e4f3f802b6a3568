//! The command line: its syntax and its output.

mod address;
pub mod args;
mod client;
mod completions;
mod connection;
mod convert;
mod copy;
mod create_accounts;
mod database_url;
pub(crate) mod elect;
mod init;
mod keygen;
mod login;
mod mirror;
mod output;
mod poll;
mod progress;
pub mod run;
mod runtime;
pub(crate) mod secret;
mod shell;
mod snapshot;
mod watch;
mod watch_job;
pub(crate) mod watch_switch;
mod watch_verification;
