//! Tables: the layout of their rows, and the form that they have on the target.

pub(crate) mod compatibility;
pub(crate) mod mapping;
pub(crate) mod recomputation;
pub(crate) mod reshape;
pub mod schema;
pub mod serialization;
pub(crate) mod shards;
pub mod target_table;
pub mod transform;
