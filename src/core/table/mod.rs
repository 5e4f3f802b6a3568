//! Tables: the layout of their rows, and the form that they have on the target.

pub(crate) mod compatibility;
pub(crate) mod mapping;
pub(crate) mod recomputation;
pub(crate) mod reshape;
pub mod schema;
pub(crate) mod shards;
pub mod transform;
