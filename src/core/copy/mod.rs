//! The copy of tables while they are written: chunks, what the stream did to them, late indexes.

pub mod chunk_size;
pub mod copy_state;
pub mod fold;
pub mod late_index;
pub mod row_bag;
pub mod table_copy;
