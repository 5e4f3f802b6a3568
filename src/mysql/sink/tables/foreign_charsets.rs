//! Creates a table whose foreign key joins columns of different character sets. As on the source, the columns are first created
//! with the same character set and then altered.
//!
//! Used by `create` when the server refuses the table (`core::table::foreign_charset` says why). If the owner crashes between the
//! two steps, a column keeps the wrong character set, and the next owner detects that.

use crate::core::table::foreign_charset::align_charsets;
use crate::core::table::schema::TableSchema;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::tables::{create, ddl_session};

/// Error code for incompatible columns in a foreign key.
const INCOMPATIBLE: u16 = 3780;

/// Retries creating a table after the server rejected it with the error `refusal`. `made` lists the tables that already exist.
///
/// # Errors
/// Returns `refusal` unchanged if it was not caused by mismatched character sets. Also returns any new error from the server.
pub(crate) async fn retry_create(
    session: &mut Session,
    table: &TableSchema,
    made: &[TableSchema],
    refusal: Error,
) -> Result<(), Error> {
    let alike = (refusal.server_code() == Some(INCOMPATIBLE))
        .then(|| align_charsets(table, made))
        .flatten();
    let Some(alike) = alike else { return Err(refusal) };
    let first = TableSchema {
        create_sql: alike.create_sql,
        ..table.clone()
    };
    ddl_session::statement(session, create::statement(&first)?.as_bytes()).await?;
    let changes: Vec<String> = alike.wanted.iter().map(|column| format!("MODIFY {column}")).collect();
    let sql = format!("ALTER TABLE {} {}", quote::table(&table.name), changes.join(", "));
    ddl_session::statement(session, sql.as_bytes()).await
}
