//! Copying tables while they are being written: chunks, the stream's changes to them, and deferred indexes.

pub mod chunk_size;
pub mod copy_state;
pub mod deferred_index;
pub mod fold;
pub mod table_copy;
