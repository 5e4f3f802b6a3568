//! A cut-over: applications move from the source of a job to its target (docs/guides/cutover.md).

pub(crate) mod decision;
pub(crate) mod definers;
pub(crate) mod failback;
pub(crate) mod machine;
pub(crate) mod privileges;
pub(crate) mod server_command;
#[cfg(test)]
mod simulation_tests;
pub(crate) mod state;
