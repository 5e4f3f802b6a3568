//! Table definitions as the source has them.

pub(crate) mod cascades;
pub(crate) mod defaults;
pub mod definitions;
pub mod inspect;
mod labels;
pub(crate) mod schema_changes;
pub(crate) mod tables;
