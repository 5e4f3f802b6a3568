//! Creates a table whose foreign key joins columns of different character sets.
//!
//! A server refuses to create such a key. It arises only when a column of an existing key is altered, so the table is created with
//! matching columns and then altered. If the owner crashes between the two steps, a column keeps the wrong character set, and the
//! next owner detects that.

use peer_schema::definition::{ChangeIntent, TableChange, TableDefinition};
use peer_schema::sql::name::{TableName, is_same_name};
use peer_schema::table::TargetTable;

use crate::error::Error;
use crate::session::Session;
use crate::sink::tables::{create, ddl_session};

/// Error code for incompatible columns in a foreign key.
const INCOMPATIBLE: u16 = 3780;

/// Retries creating a table after the server rejected it with the error `refusal`. `made` lists the tables that already exist.
///
/// # Errors
/// Returns `refusal` unchanged if it was not caused by mismatched character sets. Also returns any new error from the server.
pub(super) async fn retry_create(
    session: &mut Session,
    name: &TableName,
    wanted: &TableDefinition,
    made: &[TargetTable],
    refusal: Error,
) -> Result<(), Error> {
    if refusal.server_code() != Some(INCOMPATIBLE) {
        return Err(refusal);
    }
    let server = session.flavor().server();
    let mut aligned = wanted.clone();
    let mut follow = |own: &[String], other: &TableDefinition, models: &[String]| {
        for (own, model) in own.iter().zip(models) {
            let collation = other.column(model).and_then(|model| model.collation.as_ref());
            let column = aligned
                .columns
                .iter_mut()
                .find(|column| is_same_name(&column.name, own) && column.collation.is_some());
            if let Some((column, collation)) = column.zip(collation) {
                column.collation = Some(collation.nearest_on(server));
            }
        }
    };
    for key in &wanted.foreign_keys {
        let parent = made
            .iter()
            .find(|other| other.name == key.parent)
            .map(|other| &*other.definition);
        if let Some(parent) = parent.or((key.parent == *name).then_some(wanted)) {
            follow(&key.columns, parent, &key.parent_columns);
        }
    }
    for child in made {
        let keys = child.definition.foreign_keys.iter().filter(|key| key.parent == *name);
        keys.for_each(|key| follow(&key.parent_columns, &child.definition, &key.columns));
    }
    let change = TableChange {
        before: &aligned,
        after: wanted,
        intent: &ChangeIntent::default(),
    };
    let Some(sql) = change.statement(name, &aligned, server) else {
        return Err(refusal);
    };
    create::run_create(session, name, &aligned).await?;
    ddl_session::statement(session, &sql, &[name]).await
}
