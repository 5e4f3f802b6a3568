//! Schema changes: parsing the statement, and deciding what it means for the target.

pub mod ddl_plan;
pub mod mask_guard;
pub mod online_change;
pub mod outcome;
pub mod policy;
pub mod position;
pub mod row_statement;
pub mod scope;
pub mod statement;
pub mod takeover;
