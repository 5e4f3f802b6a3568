//! Reading a source: stream, decode, snapshot.

pub mod binlog;
pub mod chunks;
pub(crate) mod replica_set;
pub mod schema;
pub mod session;
