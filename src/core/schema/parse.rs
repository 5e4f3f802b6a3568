//! Creates table definitions from statements, and applies statements to them.

use crate::core::schema::Result;
use crate::core::schema::alter::AlterClauses;
use crate::core::schema::collation::SqlCollation;
use crate::core::schema::constraint::ForeignKey;
use crate::core::schema::cursor::Cursor;
use crate::core::schema::index::{Index, IndexKind, IndexOrigin};
use crate::core::schema::intent::ChangeIntent;
use crate::core::schema::server::ServerVersion;
use crate::core::schema::session::DdlSession;
use crate::core::schema::table::{StatementContext, TableDefinition};
use crate::core::sql::name::TableName;
use crate::core::sql::token::Escapes;
use crate::core::sql::versioned_comment::executed_by_mariadb;

/// Also accepts the output of `SHOW CREATE TABLE`. An unqualified parent table gets an empty schema.
impl TryFrom<String> for TableDefinition {
    type Error = crate::core::schema::Unsupported;

    fn try_from(text: String) -> Result<Self> {
        if text.is_empty() {
            Ok(Self::default())
        } else {
            Self::parse(&text, "")
        }
    }
}

/// Parsing and applying statements.
impl TableDefinition {
    /// Parses the output of `SHOW CREATE TABLE` for a table in `schema`, as printed in a UTC session with an empty `sql_mode`.
    ///
    /// # Errors
    /// The text is not exactly one table definition, or has a feature that this module does not know.
    pub fn parse(text: &str, schema: &str) -> Result<Self> {
        let session = DdlSession {
            server: ServerVersion::mysql(u32::MAX),
            default_schema: schema.into(),
            ..DdlSession::default()
        };
        let text = executed_by_mariadb(text, Escapes::Strings);
        let mut cursor = Cursor::new(text.as_bytes(), &session)?;
        cursor.is_printed = true;
        let context = StatementContext {
            text: text.as_bytes(),
            session: &session,
            table: &TableName::new(schema, ""),
            schema_collation: &SqlCollation::default(),
            current_indexes: &[],
        };
        AlterClauses::create(&mut cursor, context)
    }

    /// Like `parse`, for the text that `server` has just printed.
    ///
    /// # Errors
    /// Same as `parse`.
    pub fn from_server(text: &str, schema: &str, server: ServerVersion) -> Result<Self> {
        let mut table = Self::parse(text, schema)?;
        table.server = server;
        for index in table.indexes.iter_mut().filter(|index| index.kind == IndexKind::Plain) {
            let is_for = |key: &ForeignKey| index.parts == Index::on(IndexKind::Plain, &key.columns).parts;
            if table.foreign_keys.iter().any(is_for) {
                index.origin = IndexOrigin::Unknown;
            }
        }
        Ok(table)
    }

    /// Interprets a CREATE TABLE that has its own column list. CREATE … SELECT is logged in that form.
    ///
    /// # Errors
    /// The result is not known for certain.
    pub fn create(context: StatementContext<'_>) -> Result<Self> {
        AlterClauses::create(&mut Cursor::new(context.text, context.session)?, context)
    }

    /// Returns the table that `CREATE TABLE name LIKE` this table gives.
    pub fn create_like(&self, name: &str) -> Self {
        let mut table = Self {
            foreign_keys: Vec::new(),
            counter: None,
            ..self.clone()
        };
        for (number, check) in (1..).zip(&mut table.checks).filter(|_| !self.server.is_mariadb()) {
            check.name = format!("{name}_chk_{number}");
        }
        table
    }

    /// Interprets ALTER TABLE, CREATE INDEX or DROP INDEX. A new name for the table is ignored.
    ///
    /// # Errors
    /// The result is not known for certain.
    pub fn alter(&self, context: StatementContext<'_>) -> Result<(Self, ChangeIntent)> {
        AlterClauses::alter(self, &mut Cursor::new(context.text, context.session)?, context)
    }
}
