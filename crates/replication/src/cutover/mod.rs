//! A cut-over: applications move from the source of a job to its target (docs/guides/cutover.md).

pub mod decision;
pub mod definers;
pub mod failback;
pub mod inventory;
pub mod privileges;
pub mod server_command;
