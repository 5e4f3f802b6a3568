//! Which objects belong to a job, and which statements in the binary log may have changed them.

use peer_schema::sql::name::TableName;
use peer_schema::sql::token::{Escapes, tokens};

use crate::job::JobSpec;
use crate::objects::name::ServerObject;
use crate::scope::selection::choose_one;
use crate::scope::{ProtectedSchemas, TableSelector, is_tool_trigger};

/// The statements that cannot change a view, a stored program or an account, nor a table's columns or name.
const DATA_STATEMENTS: [&str; 9] = [
    "INSERT", "REPLACE", "UPDATE", "DELETE", "SELECT", "TRUNCATE", "ANALYZE", "OPTIMIZE", "REPAIR",
];
/// Enough for the first keywords, unless a long comment precedes them.
const BEGINNING_BYTES: usize = 256;

pub struct ObjectSelector<'a> {
    spec: &'a JobSpec,
    tables: TableSelector,
}

impl<'a> ObjectSelector<'a> {
    pub fn new(spec: &'a JobSpec) -> Self {
        Self {
            spec,
            tables: spec.scope().selector(),
        }
    }

    /// Whether the job may replicate tables of this schema.
    pub fn has_schema(&self, schema: &str) -> bool {
        self.tables.has_schema(schema) && !ProtectedSchemas::for_job(self.spec.sink.meta_schema()).contains(schema)
    }

    /// Whether the job would replicate a new table of this schema.
    pub fn has_whole_schema(&self, schema: &str) -> bool {
        self.has_table(&TableName::new(schema, "any table"))
    }

    pub fn has_table(&self, table: &TableName) -> bool {
        choose_one(&self.spec.tables, &self.spec.selection, table).is_some()
    }

    /// In a schema that the job replicates whole, `[[exclude]]` applies to the names of all objects, not only to those of tables.
    pub fn has_name(&self, schema: &str, name: &str) -> bool {
        self.has_schema(schema) && (!self.has_whole_schema(schema) || self.has_table(&TableName::new(schema, name)))
    }

    /// A trigger follows its table.
    pub fn selects(&self, program: &ServerObject) -> bool {
        let has_table =
            |table: &TableName| table.schema == program.scope && self.has_table(table) && !is_tool_trigger(&program.name);
        self.has_name(&program.scope, &program.name) && program.table.as_ref().is_none_or(has_table)
    }
}

/// Whether a logged statement is a reason to read the source's objects again.
pub fn may_change_objects(statement: &[u8]) -> bool {
    let beginning = String::from_utf8_lossy(&statement[..statement.len().min(BEGINNING_BYTES)]);
    match &tokens(&beginning, Escapes::Strings)[..] {
        [verb, ..] if DATA_STATEMENTS.iter().any(|word| verb.is_word(word)) => false,
        [_, second, ..] => !second.is_word("TEMPORARY"),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_about_rows_and_temporary_tables_are_ignored() {
        for statement in ["/* x */ truncate t", "DROP /*!40005 TEMPORARY */ TABLE t", "ANALYZE TABLE t"] {
            assert!(!may_change_objects(statement.as_bytes()), "{statement}");
        }
        for statement in ["DROP VIEW v", "RENAME TABLE a TO b", "GRANT r TO a", "FLUSH PRIVILEGES", ""] {
            assert!(may_change_objects(statement.as_bytes()), "{statement}");
        }
    }
}
