//! Tables: their schema, which ones a job takes, and what becomes of them on the way.

pub mod cascade;
pub mod definition;
pub mod difference;
pub mod fit;
pub mod foreign_charset;
pub mod foreign_index;
pub mod job_scope;
pub mod mapping;
pub(crate) mod matcher;
pub mod merge;
pub mod name_regex;
pub mod overlap;
pub mod protected_schemas;
pub mod reshape;
pub mod schema;
pub mod selection;
pub mod table_plan;
pub mod wanted;
