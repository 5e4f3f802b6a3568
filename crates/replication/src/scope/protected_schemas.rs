//! The target schemas to which no job may write: the server's system schemas and peer's meta schemas.
//!
//! All such checks go through this module. It checks a table's final target name, which may come from the job file
//! (`config`), a pattern's capture groups (`peer_mysql::source::tables`), the stream or a schema change (`peer_mysql::sink`).
//! For example, the source schema `x_mysql` must not be renamed to `mysql`, because its rows would then change the target's
//! user accounts.

use std::collections::BTreeSet;

use peer_schema::sql::name::TableName;

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic};
use crate::scope::allowed_schemas::AllowedSchemas;
use crate::scope::selection::SYSTEM_SCHEMAS;

/// Default schema for a job's progress and fence.
pub const META_SCHEMA_DEFAULT: &str = "peer_meta";

/// Prefix that makes some server versions treat a name as a raw file name, so that `#mysql50#mysql` refers to `mysql`.
const FILE_NAME_PREFIX: &str = "#mysql50#";

/// Returns the name of the schema for shadow tables.
pub fn shadow_schema(meta_schema: &str) -> String {
    format!("{meta_schema}_shadow")
}

/// Schemas that no job may write to. Names are compared case-insensitively: servers with `lower_case_table_names` above 0 fold
/// case, and on other servers nobody needs both `MYSQL` and `mysql`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtectedSchemas {
    names: BTreeSet<String>,
    allowed: AllowedSchemas,
}

impl ProtectedSchemas {
    /// Returns the protected schemas that are known without querying the target.
    pub fn for_job(meta_schema: &str) -> Self {
        let own = [META_SCHEMA_DEFAULT, meta_schema].map(str::to_owned);
        let beside = own.clone().map(|schema| shadow_schema(&schema));
        let servers = SYSTEM_SCHEMAS.map(str::to_owned);
        Self::default().with(servers.into_iter().chain(own).chain(beside))
    }

    /// Adds the target schemas in which peer's own tables were found.
    #[must_use]
    pub fn with(mut self, schemas: impl IntoIterator<Item = String>) -> Self {
        self.names.extend(schemas.into_iter().map(|schema| fold_case(&schema)));
        self
    }

    /// Also protects every schema that the target's secret does not allow.
    #[must_use]
    pub fn limited_to(self, allowed: AllowedSchemas) -> Self {
        Self { allowed, ..self }
    }

    /// Whether the schema is protected.
    pub fn contains(&self, schema: &str) -> bool {
        self.names.contains(&fold_case(schema)) || schema.to_lowercase().starts_with(FILE_NAME_PREFIX)
    }

    /// Checks that peer may create, alter or write to this target table.
    ///
    /// # Errors
    /// The table's schema is protected, or the target's secret does not allow it.
    pub fn check_writable(&self, table: &TableName) -> Result<(), Diagnostic> {
        if !self.allowed.allows(&table.schema) {
            return Err(Diagnostic::new(
                ErrorCode::SecretUseForbidden,
                format!("table {table} on the target"),
                "a schema that the secret does not allow",
                self.allowed.to_string(),
                "skip the table with [[exclude]], or add its schema with `peer secret allow`",
            ));
        }
        if !self.contains(&table.schema) {
            return Ok(());
        }
        Err(Diagnostic::new(
            ErrorCode::ProtectedSchema,
            format!("table {table} on the target"),
            format!("schema `{}`, which belongs to the server or to peer", table.schema),
            "a table in a user schema",
            Action::edit_job("map the table to another schema with `to`"),
        ))
    }
}

/// Lowercases one character at a time, as the server does: `İ` becomes a single `i`, whereas `to_lowercase` returns two
/// characters.
fn fold_case(schema: &str) -> String {
    schema.chars().filter_map(|c| c.to_lowercase().next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_and_meta_schemas_are_protected_in_any_spelling() {
        let protected = ProtectedSchemas::for_job("Progress").with(["other_meta".to_owned()]);
        for schema in [
            "mysql",
            "MySQL",
            "SYS",
            "İnformation_schema",
            "performance_schema",
            "peer_meta",
            "PEER_META",
            "peer_meta_shadow",
            "progress",
            "PROGRESS_SHADOW",
            "Other_Meta",
            "#mysql50#mysql",
        ] {
            let table = TableName::new(schema, "t");
            let fault = protected.check_writable(&table).expect_err(schema);
            assert!(fault.found.contains(schema), "{fault}");
        }
        for schema in ["shop", "mysql_old", "peer", "shadow", "progress2", ""] {
            assert!(!protected.contains(schema), "{schema}");
        }
    }
}
