//! A cut-over: applications move from the source of a job to its target (docs/guides/cutover.md).

mod decision;
pub mod definers;
pub mod failback;
mod inventory;
mod privileges;
mod server_command;

pub use decision::{CutoverServer, DecisionRow, OtherCutover, ServerChange, WriteAccess, WriteMode};
pub use inventory::{
    Inventory, InventoryItem, ItemFilter, ItemKind, ItemName, ItemOutcome, ItemPattern, ItemResult, UNLISTED, definition_result,
    has_wildcard,
};
pub use privileges::{AccountPrivileges, GLOBAL};
pub use server_command::{
    AccountDefinition, CutoverParams, ObjectDefinition, ObjectKind, QUOTED_NAME, SchemaGrant, ServerCommand, ServerObject,
    ServerReply, ServerSurvey, SourceViolation,
};
