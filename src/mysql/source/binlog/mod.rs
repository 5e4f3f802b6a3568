//! The binary log: from the server's bytes to transactions.

pub(crate) mod assembler;
pub(crate) mod client_charset;
mod details;
pub(crate) mod dump_connection;
pub(crate) mod dump_feed;
pub(crate) mod event;
pub(crate) mod extent;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_entry;
mod ghost_rows;
pub mod heartbeat;
pub(crate) mod hidden_writes;
pub(crate) mod history;
pub(crate) mod listing;
mod mariadb;
pub(crate) mod marks;
pub mod offline;
pub(crate) mod origin_mark;
pub(crate) mod partial_image;
pub(crate) mod payload;
pub mod positions;
pub(crate) mod prepared;
pub(crate) mod prepared_search;
pub(crate) mod query_session;
pub mod reader;
pub(crate) mod recording;
pub(crate) mod rows_event;
pub(crate) mod scope;
pub(crate) mod start_definitions;
pub(crate) mod start_position;
pub(crate) mod statement;
pub(crate) mod system_zone;
pub(crate) mod table_map;
pub(crate) mod xid;
