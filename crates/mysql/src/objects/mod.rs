//! Everything on a server that a job does not replicate: views, stored programs, sequences, counters and accounts. Used by both
//! `peer copy` and `peer switch --objects`.

pub mod account_copy;
pub mod accounts;
mod copied;
pub mod listing;
pub mod privileges;
pub mod program_copy;
pub mod programs;
pub mod sequences;
