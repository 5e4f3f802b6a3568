//! The command line: what may be typed, and what an operator sees of it.

mod address;
pub mod args;
mod client;
mod connection;
pub mod elect;
mod keygen;
mod output;
mod progress;
pub mod run;
mod runtime;
pub mod secret;
mod shell;
mod snapshot;
mod watch;
mod watch_job;
pub mod watch_switch;
mod watch_verification;
