//! Applies a change in the job's set of tables to the target (docs/algorithms/copy.md#scope).
//!
//! `target` drives this once everything before the change is committed. First the missing tables are created, which is harmless
//! even if the owner then crashes. Then one fenced transaction commits the new scope, the definitions and what is to be copied.
//! Rows are removed only after that. A table that must be emptied or recreated stays marked in the job's progress until that is
//! done, so that the next owner can finish the work.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::core::copy::deferred_index::deferred_indexes;
use crate::core::ids::Seq;
use crate::core::schema::compare::is_unchanged;
use crate::core::stream::progress::{CopyRow, ExistingRowsAction};
use crate::core::stream::schema_change::Replacement;
use crate::core::stream::scope_change::ScopeChange;
use crate::core::table::compatibility;
use crate::core::table::schema::{TableName, TableSchema, TableState};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::schema::inspect::{self, table_exists};
use crate::mysql::sink::committed_progress::NextProgress;
use crate::mysql::sink::committer::Committer;
use crate::mysql::sink::ddl::pending_indexes::drop_plain_indexes;
use crate::mysql::sink::ddl::{foreign_keys, staging};
use crate::mysql::sink::rows::apply_session::STRICT;
use crate::mysql::sink::table_manager::TableManager;
use crate::mysql::sink::tables::{create, ddl_session, shared, triggers};
use crate::mysql::sink::target_tables::TargetTables;

/// Maximum time that `TRUNCATE` waits for its lock, in seconds, before the table is emptied row by row instead. Readers of the
/// table are blocked during this wait.
const TRUNCATE_WAIT_S: u32 = 1;
/// Interval between attempts to truncate a table while it is being emptied row by row.
const TRUNCATE_INTERVAL: Duration = Duration::from_secs(10);
/// Number of rows deleted per transaction when a table is emptied row by row. Estimated to take a second or two.
const EMPTIED_ROWS: u64 = 20_000;
/// Interval between heartbeats during a series of short queries. Other peers may take over the job after 3 s without a heartbeat.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The normal lock wait timeout of the session in seconds, as set by `apply_session`.
const LOCK_WAIT_S: u32 = 10;

/// Sends the owner's heartbeats during work that consists of many short steps.
#[derive(Debug)]
struct KeepAlive {
    at: Instant,
}

impl KeepAlive {
    fn new() -> Self {
        Self { at: Instant::now() }
    }

    /// Sends a heartbeat if one is due. Call it between steps, while no row is being written.
    async fn ping_if_due(&mut self, committer: &mut Committer) -> Result<(), Error> {
        if self.at.elapsed() >= KEEPALIVE_INTERVAL {
            committer.owner().send_heartbeat().await?;
            self.at = Instant::now();
        }
        Ok(())
    }
}

/// Creates the missing tables, then commits the scope change. The scope change is the last item of the current stream.
pub(crate) async fn run(change: &ScopeChange, committer: &mut Committer, registry: &mut TargetTables) -> Result<Seq, Error> {
    let before = committer.committed().get().clone();
    let mut after: Vec<TableSchema> = before.tables.clone();
    after.retain(|table| !change.affects(&table.name));
    let mut present: Vec<TableSchema> = after.iter().map(|table| table.on_target().into_owned()).collect();
    after.extend(change.copied.iter().map(|by| by.table.clone()));
    let names: Vec<TableName> = change.copied.iter().map(|by| by.table.target_name().clone()).collect();
    for name in &names {
        registry.protected().check_writable(name).map_err(Error::unsuitable)?;
    }
    triggers::require_privilege(committer.owner(), &names).await?;
    let mut copy = Vec::new();
    let mut change = change.clone();
    ddl_session::relax_checks(committer.session().session()).await?;
    let mut alive = KeepAlive::new();
    let is_kept = |table: &TableSchema| {
        change
            .copied
            .iter()
            .any(|by| by.table.name == table.name && by.table.target_name() == table.target_name())
    };
    let is_given_up = |table: &&TableSchema| table.state.is_staged && change.affects(&table.name) && !is_kept(table);
    let given_up: Vec<TableSchema> = before.tables.iter().filter(is_given_up).cloned().collect();
    for by in &mut change.copied {
        by.table.state = TableState::default();
        by.table.choose_plain_columns(committer.session().session().flavor().server());
        alive.ping_if_due(committer).await?;
        let known = before.tables.iter().find(|table| table.name == by.table.name);
        let row = match known.filter(|known| known.target_name() == by.table.target_name()) {
            Some(known) => prepare_recopy(by, known, &after, committer).await,
            None => initial_copy_row(by, &after, &mut present, committer, registry).await,
        };
        copy.push(row?);
    }
    committer.execute(STRICT).await?;
    let made = copy.iter().filter(|row: &&CopyRow| row.old_rows.is_none());
    let made: Vec<TableName> = made.map(|row| row.table.clone()).collect();
    let mut progress = change.progress_after(before, copy);
    progress.seq = progress.seq.next();
    let seq = committer.commit(&[], NextProgress::replace(progress), 0).await?;
    for table in &given_up {
        let meta = committer.owner().meta().clone();
        staging::detach(committer.session().session(), &meta, table).await?;
    }
    TableManager::new(committer, registry).register_tables().await?;
    drop_plain_indexes(&made, committer).await?;
    info!(
        copied = change.copied.len(),
        leaving = change.leaving.len(),
        "tables of the job changed"
    );
    Ok(seq)
}

