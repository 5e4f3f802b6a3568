//! The rows of a chunk in an open transaction: by LOAD DATA where that stores exactly the same values, else by INSERT. A
//! table with generated columns or functional indexes gets row events (`row_events`).
//!
//! Used by `commit_queue`. Commits nothing and keeps nothing.

use crate::core::stream::item::Chunk;
use crate::mysql::error::Error;
use crate::mysql::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::mysql::sink::rows::load_data::{self, LOAD_BYTES, Loaded};
use crate::mysql::sink::rows::statement::{STATEMENT_ROWS_MAX, StatementLimits, TableSql};
use crate::mysql::sink::target_tables::TargetTable;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadOutcome {
    /// It was not tried, or all rows were written as they are.
    Fine,
    /// Some row was not stored exactly, so the table should use INSERT from now on.
    Refused,
}

/// Writes the rows behind `mark`. After an error some of them may be in the open transaction.
pub(crate) async fn write(
    session: &mut ApplySession,
    table: &TargetTable,
    chunk: &Chunk,
    mark: Option<&str>,
) -> Result<LoadOutcome, GroupFailure> {
    let mut load_outcome = LoadOutcome::Fine;
    if table.needs_row_events() {
        if !session.takes_row_events().await.map_err(GroupFailure::Other)? {
            return Err(GroupFailure::NEEDS_REPLAY);
        }
    } else if table.is_loadable
        && let Some(statement) = load_data::statement(&table.sql)
        && session.takes_load_data().await.map_err(GroupFailure::Other)?
    {
        session.execute_marked(mark, &[]).await?;
        match load(session, &table.sql, chunk, &statement).await {
            Ok(true) => return Ok(LoadOutcome::Fine),
            Err(error) if error.is_connection_gone() || matches!(error, Error::BadRow { .. }) => {
                return Err(GroupFailure::Other(error));
            }
            // INSERT tells what is wrong, if anything is.
            _ => session.rollback().await.map_err(GroupFailure::Other)?,
        }
        load_outcome = LoadOutcome::Refused;
    }
    session.execute_marked(mark, &[]).await?;
    insert(session, table, chunk).await?;
    Ok(load_outcome)
}

/// Runs LOAD DATA and returns whether every row was stored exactly. With LOCAL the server continues after a bad row instead of
/// failing.
async fn load(session: &mut ApplySession, table: &TableSql, chunk: &Chunk, statement: &str) -> Result<bool, Error> {
    let (mut values, mut at) = (Vec::new(), 0);
    while at < chunk.rows.len() {
        let (mut text, from) = (Vec::with_capacity(LOAD_BYTES + (LOAD_BYTES >> 3)), at);
        while at < chunk.rows.len() && text.len() < LOAD_BYTES {
            load_data::push_row(&mut text, table, &chunk.rows[at], &mut values)?;
            at += 1;
        }
        let expected = Loaded {
            rows: (at - from) as u64,
            warnings: 0,
        };
        if load_data::load(session.session(), statement, text).await? != expected {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn insert(session: &mut ApplySession, table: &TargetTable, chunk: &Chunk) -> Result<(), GroupFailure> {
    let limits = StatementLimits {
        rows: STATEMENT_ROWS_MAX,
        ..session.limits()
    };
    // Piece by piece: the text of a whole chunk is several times its rows.
    for rows in chunk.rows.chunks(STATEMENT_ROWS_MAX) {
        let statements = table.insert(chunk.table, rows, limits).map_err(GroupFailure::Other)?;
        session.execute(&statements).await?;
    }
    Ok(())
}
