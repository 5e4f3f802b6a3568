//! Reads table definitions from any server.

pub mod cascades;
pub mod defaults;
pub mod inspect;
pub mod labels;