fn row_of(by: &Replacement) -> CopyRow {
    CopyRow {
        since: by.since.clone(),
        ..CopyRow::started(by.table.name.clone(), by.rows_estimate)
    }
}

/// Returns the initial copy progress row for a table that this job has not yet written to on the target.
async fn initial_copy_row(
    by: &mut Replacement,
    tables: &[TableSchema],
    present: &mut Vec<TableSchema>,
    committer: &mut Committer,
    registry: &mut TargetTables,
) -> Result<CopyRow, Error> {
    let made = TableManager::new(committer, registry)
        .create_table(tables, &mut by.table, true, present)
        .await?;
    Ok(CopyRow {
        old_rows: made.old_rows,
        lacks_indexes: made.is_new && !deferred_indexes(&by.table.on_target(), by.rows_estimate).is_empty(),
        ..row_of(by)
    })
}

/// Returns the copy progress row for a table that already contains rows from this job. If the table's earlier copy is complete,
/// `by` is marked so that the new copy uses a staging table.
async fn prepare_recopy(
    by: &mut Replacement,
    known: &TableSchema,
    tables: &[TableSchema],
    committer: &mut Committer,
) -> Result<CopyRow, Error> {
    let meta = committer.owner().meta().clone();
    let job = committer.owner().job().clone();
    if committer.owner().has_loop_guard() {
        return Err(shared::two_way_resync_error(known));
    }
    // The table counts as shared if the old or the new spec says that others write to it.
    let asked = if shared::is_merged(known) { known } else { &by.table };
    if let Some(other) = shared::other_owner(committer.owner().control(), &meta, &job, tables, asked).await? {
        return Err(shared::reset_refused(asked, &other));
    }
    let table = by.table.on_target().into_owned();
    let session = committer.owner().control();
    let is_fit = table_exists(session, &table.name).await? && create::differences(session, &table).await?.is_empty();
    // If a user has extended the target table, the table keeps its definition. If it is unchanged since the job created it, it
    // gets the job's current definition.
    let before = known.live_target_definition();
    let has_other_definition = before.columns != table.columns || !is_unchanged(&before.definition, &table.definition);
    let found = inspect::known_columns(session, std::slice::from_ref(&table.name)).await?;
    let is_as_made = found
        .get(&table.name)
        .is_some_and(|found| !compatibility::is_wider(&before.columns, found));
    let is_archive = known.is_archive() && by.table.is_archive();
    let old_rows = if is_archive && is_fit && table.key.is_some() {
        ExistingRowsAction::Merged
    } else if is_archive {
        return Err(archive_loss_error(known));
    } else if !is_fit || known.state.is_staged || has_other_definition && is_as_made {
        ExistingRowsAction::Dropped
    } else {
        ExistingRowsAction::Emptied
    };
    // Missing indexes are built once all rows are copied, unless the table is recreated first.
    let copy = &committer.committed().get().copy;
    let lacks_indexes = copy.iter().any(|row| row.table == known.name && row.lacks_indexes);
    let is_complete = copy.iter().all(|row| row.table != known.name || row.is_done);
    by.table.state.is_staged = old_rows.needs_clearing() && (is_complete || known.state.is_staged);
    Ok(CopyRow {
        old_rows,
        lacks_indexes: lacks_indexes && old_rows != ExistingRowsAction::Dropped,
        ..row_of(by)
    })
}

fn archive_loss_error(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: format!("table {} on the target", table.target_name()),
        found: "rows that the source has deleted; they cannot be merged with the new copy, because the table has no key or has \
            different columns"
            .into(),
        expected: "a table that can be merged with the new copy by key".into(),
        fix: "alter the target table to match the source's definition, then run `peer restart`; or undo the update with `peer \
              revert`"
            .into(),
    }
}

