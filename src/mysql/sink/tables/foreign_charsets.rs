//! Creates a table whose foreign key joins columns of different character sets. As on the source, the columns are first created
//! alike and then altered.
//!
//! Used by `writer` when the server refuses the table (`core::table::foreign_charset` says why). An owner that dies in between leaves a column in the
//! wrong character set, which the next one finds.

use crate::core::table::foreign_charset::alike;
use crate::core::table::schema::TableSchema;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::tables::create;
use crate::mysql::sink::tables::ddl_session;

/// The columns of a foreign key are incompatible.
const INCOMPATIBLE: u16 = 3780;

/// Makes the table after this refusal. `made` are the tables that are there.
///
/// # Errors
/// The refusal, when another reason is behind it; or what the server says now.
pub(crate) async fn make(session: &mut Session, table: &TableSchema, made: &[TableSchema], refusal: Error) -> Result<(), Error> {
    let alike = (refusal.server_code() == Some(INCOMPATIBLE))
        .then(|| alike(table, made))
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
