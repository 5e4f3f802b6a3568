//! Everything on a server that a job does not replicate: views, stored programs, sequences, counters and accounts. Used by both
//! `peer copy` and `peer switch --objects`.

pub(crate) mod account_copy;
pub(crate) mod accounts;
mod copied;
pub(crate) mod listing;
pub(crate) mod privileges;
pub(crate) mod program_copy;
pub(crate) mod programs;
pub(crate) mod sequences;
