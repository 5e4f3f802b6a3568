//! The target's work while online schema changes run on the source: it counts their tables, and rebuilds them
//! (docs/algorithms/ddl.md#rebuild).
//!
//! `applier` calls `advance` whenever it has caught up, so the work alternates with the stream in short steps. A rebuild never stops the
//! job: after any problem it is given up, and the swap alters the table in place. Every method except `record` requires that nothing is
//! in flight.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures_util::future::join_all;
use peer_replication::copy::ChunkSize;
use peer_replication::ddl::rebuild::{RunningChange, ghost_hash};
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::planner::{DdlRequest, RebuildStart, SchemaChange, plan};
use peer_replication::stream::{Ddl, DdlStep, Progress, ProgressEdit, RebuildPhase, TableRebuild};
use peer_schema::row::{Change, Key};
use peer_schema::sql::name::TableName;
use peer_schema::table::SchemaId;
use peer_schema::table::target_table::rebuilt_name;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::error::Error;
use crate::schema::inspect::table_exists;
use crate::session::Session;
use crate::sink::committer::Committer;
use crate::sink::ddl::rebuilt_table::{self, RebuiltTable};
use crate::sink::ddl::row_count::RowCount;
use crate::sink::ddl::runner::PlanRunner;
use crate::sink::rows::apply_session::ApplySession;
use crate::sink::tables::ddl_session::STATEMENT_TIMEOUT;
use crate::sink::target_tables::TargetTables;
use crate::sink::writer::writer_pool::WriterPool;
use crate::source::chunks::chunk_reader::{ChunkReader, KeyRange};

/// The ranges that are copied at once. The tools copy one at a time, so a target that is as fast as its source finishes first.
const CONCURRENT_RANGES: usize = 2;
/// After a slower range, the next one is smaller, however few rows it has. The stream waits for each range, and rows may be wide.
const RANGE_DURATION_MAX: Duration = Duration::from_secs(1);
/// The delay before another attempt to create or drop a table, if a backup or another session has blocked that. Each attempt stalls the
/// stream.
const RETRY_DELAY: Duration = Duration::from_mins(5);

/// What the owner keeps between two steps. All names are those of source tables.
#[derive(Debug, Default)]
pub(crate) struct OnlineChangeState {
    /// `None` for a table that cannot be counted in advance.
    counts: HashMap<TableName, Option<RowCount>>,
    /// The tables that are not rebuilt, each with the `ghost_hash` for which that was decided.
    declined: HashSet<(TableName, String)>,
    /// Finds the ends of ranges.
    reader: Option<ChunkReader>,
    range_size: ChunkSize,
    /// Whether ranges are copied one at a time, because two have blocked each other or the server has refused a connection.
    is_serial: bool,
    /// Set after a rebuilt table could not be created or dropped.
    retry_at: Option<Instant>,
    /// Whether the last step found nothing to do.
    is_idle: bool,
}

impl OnlineChangeState {
    pub(crate) fn may_have_work(&self, progress: &Progress) -> bool {
        !self.is_idle && (!progress.catalog.ghosts().is_empty() || self.retry_at.is_some())
    }

    /// Has the next step look for work again, for example because a table's copy may have ended.
    pub(crate) fn wake(&mut self) {
        self.is_idle = false;
    }

    /// Records changes that have been received.
    pub(crate) fn record(&mut self, changes: &[Change], progress: &Progress) {
        if self.counts.is_empty() {
            return;
        }
        for change in changes {
            let table = progress.tables.get(change.table().0 as usize);
            if let Some(Some(count)) = table.and_then(|table| self.counts.get_mut(&table.name)) {
                count.record(change);
            }
        }
    }
}

/// Borrowed from `Target` for one operation.
#[derive(Debug)]
pub(crate) struct OnlineChanges<'a> {
    state: &'a mut OnlineChangeState,
    committer: &'a mut Committer,
    tables: &'a mut TargetTables,
    pool: &'a mut WriterPool,
}

impl<'a> OnlineChanges<'a> {
    pub(crate) fn new(
        state: &'a mut OnlineChangeState,
        committer: &'a mut Committer,
        tables: &'a mut TargetTables,
        pool: &'a mut WriterPool,
    ) -> Self {
        Self {
            state,
            committer,
            tables,
            pool,
        }
    }

