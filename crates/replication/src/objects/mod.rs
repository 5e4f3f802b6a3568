//! Views, routines, triggers, events and accounts as typed values (docs/algorithms/objects.md).
//!
//! A server's text is parsed once, when it is read, and every statement is printed from the parts. `peer copy`, `peer switch`,
//! `peer promote` and jobs all pass an [`ObjectSet`] to the same installer, `peer_mysql::objects::install`.

mod account;
mod digest;
mod inventory;
mod name;
mod needs;
mod privilege;
mod program;
mod sealed;
mod selection;
mod set;
mod token_reader;

pub use account::Account;
pub use inventory::{
    DEFINITION_PREFIX, Inventory, InventoryItem, ItemFilter, ItemKind, ItemName, ItemOutcome, ItemPattern, ItemResult, UNLISTED,
    format_items, has_wildcard,
};
pub use name::{AccountName, ObjectKind, ServerObject};
pub(crate) use needs::ServerClass;
pub use needs::{ObjectNeed, PrivilegeLevel};
pub use privilege::{
    ALL_PRIVILEGES, GrantLine, GrantObject, Privilege, PrivilegeSet, SCHEMA_PRIVILEGES, matches_schema, schema_pattern,
};
pub use program::{Program, ProgramContext};
pub use sealed::{PackedObjects, SealKey};
pub use selection::{ObjectSelector, may_change_objects};
pub use set::{DefinerLimit, InstallReport, InstallStage, ObjectSet};
