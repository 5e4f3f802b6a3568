//! Tables: the layout of their rows, and the form that they have on the target.

pub mod compatibility;
pub mod mapping;
pub mod recomputation;
pub mod reshape;
pub mod schema;
pub mod serialization;
pub mod shards;
pub mod target_table;
pub mod transform;