    fn progress(&self) -> &Progress {
        self.committer.committed().get()
    }

    /// Does the next step, which takes a fraction of a second. `request` holds the job's settings, and `event_count` is as in `ApplyJob`.
    pub(crate) async fn advance(&mut self, request: DdlRequest, event_count: u64) -> Result<(), Error> {
        if self.state.retry_at.take_if(|due_at| *due_at <= Instant::now()).is_some() {
            self.state.declined.clear();
            return self.remove_stale().await;
        }
        let epoch = self.committer.owner().epoch();
        let progress = self.committer.committed().get();
        for change in RunningChange::all(progress) {
            let name = change.table.name.clone();
            let target = change.table.target_name().clone();
            let hash = ghost_hash(change.ghost);
            match progress.catalog.rebuild(&name).cloned() {
                None if !self.state.declined.contains(&(name.clone(), hash.clone())) => {
                    let swap = change.expected_swap();
                    let rebuild = TableRebuild {
                        table: name,
                        target,
                        ghost_hash: hash,
                        live_hash: String::new(),
                        columns: Vec::new(),
                        phase: RebuildPhase::Unusable,
                        epoch,
                        event_count,
                    };
                    return self.begin_rebuild(rebuild, swap, request).await;
                }
                _ if !self.state.counts.contains_key(&name) => return self.begin_count(name, target).await,
                Some(rebuild) if matches!(rebuild.phase, RebuildPhase::Filling(_)) => return self.fill(rebuild).await,
                _ => {}
            }
        }
        self.state.is_idle = true;
        self.close_reader().await;
        Ok(())
    }

    async fn begin_count(&mut self, name: TableName, target: TableName) -> Result<(), Error> {
        let count = match RowCount::begin(self.committer.owner(), target).await {
            Err(error) if error.is_connection_limit() => None,
            count => Some(count?),
        };
        self.state.counts.insert(name, count);
        Ok(())
    }

    async fn begin_rebuild(&mut self, rebuild: TableRebuild, swap: Ddl, request: DdlRequest) -> Result<(), Error> {
        let mut runner = match self.open_runner().await {
            Ok(runner) => runner,
            Err(error) => return self.give_up_after(&rebuild, error).await,
        };
        let created = Box::pin(self.create(&mut runner, rebuild.clone(), &swap, &request)).await;
        self.committer.owner().close_session(runner.executor.into_session()).await?;
        let table = &rebuild.target;
        match created {
            Ok(None) => {
                info!(%table, "rebuilding the table for an online schema change");
                return Ok(());
            }
            Ok(Some(reason)) => info!(%table, reason, "the table will be altered in place when the online schema change ends"),
            Err(error) if error.is_lock_conflict() => {
                warn!(%table, %error, "the rebuild cannot begin yet");
                self.state.retry_at = Some(Instant::now() + RETRY_DELAY);
            }
            Err(error) => return self.give_up_after(&rebuild, error).await,
        }
        self.decline(&rebuild).await
    }

