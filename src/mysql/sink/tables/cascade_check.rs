//! Checks that the target repeats the foreign key cascades that the source's engine performs without logging them.
//!
//! Row events always do. Asked by `writer` before it sends a cascade as SQL instead, and by `peer check` for an account that cannot
//! send row events. Changes nothing.

use crate::core::row::cascade::beyond_the_server;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::session::has_unlogged_cascades;

/// Refuses a server that handles foreign keys above its storage engine (9.6 and later) if a cascade takes more than two steps.
/// Unlike an engine, such a server does not reach all rows then.
///
/// # Errors
/// `Unsuitable` names the first table that it would not reach; or the query failed.
pub(crate) async fn check(session: &mut Session, tables: &[TableSchema]) -> Result<(), Error> {
    let Some(table) = beyond_the_server(tables) else {
        return Ok(());
    };
    require_engine_cascades(session, &table.on_target().name).await
}

/// The same for a table that is known to need it.
pub(crate) async fn require_engine_cascades(session: &mut Session, table: &TableName) -> Result<(), Error> {
    if has_unlogged_cascades(session).await? {
        return Ok(());
    }
    Err(Error::Unsuitable {
        object: format!("table {table} of the target"),
        found: "a cascade that reaches it through three foreign keys or a self-reference, and that cannot be sent as a row event: as SQL, \
                this server leaves rows of grandchildren behind"
            .into(),
        expected: "a target that accepts row events for the parent table, or one with native foreign keys".into(),
        fix: "GRANT REPLICATION_APPLIER, SESSION_VARIABLES_ADMIN ON *.* to the job's account on the target, unset replica_skip_errors \
              and give the parent table the source's column types; or start the target with innodb_native_foreign_keys = ON"
            .into(),
    })
}
