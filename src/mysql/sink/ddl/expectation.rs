//! What a statement must make of a table of the target, and whether an earlier owner has run it (docs/algorithms/ddl.md#takeover).
//!
//! The statement runs first on a shadow table with the definition of the target's table. Where that is impossible, only the
//! definition before it is known.

use mysql_async::prelude::Queryable;

use crate::core::ddl::takeover::{Attempt, TakeoverDecision, needs_effect, verdict};
use crate::core::disposition::Disposition;
use crate::core::stable_hash::hex256;
use crate::core::stream::schema_change::{Ddl, DdlSession, DdlStep};
use crate::core::table::definition::without_counter;
use crate::core::table::difference;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ddl::context::{DdlContext, TargetStatement};
use crate::mysql::sink::ddl::shadow::Shadows;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::ddl_session;
use crate::mysql::source::schema::inspect;

const MISSING: u16 = 1146;
/// Characters of a definition in an error.
const SHOWN_MAX: usize = 2_000;

#[derive(Debug)]
pub(super) struct DdlExpectation {
    pub verdict: TakeoverDecision,
    /// Hash of the definition that the target's table has.
    before: String,
    /// Hash of the one it must have afterwards, where that is known.
    after: Option<String>,
}

impl DdlExpectation {
    /// What the journal is to say before the statement is run.
    pub(crate) fn attempt(&self) -> Attempt {
        Attempt::Begun {
            before: self.before.clone(),
            after: self.after.clone(),
        }
    }
}

/// Finds out what the statement makes of the table. `after` is the source's table afterwards, if that is known.
///
/// # Errors
/// The table is neither as before an attempt nor as after it.
pub(super) async fn predict(
    session: &mut Session,
    at: &DdlContext,
    (before, after): (&TableSchema, Option<&TableSchema>),
    statement: &TargetStatement,
    attempt: &Attempt,
) -> Result<DdlExpectation, Error> {
    let there = before.on_target();
    let now = definition(session, &there.name).await?;
    let hash_now = hash(&now);
    let lines = match needs_effect(attempt, &hash_now) {
        true => before_and_after(session, at, before, after).await?,
        false => None,
    };
    let shows = |(old, new): &(String, String)| difference::shows_effect(old, new, &now);
    let verdict = verdict(attempt, &hash_now, lines.as_ref().is_some_and(shows));
    let after = match (verdict, attempt) {
        (TakeoverDecision::Unclear, _) => return Err(unclear(&at.ddl, &there.name, &now, lines.map(|(_, after)| after))),
        (_, Attempt::Begun { after, .. }) => after.clone(),
        (TakeoverDecision::Done, _) => None,
        (TakeoverDecision::Run, _) => {
            let there = TableSchema {
                create_sql: now,
                ..there.into_owned()
            };
            expected(session, &at.meta, &there, &statement.text, &statement.session).await?
        }
    };
    Ok(DdlExpectation {
        verdict,
        before: hash_now,
        after,
    })
}

/// `EXCHANGE PARTITION` changes no definition, and a second run would undo it. The checksum of the unpartitioned table shows whether
/// it has run. If both sides of the exchange have the same rows, it does not matter.
pub(super) async fn predict_exchange(
    session: &mut Session,
    with: &TableName,
    attempt: &Attempt,
) -> Result<DdlExpectation, Error> {
    let sql = format!("CHECKSUM TABLE {}", quote::table(with));
    let reading = session.within(ddl_session::STATEMENT_LIMIT, "the checksum of a table", async |conn| {
        conn.query_first::<(String, Option<u64>), _>(sql).await
    });
    let before = reading
        .await?
        .and_then(|(_, checksum)| checksum)
        .unwrap_or_default()
        .to_string();
    Ok(DdlExpectation {
        verdict: verdict(attempt, &before, attempt.is_begun()),
        before,
        after: None,
    })
}

/// Returns the hash of the definition of the target's table that the statement alters; empty if it alters none.
pub(super) async fn hash_now(session: &mut Session, at: &DdlContext) -> Result<String, Error> {
    let Some(step) = at
        .ddl
        .steps
        .iter()
        .find(|step| matches!(step, DdlStep::Execute { .. } | DdlStep::Swap { .. }))
    else {
        return Ok(String::new());
    };
    Ok(hash(&definition(session, at.known(step.tables()[0])?.target_name()).await?))
}

/// The definition of a table of the target, without the counter of its rows.
async fn definition(session: &mut Session, table: &TableName) -> Result<String, Error> {
    match inspect::create_sql(session, table).await {
        Ok(found) => Ok(found.as_deref().map(without_counter).unwrap_or_default()),
        Err(error) if error.server_code() == Some(MISSING) => Ok("missing".into()),
        Err(error) => Err(error),
    }
}

fn hash(definition: &str) -> String {
    hex256(definition.as_bytes())[..60].to_owned()
}

/// Returns the hash of what the text makes of a table of the target; `None` if it cannot be tried or is refused, and then the table itself tells.
async fn expected(
    session: &mut Session,
    meta: &Meta,
    there: &TableSchema,
    text: &[u8],
    source: &DdlSession,
) -> Result<Option<String>, Error> {
    let trying = async {
        let mut shadows = Shadows::hold(session, meta).await?;
        let found = shadows.outcome(there, text, source).await;
        shadows.give_up(&there.name).await?;
        found
    };
    let found = possible(trying.await)?.flatten();
    Ok(found.map(|definition| hash(&without_counter(&definition))))
}

/// Returns the definitions before and after without what only the target has; `None` if they cannot be made.
async fn before_and_after(
    session: &mut Session,
    at: &DdlContext,
    source: &TableSchema,
    after: Option<&TableSchema>,
) -> Result<Option<(String, String)>, Error> {
    let trying = async {
        let mut shadows = Shadows::hold(session, &at.meta).await?;
        let before = source.on_target();
        let found = async {
            let old = shadows.printed(&before).await?;
            let new = match after {
                Some(after) => shadows.printed(&after.on_target()).await?,
                None => at
                    .completed(shadows.after(source, &at.ddl).await?, &[])?
                    .on_target()
                    .create_sql
                    .clone(),
            };
            Ok((old, new))
        };
        let found = found.await;
        shadows.give_up(&before.name).await?;
        found
    };
    possible(trying.await)
}

/// Turns a refusal by the server, or a text that cannot be read, into `None`. A broken connection stays an error.
pub(super) fn possible<T>(found: Result<T, Error>) -> Result<Option<T>, Error> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.disposition() == Disposition::Fatal => Ok(None),
        Err(error) => Err(error),
    }
}

fn unclear(ddl: &Ddl, table: &TableName, now: &str, after: Option<String>) -> Error {
    let shown = |definition: &str| -> String {
        let words: Vec<&str> = definition.lines().map(str::trim).collect();
        words.join(" ").chars().take(SHOWN_MAX).collect()
    };
    Error::DdlUnclear {
        gtid: ddl.gtid.to_string(),
        statement: ddl.excerpt(),
        table: table.to_string(),
        found: shown(now),
        expected: after.map_or_else(|| "what it makes of the one before".to_owned(), |after| shown(&after)),
    }
}
