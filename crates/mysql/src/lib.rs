//! MySQL and MariaDB as a source and as a sink. This crate talks to the servers; `peer_replication` makes the decisions.
//!
//! Follow a row:
//!
//! 1. [`source`] reads it from the binary log, or in a chunk of the copy.
//! 2. [`stages`] merges both into one stream, and applies the job's table rules. Start at [`stages::MysqlSource`].
//! 3. [`sink`] writes it, in the transaction that also checks the fence and records the job's position. Start at [`sink::Target`].
//!
//! | Command | Module |
//! |---|---|
//! | `peer check` | [`preflight`] and [`sink::preflight`] |
//! | `peer verify` | [`verify`] |
//! | `peer switch` | [`cutover`] |
//! | views, programs and accounts for `peer copy` and `peer switch` | [`objects`] |
//!
//! All of them use a [`session::Session`]: one connection that is never reconnected, on which every call has a time limit.
//! It logs in through [`protocol`], and [`server`] asks a server about itself. A [`connector::Connector`] has what all logins of a peer share, and [`topology`] finds the server of a site to use.
//! [`flavor`] has the differences between servers, and [`error::Error`] says how to react to each failure.
//!
//! The large entry points return boxed futures, because an `async fn` is compiled in each crate that awaits it.

#![warn(unreachable_pub)]

pub mod connector;
pub mod cutover;
pub mod error;
pub mod flavor;
pub mod meta;
pub mod objects;
pub mod preflight;
pub mod protocol;
pub mod schema;
pub mod server;
pub mod session;
pub mod sink;
pub mod source;
pub mod stages;
pub mod topology;
pub mod verify;

/// Returns this machine's time in microseconds since the Unix epoch. A row that is read from a table gets this as its commit time.
pub(crate) fn unix_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}
