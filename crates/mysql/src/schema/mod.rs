//! Reads table definitions from any server.

pub(crate) mod base_table;
pub(crate) mod canonical;
pub(crate) mod cascades;
pub(crate) mod defaults;
pub mod inspect;
pub(crate) mod labels;
pub(crate) mod storage_engine;
