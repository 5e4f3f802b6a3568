//! Everything that talks to a database.

#![warn(unreachable_pub)]

pub mod activity;
mod address_check;
pub mod authentication;
mod canonical;
pub mod credentials;
pub mod cutover;
mod driver_proxy;
pub mod error;
pub mod error_fix;
pub mod expiry;
pub mod flavor;
pub mod grants;
pub mod group_primaries;
pub mod local_server;
pub mod login;
pub mod meta_schema;
pub mod objects;
mod packet_socket;
pub mod preflight;
mod registry;
mod response_guard;
pub mod schema;
mod server_load;
mod server_message;
pub mod session;
pub mod session_settings;
pub mod sink;
pub mod source;
pub mod stages;
mod storage_engine;
mod suggested_sql;
mod tls;
mod unix_socket;
pub mod verify;

/// Returns this machine's time in microseconds since the Unix epoch. A row that is read from a table gets this as its commit time.
pub(crate) fn unix_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}