    /// Creates and records the rebuilt table, or returns why there is none.
    async fn create(
        &mut self,
        runner: &mut PlanRunner,
        mut rebuild: TableRebuild,
        swap: &Ddl,
        request: &DdlRequest,
    ) -> Result<Option<&'static str>, Error> {
        let planning = runner.run(self.committer, |settings, progress, facts| {
            plan(
                settings,
                &RebuildStart(SchemaChange {
                    progress,
                    ddl: swap,
                    request,
                }),
                facts,
            )
        });
        let alteration = match planning.await? {
            Ok(alteration) => alteration,
            Err(reason) => return Ok(Some(reason)),
        };
        let table = RebuiltTable::new(&alteration);
        let meta = self.committer.owner().meta().clone();
        self.save(&rebuild.table, Some(rebuild.clone())).await?;
        let Some(columns) = self
            .committer
            .with_heartbeats(table.create(runner.executor.session(), &meta))
            .await??
        else {
            return Ok(Some("the change is instant"));
        };
        rebuild.columns = columns;
        rebuild.live_hash = table.live_hash();
        rebuild.phase = RebuildPhase::Filling(None);
        self.save(&rebuild.table.clone(), Some(rebuild)).await?;
        self.state.range_size = ChunkSize::default();
        self.state.is_serial = false;
        Ok(None)
    }

    /// Copies the next ranges, and then commits the cursor.
    async fn fill(&mut self, mut rebuild: TableRebuild) -> Result<(), Error> {
        let RebuildPhase::Filling(cursor) = rebuild.phase.clone() else {
            return self.decline(&rebuild).await;
        };
        match self.copy_ranges(&rebuild.table, cursor).await {
            Ok(Some(cursor)) => rebuild.phase = RebuildPhase::Filling(Some(cursor)),
            Ok(None) => {
                info!(table = %rebuild.target, "the rebuilt table has all rows, and waits for the swap");
                rebuild.phase = RebuildPhase::Filled;
            }
            Err(error) if !self.state.is_serial && (error.is_lock_conflict() || error.is_connection_limit()) => {
                self.state.is_serial = true;
                return Ok(());
            }
            Err(error) => return self.give_up_after(&rebuild, error).await,
        }
        self.save(&rebuild.table.clone(), Some(rebuild)).await
    }

    /// Returns the last key that was copied; `None` at the end of the table.
    async fn copy_ranges(&mut self, name: &TableName, mut cursor: Option<Key>) -> Result<Option<Key>, Error> {
        let (at, _) = self.committer.committed().named(name)?;
        let table = self.tables.get(SchemaId(u32::try_from(at).unwrap_or(u32::MAX)))?.clone();
        let sql = table
            .rebuild
            .ok_or_else(|| Error::bad_row(name, "expected a rebuilt table"))?;
        // A reader that has failed is not used again.
        let mut reader = match self.state.reader.take() {
            Some(reader) => reader,
            None => ChunkReader::open(self.committer.owner().database()).await?,
        };
        let rows = self.state.range_size.rows();
        let ranges_max = if self.state.is_serial { 1 } else { CONCURRENT_RANGES };
        let began = Instant::now();
        let mut copies = Vec::new();
        for _ in 0..ranges_max.min(self.pool.connection_limit()) {
            let low = cursor;
            cursor = reader.bound(&table.sql.table().schema, low.as_ref(), rows).await?;
            let high = cursor.clone();
            copies.push((
                sql.range(&KeyRange { low, high })?,
                self.pool.connection(self.committer.owner()).await?,
            ));
            if cursor.is_none() {
                break;
            }
        }
        self.state.reader = Some(reader);
        let copying = copies.iter_mut().map(|(statements, session)| commit_all(session, statements));
        let outcomes = self.committer.with_heartbeats(join_all(copying)).await?;
        for ((_, session), outcome) in copies.into_iter().zip(&outcomes) {
            if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
                self.pool.release(session);
            }
        }
        outcomes.into_iter().collect::<Result<(), Error>>()?;
        self.state.range_size = match began.elapsed() {
            took if took > RANGE_DURATION_MAX => self.state.range_size.halved(),
            took => self.state.range_size.after(rows, 0, took),
        };
        Ok(cursor)
    }

    /// Whether `ddl` swaps a table whose rebuild has not ended. Call `fill_for` until it has.
    pub(crate) fn is_unready_for(&self, ddl: &Ddl) -> bool {
        self.rebuild_for(ddl)
            .is_some_and(|rebuild| matches!(rebuild.phase, RebuildPhase::Filling(_)))
    }

    pub(crate) async fn fill_for(&mut self, ddl: &Ddl) -> Result<(), Error> {
        match self.rebuild_for(ddl).cloned() {
            Some(rebuild) => self.fill(rebuild).await,
            None => Ok(()),
        }
    }

    fn rebuild_for(&self, ddl: &Ddl) -> Option<&TableRebuild> {
        self.progress().catalog.rebuild(ddl.swapped_table()?)
    }

    /// Makes way for `ddl`. Returns the number of rows in the table that it swaps, if they have been counted.
    pub(crate) async fn prepare_for(&mut self, ddl: &Ddl) -> Result<Option<u64>, Error> {
        if ddl.steps.iter().all(|step| matches!(step, DdlStep::Catalog(_))) {
            return Ok(None);
        }
        let own = ddl
            .swapped_table()
            .and_then(|table| self.state.counts.remove(table))
            .flatten();
        self.interrupt_counts().await?;
        match own {
            Some(count) => count.finish(self.committer).await,
            None => Ok(None),
        }
    }

    /// Removes the rebuild that `ddl` would swap in, if it was made for another ghost table.
    pub(crate) async fn remove_unfit_for(&mut self, ddl: &Ddl) -> Result<(), Error> {
        let Some(DdlStep::Swap { ghost, .. }) = ddl.steps.last() else {
            return Ok(());
        };
        let hash = self.progress().catalog.ghost(ghost).map(ghost_hash);
        match self
            .rebuild_for(ddl)
            .filter(|rebuild| Some(&rebuild.ghost_hash) != hash.as_ref())
        {
            Some(rebuild) => self.remove(&rebuild.clone()).await,
            None => Ok(()),
        }
    }

    /// Removes what belongs to no running change. Call it after each schema change and before any further write, because a rebuilt
    /// table misses the rows that statements and resynchronizations change.
    pub(crate) async fn remove_stale(&mut self) -> Result<(), Error> {
        self.state.wake();
        let running = RunningChange::all(self.progress());
        let is_stale = |rebuild: &&TableRebuild| !running.iter().any(|change| change.is_served_by(rebuild));
        let stale: Vec<TableRebuild> = self.progress().catalog.rebuilds().iter().filter(is_stale).cloned().collect();
        let running: Vec<TableName> = running.iter().map(|change| change.table.name.clone()).collect();
        self.state.declined.retain(|(table, _)| running.contains(table));
        self.cancel_counts(|table, _| !running.contains(table)).await?;
        for rebuild in stale {
            self.remove(&rebuild).await?;
        }
        Ok(())
    }

    /// Prepares for a new stream, which sends again what the last one had not committed. `event_count` is as in `ApplyJob`.
    pub(crate) async fn resume(&mut self, event_count: u64) -> Result<(), Error> {
        self.stop().await?;
        self.remove_stale().await?;
        let epoch = self.committer.owner().epoch();
        for rebuild in self.progress().catalog.rebuilds().to_vec() {
            // An earlier owner may have swapped it in.
            if !rebuild.can_continue(epoch, event_count) || !self.has_rebuilt_table(&rebuild).await? {
                self.remove(&rebuild).await?;
            } else if rebuild.epoch != epoch {
                self.save(&rebuild.table.clone(), Some(TableRebuild { epoch, ..rebuild }))
                    .await?;
            }
        }
        Ok(())
    }

    /// Ends the counts whose metadata locks could block a statement, also through foreign keys. They begin again afterwards.
    pub(crate) async fn interrupt_counts(&mut self) -> Result<(), Error> {
        self.cancel_counts(|_, count| count.is_some_and(RowCount::is_running)).await
    }

    /// Ends the counts, and closes the connections.
    pub(crate) async fn stop(&mut self) -> Result<(), Error> {
        self.close_reader().await;
        self.cancel_counts(|_, _| true).await
    }

    /// Removes all rebuilds before the job's tables change. They begin again in the next stream.
    pub(crate) async fn remove_all(&mut self) -> Result<(), Error> {
        self.stop().await?;
        for rebuild in self.progress().catalog.rebuilds().to_vec() {
            self.remove(&rebuild).await?;
        }
        Ok(())
    }

    /// Gives up the rebuild of the target table `target`, if there is one, and returns whether there was.
    pub(crate) async fn give_up(&mut self, target: &TableName, reason: &Redactable) -> Result<bool, Error> {
        let is_its_rebuild = |rebuild: &&TableRebuild| rebuild.target == *target && rebuild.phase != RebuildPhase::Unusable;
        let Some(rebuild) = self.progress().catalog.rebuilds().iter().find(is_its_rebuild).cloned() else {
            return Ok(false);
        };
        warn_given_up(&rebuild, reason);
        self.decline(&rebuild).await.map(|()| true)
    }

    /// Gives up a rebuild after `error`, unless that error concerns the job as a whole.
    async fn give_up_after(&mut self, rebuild: &TableRebuild, error: Error) -> Result<(), Error> {
        if !concerns_only_rebuild(&error) {
            return Err(error);
        }
        warn_given_up(rebuild, &error.message());
        self.decline(rebuild).await
    }

    async fn decline(&mut self, rebuild: &TableRebuild) -> Result<(), Error> {
        self.state
            .declined
            .insert((rebuild.table.clone(), rebuild.ghost_hash.clone()));
        self.remove(rebuild).await
    }

    /// Ends a recorded rebuild, and drops its tables and then its record. If the rebuilt table cannot be dropped, `advance` tries again.
    async fn remove(&mut self, rebuild: &TableRebuild) -> Result<(), Error> {
        let Some(recorded) = self.progress().catalog.rebuild(&rebuild.table).cloned() else {
            return Ok(());
        };
        self.close_reader().await;
        if recorded.phase != RebuildPhase::Unusable {
            let phase = RebuildPhase::Unusable;
            self.save(&rebuild.table, Some(TableRebuild { phase, ..recorded })).await?;
        } else if self.state.retry_at.is_some() && self.has_rebuilt_table(rebuild).await? {
            return Ok(());
        }
        match self.drop_tables(&rebuild.target).await {
            Ok(()) => self.save(&rebuild.table, None).await,
            // After the swap, foreign keys refer to the old table until it is dropped, so that cannot wait.
            Err(error) if concerns_only_rebuild(&error) && self.has_rebuilt_table(rebuild).await? => {
                warn!(table = %rebuilt_name(&rebuild.target), %error, "the rebuilt table cannot be dropped yet");
                self.state.retry_at = Some(Instant::now() + RETRY_DELAY);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    async fn drop_tables(&mut self, target: &TableName) -> Result<(), Error> {
        self.tables
            .protected()
            .check_writable(target)
            .map_err(Error::unsuitable_because)?;
        let meta = self.committer.owner().meta().clone();
        let mut session = self.connect().await?;
        let removing = rebuilt_table::remove(&mut session, &meta, target);
        let removed = self.committer.with_heartbeats(removing).await?;
        self.committer.owner().close_session(session).await?;
        removed
    }

    async fn has_rebuilt_table(&mut self, rebuild: &TableRebuild) -> Result<bool, Error> {
        table_exists(&mut *self.committer.owner().control().await?, &rebuilt_name(&rebuild.target)).await
    }

    async fn connect(&mut self) -> Result<Session, Error> {
        self.pool.close_spare(self.committer.owner()).await?;
        self.committer.owner().connect_for_schema_change().await
    }

    async fn open_runner(&mut self) -> Result<PlanRunner, Error> {
        self.pool.close_spare(self.committer.owner()).await?;
        let settings = self.tables.settings(self.committer.owner());
        PlanRunner::open(self.committer, settings).await
    }

    async fn save(&mut self, table: &TableName, rebuild: Option<TableRebuild>) -> Result<(), Error> {
        let mut catalog = self.progress().catalog.clone();
        catalog.set_rebuild(table, rebuild);
        let mut next = self.committer.committed().next();
        next.edit = Some(Box::new(ProgressEdit {
            catalog: Some(catalog),
            ..ProgressEdit::new(self.progress())
        }));
        self.committer.commit(&[], next, 0).await?;
        self.tables.follow_progress(self.committer.committed().get());
        Ok(())
    }

    async fn cancel_counts(&mut self, is_selected: impl Fn(&TableName, Option<&RowCount>) -> bool) -> Result<(), Error> {
        let selected = self
            .state
            .counts
            .extract_if(|table, count| is_selected(table, count.as_ref()));
        for count in selected.filter_map(|(_, count)| count).collect::<Vec<_>>() {
            count.cancel(self.committer.owner()).await?;
        }
        Ok(())
    }

    async fn close_reader(&mut self) {
        if let Some(reader) = self.state.reader.take() {
            reader.close().await;
        }
    }
}

fn concerns_only_rebuild(error: &Error) -> bool {
    error.disposition() == Disposition::Fatal
        || error.is_connection_limit()
        || (error.server_code().is_some() && !error.is_connection_gone())
}

fn warn_given_up(rebuild: &TableRebuild, reason: &Redactable) {
    warn!(table = %rebuild.target, %reason, "the table cannot be rebuilt, and will be altered in place when the online schema change ends");
}

/// Runs the statements in one transaction. It needs no fence, because the next owner kills the session and repeats the range.
async fn commit_all(session: &mut ApplySession, statements: &[String]) -> Result<(), Error> {
    for sql in statements {
        if let Err(error) = session.session().execute_one(sql.as_bytes(), STATEMENT_TIMEOUT).await {
            if !error.is_connection_gone() {
                session.rollback().await?;
            }
            return Err(error);
        }
    }
    session.session().execute("COMMIT").await.map(drop)
}
