//! Checks that the target repeats the foreign key cascades that the source's engine performs without logging them.
//!
//! Asked by `writer` before it writes to tables with such foreign keys, and by `peer check`. Changes nothing.

use crate::core::row::cascade::beyond_the_server;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::schema::cascades::are_unlogged;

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
    if are_unlogged(session).await? {
        return Ok(());
    }
    Err(Error::Unsuitable {
        object: format!("table {table} of the target"),
        found: "foreign keys that cascade to it in a third step, or on from it to itself, which the source does not log and this server does \
                not carry to the end: with native foreign keys off it leaves rows of grandchildren behind"
            .into(),
        expected: "a target whose engine cascades, or foreign keys that cascade in two steps at most".into(),
        fix: "start the target with innodb_native_foreign_keys = ON, or the source from 9.6 on with it OFF".into(),
    })
}
