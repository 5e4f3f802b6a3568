//! Implicit indexes of foreign keys: the source drops one by itself when another index can serve, but the target keeps it.
//!
//! `steps` uses this around a statement that alters a table (`core::table::foreign_index` explains the difference). The source
//! reports the indexes that its table has now, which may be after later statements. So an index that was dropped too early is
//! created again when a statement names it, and one whose name a new index needs is renamed.

use tracing::info;

use crate::core::stream::schema_change::DdlSession;
use crate::core::table::definition::{PlainIndex, plain_indexes};
use crate::core::table::foreign_index::{dispensable, made_for_keys, remade, renamed};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::server_message;
use crate::mysql::session::Session;
use crate::mysql::sink::tables::ddl_session;
use crate::mysql::source::schema::inspect;

/// An index of that name is there.
const DUPLICATE_NAME: u16 = 1061;
/// An index that is to be dropped, or another that is to be changed, is not there.
const NO_INDEX: [u16; 2] = [1091, 1176];
/// The beginning of the name of an index that made way.
const ASIDE: &str = "peer_aside_";
/// Characters of a name.
const NAME_MAX: usize = 64;

/// Runs an `ALTER TABLE` of the source. If it fails because of an implicit index, corrects that index and runs it once more.
pub(super) async fn alter_as(
    session: &mut Session,
    table: &TableName,
    implicit: &[String],
    text: &[u8],
    source: &DdlSession,
) -> Result<(), Error> {
    match ddl_session::run_as(session, text, source).await {
        Err(error) if make_way(session, table, implicit, &error).await? => ddl_session::run_as(session, text, source).await,
        outcome => outcome,
    }
}

/// Returns whether the error was caused by an implicit index that has been corrected now.
async fn make_way(session: &mut Session, table: &TableName, implicit: &[String], error: &Error) -> Result<bool, Error> {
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
        let found = made_for_keys(&definition, implicit)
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
        remade(&definition, implicit, name).map(|index| format!("ADD {index}"))
    };
    let Some(change) = change else { return Ok(false) };
    info!(%table, %change, "an index for a foreign key follows the source");
    alter(session, table, &change).await?;
    Ok(true)
}

/// Drops the indexes that the source has dropped with a statement. `there` are those that the source's table has by now; `None` if it did not say.
pub(crate) async fn follow(
    session: &mut Session,
    table: &TableName,
    implicit: &[String],
    there: Option<&[String]>,
) -> Result<(), Error> {
    let is_there = |name: &str| there.is_none_or(|there| there.iter().any(|other| other.eq_ignore_ascii_case(name)));
    // One that has a name of its own was made by a user, and a statement that drops it will come.
    let is_gone = |definition: &str, name: &str| !is_there(name) && remade(definition, implicit, name).is_some();
    // Indexes are dropped one at a time: of two that can replace each other, only one may go.
    loop {
        let definition = definition(session, table).await?;
        if let Some((old, new)) = there.and_then(|there| renamed(&definition, implicit, there)) {
            info!(%table, index = %old, %new, "an index for a foreign key has another name on the source, and so it gets on the target");
            // As on the source, the index moves to the end of the list.
            let index = remade(&definition, &[], &new).unwrap_or_default();
            let change = format!("DROP KEY {}, ADD {index}", quote::identifier(&old));
            alter(session, table, &change).await?;
            continue;
        }
        let mut gone = dispensable(&definition, implicit).into_iter();
        let Some(index) = gone.find(|index| index.name.starts_with(ASIDE) || is_gone(&definition, &index.name)) else {
            return Ok(());
        };
        info!(%table, index = %index.name, "the source gave up an index for a foreign key, and so does the target");
        alter(session, table, &format!("DROP KEY {}", quote::identifier(&index.name))).await?;
    }
}

/// Gives the indexes the names in `wanted` again. When a foreign key is replaced, the server names its implicit index after the new key.
pub(super) async fn restore_names(session: &mut Session, wanted: &TableSchema) -> Result<(), Error> {
    let (mut found, mut missing) = (
        plain_indexes(&definition(session, &wanted.name).await?),
        plain_indexes(&wanted.create_sql),
    );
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
