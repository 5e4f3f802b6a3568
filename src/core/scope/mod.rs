//! What a job replicates: which tables, rows and columns, and under which names they reach the target.

pub mod job_scope;
pub(crate) mod matcher;
pub mod merge;
pub mod name_regex;
pub mod online_tool;
pub mod projection;
pub mod protected_schemas;
pub mod selection;
pub mod table_map;
pub mod wanted;
