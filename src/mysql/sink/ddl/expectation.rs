//! Predicts the effect of a statement on a target table, and detects whether an earlier owner has run it
//! (docs/algorithms/ddl.md#takeover).
//!
//! The statement runs first on a shadow table with the definition of the target table. If that is impossible, the result cannot
//! be predicted, and only the definition before the statement is recorded.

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
use crate::mysql::schema::inspect;
use crate::mysql::session::Session;
use crate::mysql::sink::ddl::context::{DdlContext, TargetStatement};
use crate::mysql::sink::ddl::shadow::Shadows;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::ddl_session;

const MISSING: u16 = 1146;
/// Maximum characters of a definition shown in an error.
const SHOWN_MAX: usize = 2_000;

#[derive(Debug)]
pub(super) struct DdlExpectation {
    pub verdict: TakeoverDecision,
    /// Hash of the target table's definition before the statement.
    before: String,
    /// Hash of the expected definition after the statement, if known.
    after: Option<String>,
}

impl DdlExpectation {
    /// Returns the journal entry to write before the statement runs.
    pub(crate) fn attempt(&self) -> Attempt {
        Attempt::Begun {
            before: self.before.clone(),
            after: self.after.clone(),
        }
    }
}

/// Predicts the table's definition after the statement. `after` is the source's resulting table, if that is known.
///
/// # Errors
/// An earlier attempt exists, and the table's definition matches neither the state before that attempt nor its expected result.
pub(super) async fn predict(
    session: &mut Session,
    at: &DdlContext,
    (before, after): (&TableSchema, Option<&TableSchema>),
    statement: &TargetStatement,
    attempt: &Attempt,
) -> Result<DdlExpectation, Error> {
    let on_target = before.on_target();
    let now = definition(session, &on_target.name).await?;
    let current_hash = hash(&now);
    let lines = if needs_effect(attempt, &current_hash) {
        before_and_after(session, at, before, after).await?
    } else {
        None
    };
    let shows = |(old, new): &(String, String)| difference::reflects_change(old, new, &now);
    let verdict = verdict(attempt, &current_hash, lines.as_ref().is_some_and(shows));
    let after = match (verdict, attempt) {
        (TakeoverDecision::Unclear, _) => {
            return Err(unknown_outcome_error(
                &at.ddl,
                &on_target.name,
                &now,
                lines.map(|(_, after)| after),
            ));
        }
        (_, Attempt::Begun { after, .. }) => after.clone(),
        (TakeoverDecision::Done, _) => None,
        (TakeoverDecision::Run, _) => {
            let on_target = TableSchema {
                create_sql: now,
                ..on_target.into_owned()
            };
            expected(session, &at.meta, &on_target, &statement.text, &statement.session).await?
        }
    };
    Ok(DdlExpectation {
        verdict,
        before: current_hash,
        after,
    })
}

/// Determines whether an `EXCHANGE PARTITION` has already run, because a second run would undo it. The statement changes no
/// definition, so this compares checksums of the unpartitioned table `with` instead. If the partition and that table have
/// identical rows, the checksum does not change, but a second run is then harmless.
pub(super) async fn predict_exchange(
    session: &mut Session,
    with: &TableName,
    attempt: &Attempt,
) -> Result<DdlExpectation, Error> {
    let sql = format!("CHECKSUM TABLE {}", quote::table(with));
    let reading = session.with_timeout(ddl_session::STATEMENT_TIMEOUT, "the checksum of a table", async |conn| {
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

/// Returns a hash of the current definition of the target table that the statement alters. The hash is empty if the statement
/// alters no table.
pub(super) async fn current_hash(session: &mut Session, at: &DdlContext) -> Result<String, Error> {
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

/// Returns the definition of a target table, without its `AUTO_INCREMENT` counter.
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

/// Returns the hash of the definition that a target table will have after the statement. Returns `None` if the trial run is
/// impossible or rejected. The result is then known only after the statement has run on the real table.
async fn expected(
    session: &mut Session,
    meta: &Meta,
    on_target: &TableSchema,
    text: &[u8],
    source: &DdlSession,
) -> Result<Option<String>, Error> {
    let trying = async {
        let mut shadows = Shadows::acquire(session, meta).await?;
        let found = shadows.outcome(on_target, text, source).await;
        shadows.abort(&on_target.name).await?;
        found
    };
    let found = ignore_refusal(trying.await)?.flatten();
    Ok(found.map(|definition| hash(&without_counter(&definition))))
}

/// Returns the definitions before and after the change, excluding parts that only the target has; `None` if they cannot be
/// computed.
async fn before_and_after(
    session: &mut Session,
    at: &DdlContext,
    source: &TableSchema,
    after: Option<&TableSchema>,
) -> Result<Option<(String, String)>, Error> {
    let trying = async {
        let mut shadows = Shadows::acquire(session, &at.meta).await?;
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
        shadows.abort(&before.name).await?;
        found
    };
    ignore_refusal(trying.await)
}

/// Converts a server refusal or a parse failure into `None`. A broken connection is still returned as an error.
pub(super) fn ignore_refusal<T>(found: Result<T, Error>) -> Result<Option<T>, Error> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.disposition() == Disposition::Fatal => Ok(None),
        Err(error) => Err(error),
    }
}

fn unknown_outcome_error(ddl: &Ddl, table: &TableName, now: &str, after: Option<String>) -> Error {
    let shown = |definition: &str| -> String {
        let words: Vec<&str> = definition.lines().map(str::trim).collect();
        words.join(" ").chars().take(SHOWN_MAX).collect()
    };
    Error::DdlUnclear {
        gtid: ddl.gtid.to_string(),
        statement: ddl.excerpt(),
        table: table.to_string(),
        found: shown(now),
        expected: after.map_or_else(
            || {
                "the result of applying the statement to the previous \
            definition"
                    .to_owned()
            },
            |after| shown(&after),
        ),
    }
}
