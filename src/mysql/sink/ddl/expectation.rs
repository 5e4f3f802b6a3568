//! What a statement makes of a table of the target, and whether it did already.
//!
//! Used by `ddl_run` for statements that give a table another definition. The server is the interpreter: the statement runs first on an
//! empty table with the definition that the target's table has (`shadow`); what comes out is what must come out. Where that is
//! impossible (a right is missing, a name cannot be read) only the definition before is known.

use crate::core::ddl::takeover::{Attempt, TakeoverDecision, needs_effect, verdict};
use crate::core::disposition::Disposition;
use crate::core::scope::wanted::Wanted;
use crate::core::stable_hash::hex256;
use crate::core::stream::schema_change::{Ddl, DdlSession, DdlStep};
use crate::core::table::definition::without_counter;
use crate::core::table::difference;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ddl::mapped;
use crate::mysql::sink::ddl::shadow::Shadows;
use crate::mysql::sink::ownership::meta::Meta;

const MISSING: u16 = 1146;
/// Characters of a definition in an error.
const SHOWN_MAX: usize = 2_000;

/// A statement, and the table whose definition it changes.
pub(crate) struct DdlContext<'a> {
    pub meta: &'a Meta,
    pub ddl: &'a Ddl,
    /// The table of the source before the statement.
    pub before: &'a TableSchema,
    pub wanted: &'a Wanted,
    /// Other jobs or sources write the target's table too.
    pub is_shared: bool,
    /// The target's table is wider than the source's.
    pub is_wider: bool,
    /// Applications write the target too. Its table may have changes that the source has not had yet, so it does not tell the source's definition.
    pub has_loop_guard: bool,
}

#[derive(Debug)]
pub(crate) struct DdlExpectation {
    /// What to run on the target; `None` if that stays as it is.
    pub text: Option<Vec<u8>>,
    pub session: DdlSession,
    /// The table of the source afterwards, with its mapping; `None` if the target's is the same, which is asked then.
    pub table: Option<TableSchema>,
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

/// Finds out what the statement makes of the table. The target's tables of the job stay as they are.
///
/// # Errors
/// The statement cannot be carried out there; or the table is neither as before an attempt nor as after it.
pub(crate) async fn predict(session: &mut Session, at: &DdlContext<'_>, attempt: &Attempt) -> Result<DdlExpectation, Error> {
    let (table, text, source) = if at.before.map.is_some() || at.is_wider {
        let change = mapped::altered(session, at.meta, at.ddl, at.before, at.wanted, at.is_shared).await?;
        (Some(change.table), change.text, change.session)
    } else {
        let table = if at.has_loop_guard {
            source_table_after(session, at).await?
        } else {
            None
        };
        (table, Some(at.ddl.statement.clone()), at.ddl.session.clone())
    };
    let there = at.before.on_target();
    let now = definition(session, &there.name).await?;
    let before = hash(&now);
    let mut expectation = DdlExpectation {
        text,
        session: source,
        table,
        verdict: TakeoverDecision::Done,
        before,
        after: None,
    };
    let Some(text) = &expectation.text else {
        return Ok(expectation);
    };
    let lines = if needs_effect(attempt, &expectation.before) {
        before_and_after(session, at, expectation.table.as_ref()).await?
    } else {
        None
    };
    let shows = |(old, new): &(String, String)| difference::shows_effect(old, new, &now);
    expectation.verdict = verdict(attempt, &expectation.before, lines.as_ref().is_some_and(shows));
    if expectation.verdict == TakeoverDecision::Unclear {
        return Err(unclear(at.ddl, &there.name, &now, lines.map(|(_, after)| after)));
    }
    expectation.after = match attempt {
        Attempt::Begun { after, .. } => after.clone(),
        _ if expectation.verdict == TakeoverDecision::Done => None,
        _ => {
            let there = TableSchema {
                create_sql: now,
                ..there.into_owned()
            };
            expected(session, at.meta, &there, text, &expectation.session).await?
        }
    };
    Ok(expectation)
}

/// Hash of the definition of the table a statement gives another one; empty when it does no such thing.
pub(super) async fn hash_now(session: &mut Session, ddl: &Ddl, tables: &[TableSchema]) -> Result<String, Error> {
    let Some(DdlStep::Execute { table }) = ddl.steps.first() else {
        return Ok(String::new());
    };
    let known = tables.iter().find(|known| known.name == *table);
    let name = known.map_or_else(|| table.clone(), |known| known.on_target().name.clone());
    Ok(hash(&definition(session, &name).await?))
}

/// The definition of a table of the target, without the counter of its rows.
async fn definition(session: &mut Session, table: &TableName) -> Result<String, Error> {
    let sql = format!("SHOW CREATE TABLE {}", quote::table(table));
    match session.first::<(String, String)>(sql).await {
        Ok(row) => Ok(row.map(|(_, definition)| without_counter(&definition)).unwrap_or_default()),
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

/// Returns the table of the source after the statement; `None` if that cannot be tried on an empty table.
async fn source_table_after(session: &mut Session, at: &DdlContext<'_>) -> Result<Option<TableSchema>, Error> {
    let mut shadows = Shadows::hold(session, at.meta).await?;
    let found = shadows.after(at.before, at.ddl).await;
    shadows.give_up(&at.before.name).await?;
    possible(found)
}

/// Returns the definitions before and after without what only the target has; `None` if they cannot be made.
async fn before_and_after(
    session: &mut Session,
    at: &DdlContext<'_>,
    after: Option<&TableSchema>,
) -> Result<Option<(String, String)>, Error> {
    let trying = async {
        let mut shadows = Shadows::hold(session, at.meta).await?;
        let before = at.before.on_target();
        let found = async {
            let old = shadows.printed(&before).await?;
            let new = match after {
                Some(after) => shadows.printed(&after.on_target()).await?,
                None => shadows.after(at.before, at.ddl).await?.create_sql,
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
fn possible<T>(found: Result<T, Error>) -> Result<Option<T>, Error> {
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
