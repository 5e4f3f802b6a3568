//! Table definitions as the source has them.

pub mod cascades;
pub(crate) mod defaults;
pub mod definitions;
pub mod inspect;
pub mod lookahead;
pub(crate) mod schema_changes;
pub mod tables;
