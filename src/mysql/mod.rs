//! Layer 2: everything that talks to a database.

pub mod credentials;
pub mod cutover;
mod driver_login;
pub mod election_table;
pub mod error;
mod error_fix;
pub mod expiry;
pub mod grants;
pub mod group_primaries;
pub mod login;
pub mod meta_schema;
mod packet_socket;
pub mod preflight;
pub mod quote;
pub mod session;
pub mod sink;
pub mod source;
pub mod suggested_sql;
mod tls;
