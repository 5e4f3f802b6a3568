//! Disables a CHECK constraint of the target that rejects a row which the source holds, if the two may evaluate it differently.
//!
//! The binary log does not record the time zone in which a row passed such a check on the source. MariaDB also has other rules for
//! some functions than MySQL, and lets existing rows violate the check of a new JSON column.

use peer_schema::definition::{ServerVersion, is_doubtful_check};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use tracing::warn;

use crate::error::Error;
use crate::error::server_message;
use crate::sink::owner::Owner;
use crate::sink::tables::ddl_session;

const CHECK_VIOLATED: u16 = 3819;

/// Returns the table and the name of the CHECK constraint named in `error`. Returns `None` if the error has another cause, or if the
/// source must have evaluated the constraint in the same way.
pub(crate) fn doubtful_check(error: &Error, tables: &[SourceTable]) -> Option<(TableName, String)> {
    let (table, message) = match error {
        Error::InTransaction { error, .. } => return doubtful_check(error, tables),
        Error::Server {
            code: CHECK_VIOLATED,
            table,
            message,
            ..
        } => (table.as_deref(), message),
        _ => return None,
    };
    let name = server_message::constraint(message.reveal())?;
    let mut candidates = tables
        .iter()
        .map(SourceTable::on_target)
        .filter(|found| table.is_none_or(|table| *table == found.name));
    // Only MySQL 8.0.16 and later raise this error.
    let server = ServerVersion::default();
    let table = candidates.find(|table| {
        let mut translated = table.translated(server);
        if translated.checks.iter().all(|check| check.name != name) {
            translated.prefix_checks(&table.name.table);
        }
        translated
            .checks
            .iter()
            .any(|check| check.name == name && is_doubtful_check(&check.expression, &table.definition, server))
    })?;
    Some((table.name.clone(), name.to_owned()))
}

pub(crate) async fn disable(owner: &mut Owner, (table, check): &(TableName, String)) -> Result<(), Error> {
    let mut session = owner.connect_for_schema_change().await?;
    let clause = format!("ALTER CHECK {} NOT ENFORCED", quote::identifier(check));
    ddl_session::alter(&mut session, table, &clause).await?;
    warn!(job = %owner.job(), %table, check, "a CHECK constraint rejected a row that the source accepted, and is no longer enforced");
    owner.close_session(session).await
}
