//! Writes the rows of a chunk in an open transaction. Row events are preferred (`row_events`). The second choice is LOAD DATA,
//! provided that it stores exactly the same values, and the fallback is INSERT.
//!
//! Used by `queued_transaction`. This module is stateless and never commits.

use std::collections::HashMap;

use peer_replication::stream::Chunk;
use peer_schema::row::Row;
use peer_schema::table::SchemaId;

use crate::error::Error;
use crate::schema::base_table::write_lock;
use crate::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::sink::rows::load_data::{self, LOAD_BYTES, LoadResult};
use crate::sink::rows::statement::{STATEMENT_ROWS_MAX, StatementLimits, TableSql};
use crate::sink::rows::written_tables::WriteFormat;
use crate::sink::start_over::WriteHalt;
use crate::sink::target_tables::WritableTable;

/// Maximum number of rows whose SQL statements are held in memory at once.
const PIECE_ROWS: usize = 4 * STATEMENT_ROWS_MAX;
/// Even one row is sent as a row event if possible, because SQL rejects invalid strings that an older source may have stored.
const EVENT_ROWS_MIN: usize = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadOutcome {
    /// LOAD DATA was not tried, or stored all rows exactly.
    Fine,
    /// Some row was not stored exactly, so the table should use INSERT from now on.
    Refused,
}

/// Writes the origin mark `mark`, then the chunk's rows. After an error, the open transaction may contain some of the rows.
pub(crate) async fn write(
    session: &mut ApplySession,
    table: &WritableTable,
    chunk: &Chunk,
    mark: Option<&str>,
) -> Result<LoadOutcome, GroupFailure> {
    let mut load_outcome = LoadOutcome::Fine;
    if table.needs_row_events() || table.prefers_row_events() {
        if !session.accepts_row_events().await.map_err(GroupFailure::Other)? {
            return Err(GroupFailure::NEEDS_REPLAY);
        }
    } else if table.is_loadable
        && let Some(statement) = load_data::statement(&table.sql)
        && session.accepts_load_data().await.map_err(GroupFailure::Other)?
    {
        session.execute_marked(mark, &[]).await?;
        match load(session, &table.sql, chunk, &statement).await {
            Ok(true) => return Ok(LoadOutcome::Fine),
            Err(WriteHalt::Failed(error)) if error.is_connection_gone() || matches!(error, Error::BadRow { .. }) => {
                return Err(GroupFailure::Other(error));
            }
            // If there is a real problem, INSERT will report it.
            _ => session.rollback().await.map_err(GroupFailure::Other)?,
        }
        load_outcome = LoadOutcome::Refused;
    }
    session.execute_marked(mark, &[]).await?;
    insert(session, table, chunk).await?;
    Ok(load_outcome)
}

/// Like `write`, for small chunks. Their statements share packets, and LOAD DATA is not used, because its failure would roll back
/// the other chunks.
pub(crate) async fn write_batch(
    session: &mut ApplySession,
    tables: &HashMap<SchemaId, WritableTable>,
    chunks: &[Chunk],
    mark: Option<&str>,
) -> Result<LoadOutcome, GroupFailure> {
    let has_events = tables
        .values()
        .any(|table| table.needs_row_events() || table.prefers_row_events());
    if has_events && !session.accepts_row_events().await.map_err(GroupFailure::Other)? {
        return Err(GroupFailure::NEEDS_REPLAY);
    }
    let mut statements = Vec::new();
    for chunk in chunks {
        let inserts = tables[&chunk.table].insert(chunk.table, &chunk.rows, EVENT_ROWS_MIN, session.limits());
        statements.extend(inserts.map_err(GroupFailure::Other)?);
    }
    session.execute_marked(mark, &statements).await?;
    Ok(LoadOutcome::Fine)
}

/// Returns the approximate bytes of memory that a chunk holds.
pub(crate) fn weight(chunk: &Chunk) -> u64 {
    chunk.rows.iter().map(Row::memory_bytes).sum()
}

/// Runs LOAD DATA and returns whether every row was stored exactly. With LOCAL the server continues after a bad row instead of
/// failing.
async fn load(session: &mut ApplySession, table: &TableSql, chunk: &Chunk, statement: &str) -> Result<bool, WriteHalt> {
    session.record_write(table.table(), WriteFormat::LoadData);
    let locked = session.session().execute(write_lock(table.name())).await;
    locked.map_err(|error| error.with_table(table.name()))?;
    let mut values = Vec::new();
    let mut at = 0;
    while at < chunk.rows.len() {
        let mut text = Vec::with_capacity(LOAD_BYTES + (LOAD_BYTES >> 3));
        let from = at;
        while at < chunk.rows.len() && text.len() < LOAD_BYTES {
            load_data::push_row(&mut text, table, &chunk.rows[at], &mut values)?;
            at += 1;
        }
        let expected = LoadResult {
            rows: (at - from) as u64,
            warnings: 0,
        };
        if load_data::load(session.session(), statement, text).await? != expected {
            return Ok(false);
        }
    }
    session.check_written_tables().await?;
    Ok(true)
}

async fn insert(session: &mut ApplySession, table: &WritableTable, chunk: &Chunk) -> Result<(), GroupFailure> {
    let limits = StatementLimits {
        rows: STATEMENT_ROWS_MAX,
        ..session.limits()
    };
    // Work in pieces, because the SQL for a whole chunk is several times the size of its rows.
    for rows in chunk.rows.chunks(PIECE_ROWS) {
        let statements = table
            .insert(chunk.table, rows, EVENT_ROWS_MIN, limits)
            .map_err(GroupFailure::Other)?;
        session.execute(&statements).await?;
    }
    Ok(())
}
