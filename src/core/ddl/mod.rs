//! Schema changes: parsing the statement, and deciding what it means for the target.

pub mod ddl_plan;
pub(crate) mod mask_guard;
pub(crate) mod online_change;
pub mod outcome;
pub(crate) mod policy;
pub mod position;
pub(crate) mod row_statement;
pub mod scope;
pub mod statement;
pub(crate) mod takeover;
