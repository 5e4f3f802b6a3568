//! What a job replicates: which tables, rows and columns, and under which names they reach the target.

pub(crate) mod allowed_schemas;
mod detached_keys;
pub(crate) mod fan_in;
pub(crate) mod job_scope;
pub(crate) mod limits;
mod masking;
pub(crate) mod matcher;
mod mistaken_excludes;
mod name_regex;
pub(crate) mod online_tool;
pub(crate) mod pattern;
pub mod pattern_cost;
mod projection;
pub(crate) mod protected_schemas;
pub(crate) mod rule;
pub mod selection;
pub(crate) mod selector;
mod source_policy;
pub(crate) mod table_map;

pub use allowed_schemas::AllowedSchemas;
pub use detached_keys::{DetachedKey, ResyncSchedule};
pub use fan_in::{ORIGIN_FIX, RowSubset};
pub(crate) use fan_in::{may_collide, separate_origins};
pub use job_scope::{ALL_TABLES, JobScope, LOST_PROGRESS, NEW_POSITION, RestartPermission, ScopeEffect, has_same_mapping};
pub use limits::TableLimits;
pub use masking::MaskKeys;
pub use mistaken_excludes::{MistakenExclude, mistaken_excludes};
pub use online_tool::{base_tables, is_tool_trigger, is_working_table};
pub use pattern::{NamePattern, Renaming, TablePattern, exact_name};
pub use projection::{Projection, ProjectionError};
pub use protected_schemas::{META_SCHEMA_DEFAULT, ProtectedSchemas, shadow_schema};
pub use rule::{SelectedTable, TableRule};
pub use selector::TableSelector;
pub use source_policy::{SecretLimits, SendableRows, SourcePolicy, untrusted_definition};
pub use table_map::{hides_filter, map_of, with_map};
