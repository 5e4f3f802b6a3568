//! The versioned wire format, covering frames, batches, compression and size limits. It does no I/O.

mod batch;
pub mod codec;
pub mod compress;
mod error;
mod frame;
mod item_parts;
mod json;
pub mod pieces;
mod weight;

pub use batch::{BATCH_BYTES_MAX, BatchEncoder, decode_batch, encode_batch};
pub use error::WireError;
pub use frame::{CONTROL_BYTES_MAX, DATA, DATA_BYTES_MAX, DATA_PIECE, Frame, HEADER_BYTES, Header, body_bytes_max};
pub use json::Json;
pub use weight::{change_bytes, item_bytes};

/// Version of everything on the wire except the messages `Hello` and `HelloResponse`, which never change so that peers can detect a
/// version mismatch. Peers with a different version are rejected.
///
/// Fields and variants are identified by their position. Increment the version whenever an item, a message or one of their parts
/// changes, unless the change only appends a request and its response, or adds a field to a value that is sent as JSON.
pub const WIRE_VERSION: u32 = 1;
