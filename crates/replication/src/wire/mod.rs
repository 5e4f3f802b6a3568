//! The versioned wire format, covering frames, batches, compression and size limits. It does no I/O.

pub mod batch;
pub mod codec;
pub mod compress;
pub mod error;
pub mod frame;
pub mod json;
pub mod pieces;
mod resync_head;
mod txn_head;
pub mod weight;
