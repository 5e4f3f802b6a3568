//! Answers the planner's questions about the target (docs/algorithms/planner.md#facts).

use std::collections::BTreeSet;

use mysql_async::prelude::Queryable;
use peer_replication::ids::JobId;
use peer_replication::planner::{Halt, Notice, PlannerEvent, Question, RowProbe, TargetFacts, TargetSettings, plan};
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::ownership::journal::{self, Marker};
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::notices;
use crate::sink::tables::ddl_session::STATEMENT_TIMEOUT;
use crate::sink::tables::shared;

/// Adds the answers to `facts`. The session must use autocommit. A search, a count or a checksum may take long.
pub(crate) async fn read(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    questions: &BTreeSet<Question>,
    facts: &mut TargetFacts,
) -> Result<(), Error> {
    let mut written = Vec::new();
    let mut sought = Vec::new();
    for question in questions {
        match question {
            Question::Lock(table) => {
                shared::lock_definition(session, table).await?;
                facts.lock(table);
            }
            Question::Journal => facts.journal = Some(journal::pending(session, meta, job).await?),
            Question::IsRenamed => facts.is_renamed = Some(Marker::new(meta, job).is_renamed(session).await?),
            Question::SharedTables => facts.shared_tables = Some(notices::read(Notice::SharedTable, session, meta, job).await?),
            Question::FoldsNames => facts.folds_names = Some(inspect::folds_names(session).await?),
            Question::Writers(table) => written.push(table.clone()),
            Question::Exists(table) => sought.push(table.clone()),
            Question::Definition(table) => facts.table_mut(table).definition = Some(inspect::definition(session, table).await?),
            Question::Search(table, search) => {
                let has_rows = find_rows(session, table, search).await?;
                facts.table_mut(table).searches.push((search.clone(), has_rows));
            }
            Question::RowCount(table) => facts.table_mut(table).row_count = Some(count_rows(session, table).await?),
            Question::Checksum(table) => facts.table_mut(table).checksum = Some(checksum(session, table).await?),
        }
    }
    let writers = shared::writers_of(session, meta, job, &written).await?;
    for table in &written {
        facts.table_mut(table).writers = Some(writers.get(&table.folded()).cloned().unwrap_or_default());
    }
    let existing = inspect::collations(session, &sought).await?;
    for table in &sought {
        let found = facts.table_mut(table);
        found.exists = Some(existing.contains_key(table));
        // A view has no collation.
        found.is_view = existing.get(table).is_some_and(Option::is_none);
    }
    Ok(())
}

/// Returns the outcome of an event that has no steps.
pub(crate) async fn consult<E: PlannerEvent + Sync>(
    session: &mut Session,
    meta: &Meta,
    settings: &TargetSettings,
    event: &E,
) -> Result<E::Outcome, Error>
where
    E::Outcome: Send,
{
    let mut facts = TargetFacts::default();
    loop {
        match plan(settings, event, &facts) {
            Ok(plan) => return Ok(plan.outcome),
            Err(Halt::Ask(questions)) => Box::pin(read(session, meta, &settings.job, &questions, &mut facts)).await?,
            Err(Halt::Stop(diagnostic) | Halt::Pause { diagnostic, .. }) => return Err(Error::stopped(diagnostic)),
        }
    }
}

/// To find uncommitted rows, it reads the table twice instead of locking rows.
async fn find_rows(session: &mut Session, table: &TableName, search: &RowProbe) -> Result<bool, Error> {
    let condition = search.rows.sql();
    let has_committed_rows = has_rows_where(session, table, &condition).await?;
    if has_committed_rows || !search.includes_uncommitted {
        return Ok(has_committed_rows);
    }
    session.execute("SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED").await?;
    has_rows_where(session, table, &condition).await
}

pub(crate) async fn has_rows_where(session: &mut Session, table: &TableName, condition: &str) -> Result<bool, Error> {
    let sql = format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", quote::base_table(table));
    let searching = session.with_timeout(STATEMENT_TIMEOUT, "a search for rows", async |conn| {
        conn.query_first::<u8, _>(sql).await
    });
    Ok(searching.await?.is_some())
}

pub(crate) async fn count_rows(session: &mut Session, table: &TableName) -> Result<u64, Error> {
    let sql = format!("SELECT COUNT(*) FROM {}", quote::base_table(table));
    let counting = session.with_timeout(STATEMENT_TIMEOUT, "a count of rows", async |conn| {
        conn.query_first::<u64, _>(sql).await
    });
    Ok(counting.await?.unwrap_or_default())
}

async fn checksum(session: &mut Session, table: &TableName) -> Result<u64, Error> {
    let sql = format!("CHECKSUM TABLE {}", quote::table(table));
    let reading = session.with_timeout(STATEMENT_TIMEOUT, "the checksum of a table", async |conn| {
        conn.query_first::<(String, Option<u64>), _>(sql).await
    });
    Ok(reading.await?.and_then(|(_, checksum)| checksum).unwrap_or_default())
}
