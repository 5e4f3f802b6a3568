//! This peer's job table: a single entry point, a single writer thread, immutable snapshots, and replication to other peers.

pub(crate) mod background_write;
pub(crate) mod broadcast;
pub(crate) mod table;
pub(crate) mod view;
pub(crate) mod writer;
