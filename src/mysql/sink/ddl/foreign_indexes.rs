//! Handles the implicit indexes of foreign keys. The source automatically drops such an index once another index can support the
//! foreign key, but the target keeps it.
//!
//! `steps` uses this around a statement that alters a table (`core::table::foreign_index` explains the difference). The source
//! reports its table's current indexes, which may already reflect later statements, so the target may drop an index too early. If
//! a statement then refers to that index, the index is recreated. If a new index needs the name of an implicit index, the
//! implicit index is renamed.

use tracing::info;

use crate::core::stream::schema_change::DdlSession;
use crate::core::table::definition::{PlainIndex, plain_indexes};
use crate::core::table::foreign_index::{likely_implicit, recreate_clause, redundant, renamed, superseded};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::schema::inspect;
use crate::mysql::session::Session;
use crate::mysql::sink::tables::ddl_session;
use crate::mysql::{quote, server_message};

/// Error code for a duplicate index name.
const DUPLICATE_NAME: u16 = 1061;
/// Error codes for dropping or altering an index that does not exist.
const NO_INDEX: [u16; 2] = [1091, 1176];
/// The name prefix of an index that was renamed to free its name.
const ASIDE: &str = "peer_aside_";
/// Maximum length of an index name, in characters.
const NAME_MAX: usize = 64;

/// Runs the source's `ALTER TABLE` on the target. If the statement fails because of an implicit index, corrects that index and
/// retries once.
pub(super) async fn alter_as(
    session: &mut Session,
    table: &TableName,
    implicit: &[String],
    text: &[u8],
    source: &DdlSession,
) -> Result<(), Error> {
    match ddl_session::run_as(session, text, source).await {
        Err(error) if fix_implicit_index(session, table, implicit, &error).await? => {
            ddl_session::run_as(session, text, source).await
        }
        outcome => outcome,
    }
}

/// Corrects the implicit index that caused the error, and returns true. Returns false if the error had another cause.
async fn fix_implicit_index(session: &mut Session, table: &TableName, implicit: &[String], error: &Error) -> Result<bool, Error> {
    let Error::Server { code, message, .. } = error else {
        return Ok(false);
    };
    let Some(name) = server_message::index_name(message.reveal()) else {
        return Ok(false);
    };
    if *code != DUPLICATE_NAME && !NO_INDEX.contains(code) {
        return Ok(false);
    }
    let definition = definition(session, table).await?;
    let change = if *code == DUPLICATE_NAME {
        let found = likely_implicit(&definition, implicit)
            .into_iter()
            .find(|index| index.name.eq_ignore_ascii_case(name));
        found.map(|index| {
            let aside: String = format!("{ASIDE}{}", index.name).chars().take(NAME_MAX).collect();
            format!(
                "RENAME KEY {} TO {}",
                quote::identifier(&index.name),
                quote::identifier(&aside)
            )
        })
    } else {
        recreate_clause(&definition, implicit, name).map(|index| format!("ADD {index}"))
    };
    let Some(change) = change else { return Ok(false) };
    info!(%table, %change, "changing a foreign key index to match the source");
    alter(session, table, &change).await?;
    Ok(true)
}

/// Drops or renames the target's implicit indexes to match what a statement did to them on the source. `present` lists the source
/// table's current indexes, or is `None` if the source did not report them.
pub(crate) async fn sync_indexes(
    session: &mut Session,
    table: &TableName,
    implicit: &[String],
    present: Option<&[String]>,
) -> Result<(), Error> {
    let exists = |name: &str| present.is_none_or(|present| present.iter().any(|other| other.eq_ignore_ascii_case(name)));
    // An index with an explicit name was created by a user. If it is gone on the source, a later statement in the stream will
    // drop it.
    let is_gone = |definition: &str, name: &str| !exists(name) && recreate_clause(definition, implicit, name).is_some();
    // Drop one index at a time. If either of two indexes can support a foreign key, only one of the two may be dropped.
    loop {
        let definition = definition(session, table).await?;
        if let Some((old, new)) = present.and_then(|present| renamed(&definition, implicit, present)) {
            info!(%table, index = %old, %new, "renaming a foreign key index to match the source");
            // As on the source, the index moves to the end of the list.
            let index = recreate_clause(&definition, &[], &new).unwrap_or_default();
            let change = format!("DROP KEY {}, ADD {index}", quote::identifier(&old));
            alter(session, table, &change).await?;
            continue;
        }
        if let Some((old, successor)) = present.and_then(|present| superseded(&definition, implicit, present)) {
            info!(%table, index = %old, "replacing a foreign key index with a new index of the same name, to match the source");
            let old = quote::identifier(&old);
            let successor = quote::identifier(&successor);
            alter(session, table, &format!("DROP KEY {old}")).await?;
            alter(session, table, &format!("RENAME KEY {successor} TO {old}")).await?;
            continue;
        }
        let mut gone = redundant(&definition, implicit).into_iter();
        let Some(index) = gone.find(|index| index.name.starts_with(ASIDE) || is_gone(&definition, &index.name)) else {
            return Ok(());
        };
        info!(%table, index = %index.name, "dropping a foreign key index that the source no longer has");
        alter(session, table, &format!("DROP KEY {}", quote::identifier(&index.name))).await?;
    }
}

/// Renames the indexes back to the names in `wanted`. This is needed because the server renames an implicit index when its
/// foreign key is replaced.
pub(super) async fn restore_names(session: &mut Session, wanted: &TableSchema) -> Result<(), Error> {
    let mut found = plain_indexes(&definition(session, &wanted.name).await?);
    let mut missing = plain_indexes(&wanted.create_sql);
    missing.retain(|index| found.extract_if(.., |other| other.name == index.name).count() == 0);
    let parts = |index: &PlainIndex| index.definition.replacen(&quote::identifier(&index.name), "", 1);
    for index in missing {
        if let Some(at) = found.iter().position(|other| parts(other) == parts(&index)) {
            let old = quote::identifier(&found.remove(at).name);
            alter(
                session,
                &wanted.name,
                &format!("RENAME KEY {old} TO {}", quote::identifier(&index.name)),
            )
            .await?;
        }
    }
    Ok(())
}

async fn alter(session: &mut Session, table: &TableName, change: &str) -> Result<(), Error> {
    let sql = format!("ALTER TABLE {} {change}", quote::table(table));
    ddl_session::statement(session, sql.as_bytes()).await
}

async fn definition(session: &mut Session, table: &TableName) -> Result<String, Error> {
    Ok(inspect::create_sql(session, table).await?.unwrap_or_default())
}
