//! The command line: what may be typed, and what an operator sees of it.

mod address;
pub mod args;
mod client;
mod connection;
pub(crate) mod elect;
mod keygen;
mod output;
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
