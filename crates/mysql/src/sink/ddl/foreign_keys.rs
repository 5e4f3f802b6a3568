//! Changes the foreign keys of child tables where the target does not follow a change of their parent by itself.

use itertools::Itertools;
use peer_schema::definition::ForeignKey;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::hash64;
use peer_schema::table::TargetTable;

use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::tables::ddl_session;

/// Updates the keys that refer to columns of `parent` by their old names. That happens if a new copy takes the place of the statement
/// that renamed them. `tables` holds target definitions. The keys then refer to `replacement`, which must not exist yet.
pub(super) async fn update_referenced_columns(
    session: &mut Session,
    tables: &[TargetTable],
    parent: &TableName,
    replacement: &TableName,
) -> Result<(), Error> {
    for child in tables {
        for key in child.definition.foreign_keys.iter().filter(|key| key.parent == *parent) {
            let found = inspect::definition(session, &child.name).await?.unwrap_or_default();
            // A key with the same name may be unrelated, if the child is an older table that has yet to be replaced.
            let is_stale = |own: &ForeignKey| {
                own.columns == key.columns
                    && [parent, replacement].contains(&&own.parent)
                    && own.parent_columns != key.parent_columns
            };
            // If the key is missing, an earlier owner may have left it with its temporary name.
            if found
                .foreign_keys
                .iter()
                .find(|own| own.name == key.name)
                .is_none_or(is_stale)
            {
                let new = ForeignKey {
                    parent: replacement.clone(),
                    ..key.clone()
                };
                replace(session, &child.name, &key.name, Some(&new)).await?;
            }
        }
    }
    Ok(())
}

/// Replaces or drops the table's equivalent of `old`. An online schema change of the child renames its keys only on the source.
pub(super) async fn repoint(
    session: &mut Session,
    table: &TableName,
    old: &ForeignKey,
    new: Option<&ForeignKey>,
) -> Result<(), Error> {
    let current = inspect::definition(session, table).await?.unwrap_or_default();
    let equivalent = current.foreign_keys.iter().filter(|own| own.is_equivalent(old));
    let own = equivalent.find_or_first(|own| own.name == old.name).unwrap_or(old);
    replace(session, table, &own.name, new).await
}

/// Replaces a foreign key of the target with `new`, or drops it. A single statement cannot drop and add a key with the same name,
/// so the key gets a temporary name in between. That name also lets the next owner finish the work after a crash. If the table
/// does not have the key, nothing is added.
pub(super) async fn replace(session: &mut Session, table: &TableName, name: &str, new: Option<&ForeignKey>) -> Result<(), Error> {
    let temporary = format!("peer_{:016x}", hash64(&[table.table.as_bytes(), name.as_bytes()]));
    for (from, to) in [(name, temporary.as_str()), (temporary.as_str(), name)] {
        let found = inspect::definition(session, table).await?.unwrap_or_default();
        let is_due = |own: &ForeignKey| own.name == from && (from != name || !new.is_some_and(|new| new.is_equivalent(own)));
        if found.foreign_keys.iter().any(is_due) {
            let new = new.map(|key| ForeignKey {
                name: to.into(),
                ..key.clone()
            });
            let add = new.as_ref().map(|key| format!(", ADD {}", key.sql(""))).unwrap_or_default();
            let sql = format!(
                "ALTER TABLE {} DROP FOREIGN KEY {}{add}",
                quote::table(table),
                quote::identifier(from)
            );
            let tables: Vec<&TableName> = new.iter().map(|key| &key.parent).chain([table]).collect();
            ddl_session::statement(session, &sql, &tables).await?;
        }
    }
    Ok(())
}
