//! What several commands share of the meta schema: how to recognize it, and its records and lock for stored objects.

pub mod meta_schema;
pub(crate) mod object_lock;
pub(crate) mod object_store;
