//! Copying tables while they are being written: chunks, the stream's changes to them, and deferred indexes.

pub(crate) mod chunk_size;
pub mod copy_state;
pub(crate) mod deferred_index;
pub(crate) mod fold;
pub mod table_copy;
