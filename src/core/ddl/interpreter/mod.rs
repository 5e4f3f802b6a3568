//! Computes a table's definition after a schema change from its previous definition and the statement's text.
//!
//! Used for sinks that have no MySQL server to execute the statement. The source has already accepted the statement, so nothing is
//! validated. Syntax that is not recognized and could affect the columns or the row key is `Unsupported`.
//!
//! The resulting `create_sql` has the layout of SHOW CREATE TABLE and is the input for the next change. It must not be executed:
//! checks, foreign keys, partitioning and most table options are omitted.

mod alter;
mod charset;
mod column;
mod cursor;
mod data_type;
mod index;
mod literal;
mod table;
#[cfg(test)]
mod tests;

use crate::core::stream::schema_change::DdlSession;
use crate::core::table::schema::{TableName, TableSchema};
use alter::AlterClauses;
use charset::CharsetClause;
pub use charset::collation_name;
use cursor::Cursor;
use table::Table;

/// Describes what was not understood. The text may quote a token of the statement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unsupported(pub String);

type Result<T> = std::result::Result<T, Unsupported>;

/// Interprets a CREATE TABLE that has its own column list. CREATE … SELECT is logged in that form.
pub fn created(name: &TableName, text: &[u8], session: &DdlSession, schema_collation: &str) -> Result<TableSchema> {
    let table = Table::created(&mut Cursor::new(text, session)?, schema_collation)?;
    Ok(table.schema(&TableSchema::new(name.clone(), Vec::new(), 0)))
}

/// Interprets CREATE TABLE `name` LIKE `model`.
pub fn created_like(name: &TableName, model: &TableSchema) -> TableSchema {
    TableSchema {
        name: name.clone(),
        // If the model's definition cannot be parsed, keep it unchanged. `altered` reports the error if the table is ever
        // altered.
        create_sql: Table::new(model).map_or_else(
            |_| model.create_sql.clone(),
            |table| Table { counter: 0, ..table }.create_sql(name),
        ),
        defaults: None,
        cascades: Vec::new(),
        map: None,
        ..model.clone()
    }
}

/// Interprets ALTER TABLE, CREATE INDEX or DROP INDEX. RENAME TO is ignored: the result keeps `before.name`.
pub fn altered(before: &TableSchema, text: &[u8], session: &DdlSession, schema_collation: &str) -> Result<TableSchema> {
    // CONVERT TO CHARACTER SET DEFAULT refers to the session's default schema, not to the table's schema.
    let session_collation = (session.default_schema == before.name.schema).then_some(schema_collation);
    let alteration = AlterClauses::parse(&mut Cursor::new(text, session)?, session_collation)?;
    Ok(alteration.apply(Table::new(before)?, session)?.schema(before))
}

/// Returns the default collation that CREATE DATABASE or ALTER DATABASE sets; `None` if the statement names neither a character set
/// nor a collation.
pub fn database_collation(text: &[u8], session: &DdlSession) -> Result<Option<String>> {
    let cursor = &mut Cursor::new(text, session)?;
    cursor.expect("create|alter database|schema")?;
    cursor.eat("if not exists");
    // ALTER DATABASE may omit the name before a reserved word.
    if !cursor.is_at("default|character|char|collate|read") {
        cursor.name()?;
    }
    let mut clause = CharsetClause::default();
    while !cursor.is_at_end() {
        cursor.eat("default");
        if cursor.eat("encryption") || cursor.eat("read only") {
            cursor.skip_value()?;
        } else if !clause.parse_option(cursor)? {
            return Err(cursor.unexpected());
        }
    }
    Ok(clause.collation(session)?.map(|collation| collation.name))
}
