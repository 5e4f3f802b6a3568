//! How a schema of peer's is recognised on any server, and how its rows name the tables of the target.
//!
//! `mysql::sink::ownership::meta` makes such schemas. A source leaves them out, and `mysql::preflight` reads in them what other jobs write.

/// The comment of the table `fence`, which identifies a meta schema and its version. Every version must match `MARKS`.
pub(crate) const FENCE_COMMENT: &str = "peer-meta version 1";

/// Marks the schema of empty tables (`mysql::sink::ddl::shadow`), which may hold one of any other name.
pub(crate) const MARK: &str = "peer_meta_mark";

/// Tables of `information_schema` by which a schema of peer's is known.
pub(crate) const MARKS: &str = "TABLE_NAME IN ('fence', 'peer_meta_mark') AND TABLE_COMMENT LIKE 'peer-meta v%'";

/// `SCHEMA.TABLE` of the target for a row of `table_definition`.
pub(crate) const TARGET_NAME: &str = "CONCAT_WS('.', COALESCE(JSON_UNQUOTE(JSON_EXTRACT(definition, '$.map.to.schema')), schema_name), \
    COALESCE(JSON_UNQUOTE(JSON_EXTRACT(definition, '$.map.to.table')), table_name))";
