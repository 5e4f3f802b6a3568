//! A cut-over: applications move from the source of a job to its target, in a planned switch (docs/guides/cutover.md) or in a
//! promotion (docs/guides/losing-a-site.md).

mod decision;
pub mod definers;
pub mod failback;
pub mod restoration;
mod server_command;

pub use decision::{CutoverServer, DecisionRow, ServerChange, WriteAccess};
pub use server_command::{CutoverParams, ServerCommand, ServerReply, ServerSurvey, SourceViolation, StandbyState};
