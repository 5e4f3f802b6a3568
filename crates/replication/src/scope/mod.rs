//! What a job replicates: which tables, rows and columns, and under which names they reach the target.

pub mod allowed_schemas;
pub mod fan_in;
pub mod job_scope;
pub mod masking;
pub mod matcher;
pub mod name_regex;
pub mod online_tool;
pub mod pattern;
pub mod pattern_cost;
pub mod projection;
pub mod protected_schemas;
pub mod rule;
pub mod selection;
pub mod selector;
pub mod table_map;
