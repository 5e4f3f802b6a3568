//! Creates and prepares the tables of a job in the target: definitions, indexes, triggers and AUTO_INCREMENT counters.

pub mod cascade_check;
pub mod counters;
pub mod create;
pub mod ddl_session;
pub mod doubtful_checks;
pub mod shared;
pub mod triggers;
