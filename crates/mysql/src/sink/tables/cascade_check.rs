//! Checks that the target can repeat foreign key cascades, which the source's storage engine performs without logging them.
//!
//! Row events always repeat the cascade, so the check matters only for SQL. `writer` calls it before sending a cascading change
//! as SQL, and `peer check` calls it for an account that cannot send row events. The check is read-only.

use peer_schema::row::cascade::find_deep_cascade;
use peer_schema::sql::name::TableName;
use peer_schema::table::TableSchema;

use crate::error::Error;
use crate::schema::cascades::has_unlogged_cascades;
use crate::session::Session;

/// Fails if a cascade is more than two levels deep and the server handles foreign keys above the storage engine (9.6 and later).
/// Such a server would not cascade to all rows.
///
/// # Errors
/// `Unsuitable`, naming the first table that the cascade would not reach. Also fails if the query fails.
pub(crate) async fn check(session: &mut Session, tables: &[TableSchema]) -> Result<(), Error> {
    let Some(table) = find_deep_cascade(tables) else {
        return Ok(());
    };
    require_engine_cascades(session, &table.on_target().name).await
}

/// Like `check`, for a table that is already known to need a deep cascade.
pub(crate) async fn require_engine_cascades(session: &mut Session, table: &TableName) -> Result<(), Error> {
    if has_unlogged_cascades(session).await? {
        return Ok(());
    }
    Err(Error::unsuitable(
        format!("table {table} on the target"),
        "a cascade that reaches the table through three foreign keys or a self-reference. The change cannot be sent as a \
            row event, and this server does not cascade SQL statements to grandchild rows",
        "a target that accepts row events for the parent table, or a target that uses native foreign keys",
        "on the target, GRANT REPLICATION_APPLIER, SESSION_VARIABLES_ADMIN ON *.* to the account, unset replica_skip_errors, and give the parent table the source's column types",
    ))
}
