//! Layer 2: everything that talks to a database.

mod address_check;
mod answer_guard;
pub(crate) mod credentials;
pub(crate) mod cutover;
mod driver_login;
pub(crate) mod election_table;
pub mod error;
pub(crate) mod error_fix;
pub mod expiry;
pub(crate) mod grants;
pub(crate) mod group_primaries;
pub mod login;
pub(crate) mod meta_schema;
mod packet_socket;
pub mod preflight;
pub(crate) mod quote;
mod server_message;
pub mod session;
pub mod sink;
pub mod source;
pub mod stages;
mod storage_engine;
pub(crate) mod suggested_sql;
mod tls;
pub(crate) mod verify;
