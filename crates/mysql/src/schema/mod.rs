//! Reads table definitions from any server.

pub(crate) mod cascades;
pub(crate) mod defaults;
pub mod inspect;
pub(crate) mod labels;
