//! Schemas of the target into which no job writes: those of the server, and those in which peer keeps what it knows.
//!
//! The one place that decides it, over the name a table has at the very end, whoever made that name: the text of a job (`config`), a
//! pattern with groups (`mysql::source::schema::tables`), the stream or a schema change (`mysql::sink`). A name like `x_mysql` on the source
//! must not become `mysql` on the target, where it would change who may log in.

use std::collections::BTreeSet;

use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::scope::allowed_schemas::AllowedSchemas;
use crate::core::scope::selection::SYSTEM_SCHEMAS;
use crate::core::table::schema::TableName;

/// Where peer keeps progress and fences unless a job says otherwise.
pub(crate) const META_SCHEMA_DEFAULT: &str = "peer_meta";

/// How servers of some versions are told a name as a file has it; `#mysql50#mysql` is `mysql`.
const FILE_NAME_PREFIX: &str = "#mysql50#";

/// The schema of empty tables (`mysql::sink::ddl::shadow`), beside the one with peer's progress.
pub(crate) fn shadow_schema(meta_schema: &str) -> String {
    format!("{meta_schema}_shadow")
}

/// The schema in which `peer switch` tries triggers.
pub(crate) fn trial_schema(meta_schema: &str) -> String {
    format!("{meta_schema}_trial")
}

/// Schemas that are never written to, without regard to case: servers with `lower_case_table_names` above 0 fold it, and on the others nobody
/// needs a `MYSQL` beside `mysql`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtectedSchemas {
    names: BTreeSet<String>,
    allowed: AllowedSchemas,
}

impl ProtectedSchemas {
    /// Those that are known without asking the target.
    pub fn of_job(meta_schema: &str) -> Self {
        let own = [META_SCHEMA_DEFAULT, meta_schema].map(str::to_owned);
        let beside = own.clone().map(|schema| shadow_schema(&schema));
        let servers = SYSTEM_SCHEMAS.map(str::to_owned);
        Self::default().with(servers.into_iter().chain(own).chain(beside))
    }

    /// The same and these: schemas of the target in which tables of peer's were found.
    #[must_use]
    pub fn with(mut self, schemas: impl IntoIterator<Item = String>) -> Self {
        self.names.extend(schemas.into_iter().map(|schema| folded(&schema)));
        self
    }

    /// The same, and every schema that the secret of the target does not allow.
    #[must_use]
    pub fn limited_to(self, allowed: AllowedSchemas) -> Self {
        Self { allowed, ..self }
    }

    /// Tells whether no job writes to this schema.
    pub fn contains(&self, schema: &str) -> bool {
        self.names.contains(&folded(schema)) || schema.to_lowercase().starts_with(FILE_NAME_PREFIX)
    }

    /// Decides whether peer may make, change or fill this table of the target.
    ///
    /// # Errors
    /// It may not.
    pub fn allow(&self, table: &TableName) -> Result<(), Fault> {
        if !self.allowed.allows(&table.schema) {
            return Err(Fault::new(
                ErrorCode::SecretUseForbidden,
                format!("table {table} of the target"),
                "a schema that the secret does not allow",
                self.allowed.to_string(),
                "skip the table with [[exclude]], or add its schema with `peer secret allow`",
            ));
        }
        if !self.contains(&table.schema) {
            return Ok(());
        }
        Err(Fault::new(
            ErrorCode::ProtectedSchema,
            format!("table {table} of the target"),
            format!("schema `{}`, which belongs to the server or to peer", table.schema),
            "a table in a schema of yours",
            "leave the table out with [[exclude]], or give its schema another name with `to`",
        ))
    }
}

/// Character by character, as servers do it: `İ` is one `i` there, and two characters to `to_lowercase`.
fn folded(schema: &str) -> String {
    schema.chars().filter_map(|c| c.to_lowercase().next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_a_schema_of_the_server_or_of_peer_is_written_to() {
        let protected = ProtectedSchemas::of_job("Progress").with(["other_meta".to_owned()]);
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
            let fault = protected.allow(&table).expect_err(schema);
            assert!(fault.found.contains(schema), "{fault}");
        }
        for schema in ["shop", "mysql_old", "peer", "shadow", "progress2", ""] {
            assert!(!protected.contains(schema), "{schema}");
        }
    }
}
