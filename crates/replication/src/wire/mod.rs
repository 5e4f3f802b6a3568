//! The versioned wire format, covering frames, batches, compression and size limits. It does no I/O.

mod batch;
pub mod codec;
pub mod compress;
mod error;
mod frame;
mod json;
pub mod pieces;
mod resync_head;
mod txn_head;
mod weight;

pub use batch::{BATCH_BYTES_MAX, BatchEncoder, decode_batch, encode_batch};
pub use error::WireError;
pub use frame::{CONTROL_BYTES_MAX, DATA, DATA_BYTES_MAX, DATA_PIECE, Frame, HEADER_BYTES, Header, body_bytes_max};
pub use json::Json;
pub use weight::{change_bytes, item_bytes};
