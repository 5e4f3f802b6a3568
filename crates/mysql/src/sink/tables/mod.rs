//! Reads and creates the tables of a job on the target: definitions, triggers, events and AUTO_INCREMENT counters.

pub mod counters;
pub mod create;
pub(crate) mod ddl_session;
pub(crate) mod doubtful_checks;
pub(crate) mod events;
pub(crate) mod facts;
pub(crate) mod shared;
pub mod triggers;
