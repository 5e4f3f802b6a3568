//! Schema changes: reading the statement, deciding what it means for the target.

pub mod ddl_plan;
pub mod policy;
pub mod rewrite;
pub mod scope;
pub mod statement;
pub mod table_history;
pub mod takeover;
pub mod time_zone;
