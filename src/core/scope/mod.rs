//! What a job replicates: which tables, rows and columns, and under which names they reach the target.

pub mod allowed_schemas;
pub(crate) mod fan_in;
pub mod job_scope;
pub(crate) mod masking;
pub(crate) mod matcher;
pub(crate) mod name_regex;
pub(crate) mod online_tool;
pub mod pattern;
pub(crate) mod pattern_cost;
pub(crate) mod projection;
pub(crate) mod protected_schemas;
pub mod rule;
pub mod selection;
pub(crate) mod selector;
pub(crate) mod table_map;
