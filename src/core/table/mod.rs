//! Tables: their schema, their definition as text, and the form that they have on the target.

pub(crate) mod compatibility;
pub(crate) mod definition;
pub(crate) mod difference;
pub(crate) mod exact_text;
pub(crate) mod foreign_charset;
pub(crate) mod foreign_index;
pub(crate) mod foreign_key;
pub(crate) mod mapping;
pub(crate) mod reshape;
pub mod schema;
pub(crate) mod shards;
