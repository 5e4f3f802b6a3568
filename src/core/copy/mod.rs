//! The copy of tables while they are written: chunks, what the stream did to them, late indexes.

pub(crate) mod chunk_size;
pub mod copy_state;
pub(crate) mod fold;
pub(crate) mod late_index;
pub(crate) mod row_bag;
pub mod table_copy;
