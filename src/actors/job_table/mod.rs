//! The job table of this peer: one way in, one writer, immutable snapshots, exchange with other peers.

pub(crate) mod background_write;
pub(crate) mod broadcast;
pub(crate) mod snapshot;
pub(crate) mod table;
pub(crate) mod writer;
