//! Disables a CHECK constraint of the target that rejects a row only because the job writes in another time zone.
//!
//! The binary log does not record the time zone in which a row passed such a check on the source.

use tracing::warn;

use crate::core::table::definition::dependent_expressions;
use crate::core::table::schema::TableSchema;
use crate::mysql::error::Error;
use crate::mysql::sink::owner::Owner;
use crate::mysql::sink::tables::{create, ddl_session};
use crate::mysql::{quote, server_message};

const CHECK_VIOLATED: u16 = 3819;

/// Returns the statement that disables the CHECK constraint named in `error`. Returns `None` unless the error was caused by a
/// constraint that depends on the time zone.
pub(crate) fn disable_statement(error: &Error, tables: &[TableSchema]) -> Option<String> {
    let (table, message) = match error {
        Error::InTransaction { error, .. } => return disable_statement(error, tables),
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
        .map(TableSchema::on_target)
        .filter(|found| table.is_none_or(|table| *table == found.name));
    let table = candidates.find(|table| {
        let zoned = dependent_expressions(&table.create_sql, &create::zoned_columns(&table.columns));
        zoned.iter().any(|check| check.is_check && check.name == name)
    })?;
    Some(format!(
        "ALTER TABLE {} ALTER CHECK {} NOT ENFORCED",
        quote::table(&table.name),
        quote::identifier(name)
    ))
}

pub(crate) async fn disable(owner: &mut Owner, remedy: &str) -> Result<(), Error> {
    let mut session = owner.connect_for_schema_change().await?;
    ddl_session::statement(&mut session, remedy.as_bytes()).await?;
    warn!(job = %owner.job(), statement = remedy, "a CHECK constraint that depends on the time zone rejected a row, and is no \
        longer enforced");
    owner.close_session(session).await
}
