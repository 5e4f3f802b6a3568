//! Schema changes: parsing the statement, and deciding what it means for the target.

pub mod ddl_plan;
pub mod mask_guard;
pub mod online_change;
mod outcome;
pub(crate) mod policy;
mod position;
pub mod rebuild;
pub mod row_statement;
mod scope;
pub mod statement;
pub mod takeover;

pub use outcome::DdlOutcome;
pub use policy::{DdlAction, DdlPolicy};
pub use position::{DdlPosition, TableRole};
pub use scope::{ReplicatedNames, TableImpact, changes_rows};