/// Prepares tables for their copy by emptying them, recreating them or creating their staging tables, as needed. If `stop`
/// interrupts this, the job's progress still records the remaining work.
pub(crate) async fn clear_tables(
    committer: &mut Committer,
    registry: &mut TargetTables,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let is_due = |(_, row): &(usize, &CopyRow)| row.old_rows.needs_clearing();
    let copy = committer.committed().get().copy.iter().enumerate();
    let due: Vec<(usize, CopyRow)> = copy.filter(is_due).map(|(at, row)| (at, row.clone())).collect();
    let mut cleared = Vec::new();
    let mut alive = KeepAlive::new();
    for (at, row) in &due {
        alive.ping_if_due(committer).await?;
        let table = committer.committed().on_target(&row.table)?;
        let is_staged = committer.committed().named(&row.table)?.1.state.is_staged;
        registry.protected().check_writable(&table.name).map_err(Error::unsuitable)?;
        let lacks_indexes = match row.old_rows {
            _ if stop.is_cancelled() => break,
            _ if is_staged && (row.old_rows == ExistingRowsAction::Dropped || !is_usable(&table, committer).await?) => {
                recreate(row, committer).await?;
                false
            }
            ExistingRowsAction::Dropped => {
                recreate(row, committer).await?;
                !deferred_indexes(&table, row.rows_estimate).is_empty()
            }
            _ if empty(&table.name, committer, stop).await? => row.lacks_indexes,
            _ => break,
        };
        let mut next = committer.committed().next();
        next.copied = Some((
            *at,
            CopyRow {
                old_rows: ExistingRowsAction::None,
                lacks_indexes,
                ..row.clone()
            },
        ));
        committer.commit_after_clearing(next).await?;
        info!(table = %row.table, how = ?row.old_rows, "the target table is ready for the copy");
        cleared.push(row);
    }
    if !cleared.is_empty() {
        let changed = cleared
            .iter()
            .map(|row| Ok(committer.committed().named(&row.table)?.0))
            .collect::<Result<Vec<_>, Error>>()?;
        TableManager::new(committer, registry).refresh_tables(&changed).await?;
        let remade = cleared.into_iter().filter(|row| row.old_rows == ExistingRowsAction::Dropped);
        let remade: Vec<TableName> = remade.map(|row| row.table.clone()).collect();
        drop_plain_indexes(&remade, committer).await?;
    }
    Ok(())
}

/// Whether the staging table exists and has a definition that is compatible with the copied rows.
async fn is_usable(staging: &TableSchema, committer: &mut Committer) -> Result<bool, Error> {
    let session = committer.owner().control();
    Ok(table_exists(session, &staging.name).await? && create::differences(session, staging).await?.is_empty())
}

/// Creates the empty table or staging table that a copy fills.
async fn recreate(row: &CopyRow, committer: &mut Committer) -> Result<(), Error> {
    let meta = committer.owner().meta().clone();
    let table = committer.committed().named(&row.table)?.1.clone();
    let parents = table.definition.parents();
    let is_related = |other: &&TableSchema| parents.contains(&&other.name) || other.definition.parents().contains(&&table.name);
    let present: Vec<TableSchema> = committer
        .committed()
        .get()
        .tables
        .iter()
        .filter(is_related)
        .map(|table| table.on_target().into_owned())
        .collect();
    let session = committer.session().session();
    ddl_session::relax_checks(session).await?;
    let filled = table.on_target();
    create::drop_table(session, &meta, &filled.name).await?;
    foreign_keys::update_referenced_columns(session, &present, table.target_name(), &filled.name).await?;
    if table.state.is_staged {
        staging::create(session, &table, row.old_rows == ExistingRowsAction::Emptied, &present).await?;
    } else {
        create::create_table(session, &filled, &present).await?;
    }
    session.execute(STRICT).await.map(drop)
}

/// Empties a table. If another session is reading the table, the rows are deleted in batches. Each batch is committed together
/// with the job's progress, except for the last batch, which the caller commits. Returns false if interrupted by `stop`.
async fn empty(name: &TableName, committer: &mut Committer, stop: &CancellationToken) -> Result<bool, Error> {
    let table = quote::table(name);
    let delete = format!("DELETE FROM {table} LIMIT {EMPTIED_ROWS}");
    let mut alive = KeepAlive::new();
    let mut truncate_at = Instant::now();
    while !stop.is_cancelled() {
        alive.ping_if_due(committer).await?;
        if Instant::now() >= truncate_at {
            match truncate(&table, committer).await {
                Err(error) if error.is_lock_conflict() => truncate_at = Instant::now() + TRUNCATE_INTERVAL,
                outcome => return outcome.map(|()| true),
            }
        }
        let next = committer.committed().next();
        committer.write_origin_mark(&next).await?;
        if committer.execute(&delete).await? < EMPTIED_ROWS {
            return Ok(true);
        }
        committer.commit(&[], next, 0).await?;
    }
    Ok(false)
}

async fn truncate(quoted_table: &str, committer: &mut Committer) -> Result<(), Error> {
    let session = committer.session().session();
    let sql = format!("SET SESSION lock_wait_timeout = {TRUNCATE_WAIT_S}");
    session.execute(sql).await?;
    let truncated = session.execute(format!("TRUNCATE TABLE {quoted_table}")).await;
    let sql = format!("SET SESSION lock_wait_timeout = {LOCK_WAIT_S}");
    session.execute(sql).await?;
    truncated.map(drop)
}
