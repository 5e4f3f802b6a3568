//! Everything on a server that a job does not replicate: views, stored programs, sequences, counters and accounts. Used by both
//! `peer copy` and `peer switch --objects`.

mod account_copy;
pub(crate) mod accounts;
mod copied;
pub mod listing;
mod privileges;
mod program_copy;
pub mod programs;
pub mod sequences;

pub use account_copy::{AccountScript, SourceAccounts};
pub use privileges::{CopyNeeds, MissingPrivileges};
pub use program_copy::ProgramCopier;
