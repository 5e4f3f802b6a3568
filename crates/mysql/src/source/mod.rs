//! Reads a source: its binlog, its table definitions and its existing rows.

pub mod binlog;
pub mod chunks;
pub(crate) mod clearance;
pub mod definitions;
pub mod session;
pub mod tables;
pub(crate) mod working_tables;
