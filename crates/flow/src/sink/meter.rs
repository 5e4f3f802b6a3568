//! Tracks the state of a sink flow and publishes it as `SinkStatus`.
//!
//! The receiver records arrivals and heartbeats, and the sink records commits. The publisher is independent of both, so the
//! reported lag keeps growing when the target is stalled. A single lock, held only briefly, protects the state. The meter makes
//! no decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use peer_replication::apply::{ChangeTally, CommitSizes, Group, GroupTables, RowByRowLog, WriterLimit};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{Epoch, NodeId, Seq};
use peer_replication::job::{
    Activity, CopySuspension, DurablePosition, KindGroup, LargeTransaction, LockWait, PreparedStatus, PreparedWait, SinkPhase,
    SinkStatus, TableCopyState, TableProgress,
};
use peer_replication::link::{RecentRate, WaitClock};
use peer_replication::scope::JobScope;
use peer_replication::stream::{
    BEHIND_MS, BinlogPosition, CopyRow, Ddl, LagClock, Position, Progress, TransactionId, TransactionSet, as_ms,
};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TableKind};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::byte_channel::Depth;
use crate::sink::series::SinkSeries;
use crate::sink::table_stats::TableStats;
use crate::sink::verify_feed::VerifyFeed;
use crate::timer::aligned_ticker;

/// The lag above which the copy pauses, so that streamed changes take priority. A limit near one second would let the copy stall
/// itself: the lag is measured once a second, and chunks in flight add to it.
const COPY_LAG_MAX: Duration = Duration::from_secs(10);

const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);

/// The source stream counts as unhealthy after this long without a heartbeat, which is three heartbeat intervals.
const HEALTHY_SILENCE_MAX: Duration = Duration::from_secs(3);

/// After this long without a commit, the target counts as busy with the current change. The value is chosen to exceed the
/// estimated time of a commit on a slow disk.
const BUSY_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct SinkMeter {
    started_at: Instant,
    feed: VerifyFeed,
    table_stats: TableStats,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    status: SinkStatus,
    received: TransactionSet,
    /// Transactions that need no further writes, including those that were filtered out.
    applied: TransactionSet,
    durable: Position,
    durable_seq: Seq,
    lag: LagClock,
    last_heartbeat: Option<Duration>,
    /// The source's clock at the last heartbeat, in microseconds since 1970.
    source_now_us: u64,
    prepared: Option<PreparedWait>,
    is_started: bool,
    rows: RecentRate,
    copied: RecentRate,
    commits: CommitSizes,
    row_by_row: RowByRowLog,
    /// The current long-running operation, and its start time.
    work: Option<(Activity, Duration)>,
    /// When received data began waiting for its commit; `None` if nothing is waiting. Restarting the stream does not reset it.
    waits_since: Option<Duration>,
    lock_wait: Option<LockWait>,
    queue: Depth,
    target_wait: WaitClock,
    /// Time of the last progress: a commit, or an applied part of a large transaction.
    moved_at: Duration,
    causes: BTreeMap<StallSource, Diagnostic>,
    lost_commits: Option<Diagnostic>,
    source_warning: Option<Diagnostic>,
    table_warnings: Vec<Diagnostic>,
    is_resync_pending: bool,
    /// Transactions that are applied on the target but that recent heartbeats show as uncommitted on the source, and when this
    /// was first seen.
    uncommitted: Option<(TransactionSet, Duration)>,
}

/// What keeps the job from being up to date, in order of precedence. Only the first cause is reported, because the later ones may
/// be its consequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StallSource {
    Target,
    TargetAddress,
    SourceAddress,
}

impl Default for SinkMeter {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            feed: VerifyFeed::default(),
            table_stats: TableStats::default(),
            state: Mutex::default(),
        }
    }
}

impl SinkMeter {
    /// Creates the meter. Until the first heartbeat from the source, the lag is `lag_before` plus the time since the start.
    /// `feed` receives the rows that change.
    pub fn new(lag_before: Option<Duration>, feed: VerifyFeed, table_stats: TableStats) -> Self {
        Self {
            state: Mutex::new(State {
                lag: LagClock::inheriting(lag_before),
                ..State::default()
            }),
            feed,
            table_stats,
            ..Self::default()
        }
    }

    /// Records that the fence was acquired, and the progress stored on the target.
    pub fn acquired(&self, epoch: Epoch, progress: &Progress) {
        let mut state = self.state.lock();
        state.status.epoch = epoch;
        state.is_started = !progress.is_fresh();
        state.status.source_uuid.clone_from(&progress.source_uuid);
        state.received = progress.executed.gtids().clone();
        state.applied = progress.executed.gtids().clone();
        self.feed.set_start(&state.applied);
        if state.is_started {
            self.feed.set_copy(&progress.copy);
            // Without their scope, the tables of an earlier copy would pass for the result of a pending resync.
            state.status.scope = progress.scope.as_deref().map(JobScope::digest).unwrap_or_default();
        }
        state.durable = progress.executed.clone();
        state.durable_seq = progress.seq;
        state.status.binlog_file.clone_from(&progress.position.file);
        state.status.binlog_pos = progress.position.offset;
        state.lag.forget_received();
        state.status.tables = progress.copy.iter().map(table).collect();
        state.copied.clear();
        state.set_phase();
    }

    pub fn conflicts(&self, conflicts: u64) {
        if std::mem::replace(&mut self.state.lock().status.totals.conflicts, conflicts) != conflicts {
            self.table_stats.forget_verdicts();
        }
    }

    /// Records which peer is asked to run the source task.
    pub fn source(&self, source: NodeId) {
        self.state.lock().status.source = Some(source);
    }

    /// Records why the flow is stalled. The source's next heartbeat clears it.
    pub fn set_stalled(&self, source: Option<NodeId>, reason: Diagnostic) {
        let mut state = self.state.lock();
        state.status.source = source;

        state.status.reason = Some(reason);
        state.status.has_recovered = false;
    }

    /// Sets or clears the cause of a stall. Unlike a reason set by [`Self::set_stalled`], it is not cleared by heartbeats.
    pub fn set_cause(&self, source: StallSource, cause: Option<Diagnostic>) {
        let causes = &mut self.state.lock().causes;
        match cause {
            Some(cause) => causes.insert(source, cause),
            None => causes.remove(&source),
        };
    }

    /// Records the doubt in a heartbeat. A job can be up to date with a replica that has stopped, so that is only a warning.
    pub fn set_source_doubt(&self, mut doubt: Option<Diagnostic>) {
        self.state.lock().source_warning = doubt.take_if(|doubt| doubt.code == ErrorCode::SourceReplicaStopped);
        self.set_cause(StallSource::SourceAddress, doubt);
    }

    /// Records the server that the sink has chosen from `hosts`.
    pub fn set_server(&self, server: Option<String>) {
        self.state.lock().status.server = server;
    }

    /// Replaces the warnings that the probes of the target give.
    pub fn set_site_warnings(&self, warnings: Vec<Diagnostic>) {
        self.state.lock().status.warnings = warnings;
    }

    /// See [`Sink::inherited_at`](crate::sink::Sink::inherited_at).
    pub fn set_inherited(&self, at: Option<Epoch>) {
        self.feed.set_inherited(at);
    }

    /// Records commits that reached only a former primary. The warning lasts until the task ends.
    pub fn set_lost_commits(&self, warning: Diagnostic) {
        self.state.lock().lost_commits = Some(warning);
    }

    /// Records a received batch, with its compressed and uncompressed sizes.
    pub fn batch(&self, bytes_wire: u64, bytes_raw: u64) {
        let totals = &mut self.state.lock().status.totals;
        totals.bytes_wire += bytes_wire;
        totals.bytes_raw += bytes_raw;
    }

    pub fn queued(&self, queue: Depth) {
        self.state.lock().queue = queue;
    }

    /// Records the arrival of a transaction's last part. If the transaction ends a prepared XA transaction, `prepared` is the
    /// GTID of that XA transaction.
    pub fn received(&self, gtid: &TransactionId, prepared: Option<&TransactionId>, commit_us: u64) {
        let mut state = self.state.lock();
        if state.waits_since.is_none() {
            state.waits_since = Some(self.now());
        }
        for gtid in [Some(gtid), prepared].into_iter().flatten() {
            state.received.add(gtid);
        }
        state.lag.received(commit_us);
    }

    pub fn heartbeat(&self, executed: TransactionSet, source_now_us: u64) {
        let now = self.now();
        let state = &mut *self.state.lock();
        state.last_heartbeat = Some(now);
        state.source_now_us = source_now_us;
        state.status.reason = None;
        state.status.read = executed.to_string();
        state.uncommitted = match state.uncommitted.take() {
            Some((known, since)) if !known.is_subset_of(&executed) => Some((known.subtract(&executed), since)),
            _ => Some((state.applied.subtract(&executed), now)).filter(|(ahead, _)| !ahead.is_empty()),
        };
        state.lag.heartbeat(executed, source_now_us, &state.applied, now);
    }

    /// Records the prepared XA transactions that are pending on the source.
    pub fn prepared(&self, waiting: Option<PreparedWait>) {
        self.state.lock().prepared = waiting;
    }

    /// Records how much of a large transaction is applied; `None` if it has ended or was aborted.
    pub fn set_large_transaction(&self, transaction: Option<LargeTransaction>) {
        let now = self.now();
        let state = &mut *self.state.lock();
        if transaction.is_some() {
            state.moved_at = now;
        }
        state.status.details.transaction = transaction;
        state.waits_since = state.waits_since.map(|_| now);
    }

    /// Records the start or progress of slow work on the target, such as creating tables. Pass `None` when that work, or a
    /// statement recorded by `start_statement`, has ended.
    pub fn set_activity(&self, what: Option<String>) {
        self.announce(what.map(|what| Activity::new(what.into(), false)));
    }

    /// Records the start of a schema change on the target.
    pub fn start_statement(&self, statement: Redactable) {
        self.announce(Some(Activity::new(statement, true)));
    }

    fn announce(&self, what: Option<Activity>) {
        let now = self.now();
        let state = &mut *self.state.lock();
        let since = state.work.as_ref().map_or(now, |(_, since)| *since);
        state.work = what.map(|what| (what, since));
    }

    pub fn set_writer_limit(&self, limit: Option<WriterLimit>) {
        self.state.lock().status.details.writer_limit = limit;
    }

    pub fn set_waits_for_disk(&self, waits_for_disk: bool) {
        self.state.lock().status.details.waits_for_disk = waits_for_disk;
    }

    /// Records whose locks the target is waiting for; `None` if there is no lock wait.
    pub fn lock_wait(&self, found: Option<LockWait>) {
        self.state.lock().lock_wait = found;
    }

    /// Whether work on the target has been pending for at least `BUSY_AFTER` without completing.
    pub fn is_waiting_for_target(&self) -> bool {
        let now = self.now();
        let state = self.state.lock();
        let since = state.work.as_ref().map(|(_, since)| *since).or(state.waits_since);
        since.is_some_and(|since| now.saturating_sub(since) >= BUSY_AFTER)
    }

    /// Returns whether heartbeats are arriving from the source.
    pub fn is_source_healthy(&self) -> bool {
        let now = self.now();
        self.state
            .lock()
            .last_heartbeat
            .is_some_and(|at| now.saturating_sub(at) < HEALTHY_SILENCE_MAX)
    }

    /// Records the `Progress::source_uuid` of the job's first commit.
    pub fn set_first_source(&self, source_uuid: &str) {
        source_uuid.clone_into(&mut self.state.lock().status.source_uuid);
    }

    /// Records the start of a job without saved progress. `executed` is the start position, and `copy` is what will be copied.
    pub fn started(&self, executed: &TransactionSet, copy: &[CopyRow]) {
        let incomplete = copy.iter().filter(|row| !row.is_complete());
        self.table_stats.forget_verdicts_of(incomplete.map(|row| &row.table));
        let mut state = self.state.lock();
        state.is_started = true;
        state.received.union(executed);
        state.applied.union(executed);
        self.feed.add_applied(executed);
        self.feed.set_copy(copy);
        state.status.tables = copy.iter().map(table).collect();
        state.set_phase();
    }

    /// Records whether the stream has yet to begin a requested resynchronization. Until it has, the job is not up to date.
    pub fn set_resync_pending(&self, is_pending: bool) {
        self.state.lock().is_resync_pending = is_pending;
    }

    /// Records the dropped or renamed tables whose keys are being deleted, why some topics are stale, and which may lack deletes for
    /// good.
    pub fn set_topics(&self, removed_tables: Vec<String>, stale: Option<Diagnostic>, missing_deletes: Vec<String>) {
        let state = &mut *self.state.lock();
        state.status.stale = stale;
        state.status.details.removed_tables = removed_tables;
        state.status.details.missing_deletes = missing_deletes;
    }

    /// Records the scope that was used to create and copy the target's tables.
    pub fn scope(&self, scope: Option<&JobScope>) {
        self.state.lock().status.scope = scope.map(JobScope::digest).unwrap_or_default();
    }

    pub fn set_tables(&self, tables: &[SourceTable], kind_of: impl Fn(&SourceTable) -> TableKind) {
        self.state.lock().status.details.table_kinds = KindGroup::all(tables, &kind_of);
        self.table_stats.set_tables(tables, kind_of);
    }

    /// Replaces the warnings that follow from the definitions of the job's tables.
    pub fn set_table_warnings(&self, warnings: Vec<Diagnostic>) {
        self.state.lock().table_warnings = warnings;
    }

    /// Counts changes that have been applied. The ids in `tally` are indexes into `tables`.
    pub fn count_changes(&self, tally: &ChangeTally, tables: &[SourceTable]) {
        self.table_stats.add_changes(tally, tables);
    }

    /// Records transactions that contain no changes for the job. Only their position has to be committed.
    pub fn record_empty(&self, transactions: usize, added: &TransactionSet) {
        let now = self.now();
        let state = &mut *self.state.lock();
        state.applied.union(added);
        self.feed.add_applied(added);
        state.lag.applied(transactions, &state.applied, now);
        state.record_progress(now);
        state.status.totals.transactions += transactions as u64;
    }

    /// Records a committed group. Each of its transactions was either counted earlier as `record_empty`, or is counted in
    /// `transactions`.
    pub fn committed(&self, group: Committed<'_>) {
        let now = self.now();
        let state = &mut *self.state.lock();
        state.applied.union(group.added);
        self.feed.add_applied(group.added);
        state.lag.applied(group.transactions, &state.applied, now);
        state.record_progress(now);
        state.durable.clone_from(group.durable);
        state.durable_seq = group.seq;
        state.status.totals.transactions += group.transactions as u64;
        state.status.totals.rows += group.rows;
        state.status.totals.groups += 1;
        state.status.has_recovered |= group.rows > 0;
        if let Some(position) = group.position {
            state.commits.record(now, group.transactions as u64, group.rows);
            state.status.binlog_file.clone_from(&position.file);
            state.status.binlog_pos = position.offset;
        }
    }

    /// Records that the rows of a group, or of one part of a large transaction, were written.
    pub fn written(&self, group: &Group, tables: &GroupTables) {
        let now = self.now();
        self.feed.written(group, tables);
        self.state.lock().row_by_row.record(group, tables, now);
    }

    /// Returns why the copy must wait; `None` if it can continue.
    pub fn copy_held(&self) -> Option<CopySuspension> {
        self.state.lock().copy_held(self.now())
    }

    /// Records a committed schema change. Call it before `started` and `set_tables`.
    pub fn schema_changed(&self, ddl: &Ddl) {
        self.feed.schema_changed(&ddl.gtid);
        self.table_stats.schema_changed(&ddl.steps);
    }

    pub fn copied(&self, row: &CopyRow) {
        self.feed.copied(row);
        self.table_stats.forget_verdicts_of([&row.table]);
        let mut state = self.state.lock();
        if let Some(found) = state.table(&row.table) {
            *found = table(row);
        }
        state.set_phase();
    }

    /// Forgets the data that was received but not committed, because its stream has ended.
    pub fn forget_received(&self) {
        let state = &mut *self.state.lock();
        state.received.clone_from(&state.applied);
        state.lag.forget_received();
        state.last_heartbeat = None;
        state.queue = Depth::default();
        state.prepared = None;
        state.uncommitted = None;
        state.causes.remove(&StallSource::SourceAddress);
        state.source_warning = None;
        state.status.details.transaction = None;
        state.status.details.writer_limit = None;
        state.status.details.waits_for_disk = false;
        state.work = None;
    }

    /// Returns the applied GTIDs; `None` if this flow has seen no progress.
    pub fn committed_position(&self) -> Option<String> {
        let state = self.state.lock();
        state.is_started.then(|| state.applied.to_string())
    }

    /// Returns the committed position, to be reported to the source.
    pub fn durable(&self) -> DurablePosition {
        let state = self.state.lock();
        DurablePosition {
            executed: state.durable.to_string(),
            seq: state.durable_seq.0,
        }
    }

    pub fn status(&self) -> SinkStatus {
        let now = self.now();
        let state = &mut *self.state.lock();
        state.rows.record(now, state.status.totals.rows);
        state.status.rows_per_s = state.rows.per_s().unwrap_or_default();
        state.status.copy_rows_per_s = state.copy_rate(now);
        state.status.received = state.received.to_string();
        state.status.applied = state.applied.to_string();
        state.status.seq = state.durable_seq;
        state.status.lag_ms = state.lag.lag_ms(now);
        state.status.work.now = state.activity(now);
        state
            .target_wait
            .set(now, state.queue.items > 0 || state.status.work.now.is_some());
        state.status.target_wait = state.target_wait.read(now);
        state.status.queue_bytes = state.queue.bytes as u64;
        state.status.work.waits_for = state.lock_wait.clone().filter(|_| state.status.work.now.is_some());
        state.status.copy_held = state.copy_held(now);
        state.status.details.prepared = state.prepared_status(now);
        state.status.details.commits = state.commits.recent(now);
        state.status.details.row_by_row = state.row_by_row.report(now);
        state.status.details.verification = self.feed.report();
        let mut status = state.status.clone();
        if let Some(cause) = state.cause(now) {
            status.reason = Some(cause);
        }
        status.is_stalled = status.reason.is_some() || state.is_stalled(now);
        status.caught_up = status.phase == SinkPhase::Streaming
            && !state.is_resync_pending
            && status.details.removed_tables.is_empty()
            && status.stale.is_none()
            && state.causes.is_empty()
            && state.lag.is_caught_up(now);
        status.warnings.extend(state.lost_commits.clone());
        status.warnings.extend(state.source_warning.clone());
        status.warnings.extend(state.table_warnings.clone());
        status.warnings.extend(self.feed.inherited_warning());
        status.warnings.sort_by_key(|warning| warning.code.number());
        self.feed.set_caught_up(status.caught_up);
        status
    }

    /// Publishes the status and metrics of `task` until `stop`, and then one last time.
    pub async fn publish(&self, task: &str, status: &watch::Sender<SinkStatus>, stop: CancellationToken) {
        let mut series = SinkSeries::new(task);
        let mut tick = aligned_ticker(PUBLISH_INTERVAL);
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                _ = tick.tick() => self.publish_once(status, &mut series),
            }
        }
        self.publish_once(status, &mut series);
    }

    fn publish_once(&self, status: &watch::Sender<SinkStatus>, series: &mut SinkSeries) {
        let now = self.status();
        series.update(&now);
        status.send_replace(now);
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Committed<'a> {
    pub seq: Seq,
    /// The GTIDs that this commit added.
    pub added: &'a TransactionSet,
    /// The complete position that is now stored in the progress row.
    pub durable: &'a Position,
    /// The number of added transactions that were not already counted as `record_empty`.
    pub transactions: usize,
    pub rows: u64,
    /// Binlog position at the end of the group's last transaction; `None` for a chunk of the copy.
    pub position: Option<&'a BinlogPosition>,
}

impl State {
    fn table(&mut self, name: &TableName) -> Option<&mut TableProgress> {
        self.status
            .tables
            .iter_mut()
            .find(|table| table.schema == name.schema && table.table == name.table)
    }

    /// Returns the number of rows copied per second. Streamed changes are not counted, because they do not advance the copy.
    fn copy_rate(&mut self, now: Duration) -> Option<f64> {
        if self.status.phase != SinkPhase::Copying {
            self.copied.clear();
            return None;
        }
        self.copied
            .record(now, self.status.tables.iter().map(|table| table.rows).sum());
        self.copied.per_s()
    }

    /// Returns why the copy must pause; `None` if it can continue. Pausing lets the lag fall, because streamed changes wait only
    /// for chunks that are already open, and no new chunks are opened.
    fn copy_held(&self, now: Duration) -> Option<CopySuspension> {
        let lag_ms = self.lag.lag_ms(now).filter(|_| !self.status.read.is_empty())?;
        let lag_max_ms = COPY_LAG_MAX.as_millis() as u64;
        let is_read = |table: &TableProgress| !table.state.has_all_rows();
        (lag_ms > lag_max_ms && self.status.tables.iter().any(is_read)).then_some(CopySuspension { lag_ms, lag_max_ms })
    }

    /// Returns the pending prepared transactions. Between heartbeats, their age is extrapolated with the local clock.
    fn prepared_status(&self, now: Duration) -> Option<PreparedStatus> {
        let waiting = self.prepared.as_ref()?;
        let since_heartbeat = self.last_heartbeat.map_or(Duration::ZERO, |at| now.saturating_sub(at));
        let age = Duration::from_micros(self.source_now_us.saturating_sub(waiting.prepared_us)) + since_heartbeat;
        Some(PreparedStatus {
            transactions: waiting.transactions,
            xid: waiting.xid.clone(),
            gtid: waiting.gtid.clone(),
            age_ms: as_ms(age),
        })
    }

    /// Records progress: a commit, or a transaction that turned out to be empty.
    fn record_progress(&mut self, now: Duration) {
        self.moved_at = now;
        self.waits_since = self.lag.is_waiting().then_some(now);
    }

    fn cause(&self, now: Duration) -> Option<Diagnostic> {
        let blocks_copy = |(_, since): &&(TransactionSet, Duration)| {
            self.status.phase == SinkPhase::Copying && now.saturating_sub(*since) >= BUSY_AFTER
        };
        self.causes.values().next().cloned().or_else(|| {
            let (gtids, _) = self.uncommitted.as_ref().filter(blocks_copy)?;
            Some(Diagnostic::stating(
                ErrorCode::WaitingForTransaction,
                "source",
                format!("the source has logged but not committed {gtids}; it may be waiting for a semisynchronous replica"),
                "bring the source's semisynchronous replicas back",
            ))
        })
    }

    /// Whether the job lags and has made no recent progress. A long-running operation such as a schema change counts as progress
    /// unless it is waiting for a lock.
    fn is_stalled(&self, now: Duration) -> bool {
        let runs_statement = self.work.is_some() && self.lock_wait.is_none();
        self.status.lag_ms >= Some(BEHIND_MS) && as_ms(now.saturating_sub(self.moved_at)) >= BEHIND_MS && !runs_statement
    }

    /// Returns what the target is busy with. This is the operation that the sink reported or, if there is none, a change that has
    /// been waiting for its commit for a while.
    fn activity(&self, now: Duration) -> Option<Activity> {
        let is_late = |since: &Duration| self.lag.is_waiting() && now.saturating_sub(*since) >= BUSY_AFTER;
        let (what, since) = match &self.work {
            Some((what, since)) => (what.clone(), *since),
            None => (Activity::new("writing rows".into(), false), self.waits_since.filter(is_late)?),
        };
        Some(Activity {
            for_ms: as_ms(now.saturating_sub(since)),
            ..what
        })
    }

    fn set_phase(&mut self) {
        self.status.phase = if !self.is_started {
            SinkPhase::Starting
        } else if self.status.tables.iter().any(|table| table.state != TableCopyState::Done) {
            SinkPhase::Copying
        } else {
            SinkPhase::Streaming
        };
    }
}

fn table(row: &CopyRow) -> TableProgress {
    let state = match (row.is_done, row.rows) {
        (true, _) if row.lacks_indexes => TableCopyState::Indexing,
        (true, _) => TableCopyState::Done,
        (false, _) if row.old_rows.receives_all_changes() => TableCopyState::Resyncing,
        (false, 0) => TableCopyState::Waiting,
        (false, _) => TableCopyState::Copying,
    };
    TableProgress {
        schema: row.table.schema.clone(),
        table: row.table.table.clone(),
        state,
        rows: row.rows,
        rows_estimate: row.rows_estimate,
        resync: row.old_rows.receives_all_changes().then_some(row.resync),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(last: u64) -> TransactionSet {
        TransactionSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")).expect("a valid set")
    }

    fn orders() -> TableName {
        TableName::new("shop", "orders")
    }

    fn open(rows: u64) -> CopyRow {
        CopyRow {
            rows,
            ..CopyRow::started(orders(), Some(1000))
        }
    }

    fn done(rows: u64) -> CopyRow {
        CopyRow {
            is_done: true,
            ..open(rows)
        }
    }

    #[test]
    fn p9_new_sink_reports_the_scope_of_the_stored_copy() {
        let scope = JobScope::new(vec![orders()], Default::default(), Default::default());
        let progress = Progress {
            seq: Seq(1),
            scope: Some(scope.clone().into()),
            ..Progress::default()
        };
        let meter = SinkMeter::default();
        meter.acquired(Epoch(2), &progress);
        assert_eq!(meter.status().scope, scope.digest());
    }

    fn commit(meter: &SinkMeter, last: u64, rows: u64) {
        meter.committed(Committed {
            seq: Seq(last),
            added: &set(last),
            durable: &set(last).into(),
            transactions: 1,
            rows,
            position: None,
        });
    }

    #[tokio::test(start_paused = true)]
    async fn streaming_starts_after_last_table_is_copied() {
        let meter = SinkMeter::default();
        meter.acquired(Epoch(4), &Progress::default());
        assert_eq!((meter.status().phase, meter.status().epoch), (SinkPhase::Starting, Epoch(4)));
        meter.started(&set(5), &[open(0)]);
        assert_eq!(meter.status().phase, SinkPhase::Copying);
        meter.copied(&open(10));
        meter.copied(&CopyRow {
            lacks_indexes: true,
            ..done(15)
        });
        let bare = meter.status();
        assert_eq!(
            (bare.phase, bare.tables[0].state),
            (SinkPhase::Copying, TableCopyState::Indexing)
        );
        meter.copied(&done(15));
        assert_eq!(meter.status().phase, SinkPhase::Streaming);
        assert_eq!(
            (meter.status().tables[0].rows, meter.status().tables[0].state),
            (15, TableCopyState::Done)
        );
        meter.copied(&open(0));
        let restarted = meter.status();
        assert_eq!(
            (restarted.phase, restarted.tables[0].rows, restarted.tables[0].rows_estimate),
            (SinkPhase::Copying, 0, Some(1000))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_streaming_job_is_caught_up() {
        let meter = SinkMeter::default();
        meter.acquired(Epoch(1), &Progress::default());
        meter.started(&set(5), &[open(0)]);
        meter.heartbeat(set(5), 1_000_000);
        assert!(!meter.status().caught_up);
        meter.copied(&done(1));
        assert!(meter.status().caught_up);
        meter.heartbeat(set(6), 2_000_000);
        assert!(!meter.status().caught_up);
        meter.record_empty(1, &set(6));
        assert!(meter.status().caught_up);
        assert_eq!(meter.durable().executed, "", "passed is not durable");
        commit(&meter, 6, 0);
        assert_eq!(
            meter.durable(),
            DurablePosition {
                executed: set(6).to_string(),
                seq: 6
            }
        );
    }

    #[tokio::test(start_paused = true)]
    async fn prepared_xa_does_not_block_caught_up_status() {
        let meter = SinkMeter::default();
        meter.acquired(Epoch(1), &Progress::default());
        meter.started(&set(5), &[]);
        meter.heartbeat(set(5), 9_000_000);
        meter.prepared(Some(PreparedWait {
            transactions: 2,
            xid: "X'61',X'',1".into(),
            gtid: "3e11fa47-71ca-11e1-9e33-c80aa9429562:6".into(),
            prepared_us: 4_000_000,
        }));
        tokio::time::advance(Duration::from_secs(1)).await;
        let status = meter.status();
        assert_eq!((status.caught_up, status.lag_ms), (true, Some(0)));
        let prepared = status.details.prepared.expect("one is prepared");
        assert_eq!((prepared.transactions, prepared.age_ms), (2, 6000));
        meter.prepared(None);
        let gtid = "u:7".to_owned();
        let large = LargeTransaction {
            gtid,
            rows: 9,
            bytes: 90,
        };
        meter.set_large_transaction(Some(large.clone()));
        assert_eq!(meter.status().details.transaction, Some(large));
        meter.forget_received();
        assert_eq!(meter.status().details.transaction, None, "it ended with its stream");
        assert_eq!(meter.status().details.prepared, None);
    }

    #[tokio::test(start_paused = true)]
    async fn copy_pauses_while_stream_lags() {
        let meter = SinkMeter::default();
        meter.acquired(Epoch(1), &Progress::default());
        meter.started(&set(5), &[open(0)]);
        meter.heartbeat(set(5), 1_000_000);
        assert_eq!(meter.copy_held(), None);
        for second in 1..=20 {
            tokio::time::advance(Duration::from_secs(1)).await;
            meter.heartbeat(set(6), 1_000_000 * (second + 1));
            assert_eq!(meter.copy_held().is_some(), second > 10, "after {second} s");
        }
        let held = meter.status().copy_held.expect("it is held");
        assert_eq!((held.lag_ms, held.lag_max_ms), (20_000, 10_000));
        commit(&meter, 6, 1);
        assert_eq!((meter.copy_held(), meter.status().copy_held), (None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn copy_pause_requires_active_copy() {
        let meter = SinkMeter::default();
        meter.acquired(Epoch(1), &Progress::default());
        meter.started(&set(5), &[]);
        meter.heartbeat(set(9), 1_000_000);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(meter.copy_held(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn rate_covers_recent_window() {
        let meter = SinkMeter::default();
        for second in 0..20 {
            let _ = meter.status();
            commit(&meter, second + 1, if second < 10 { 1000 } else { 0 });
            tokio::time::advance(Duration::from_secs(1)).await;
            if second == 8 {
                let rate = meter.status().rows_per_s;
                assert!((900.0..=1100.0).contains(&rate), "{rate}");
            }
        }
        assert!(meter.status().rows_per_s < 1.0);
    }

    #[tokio::test(start_paused = true)]
    async fn resumed_copy_rate_excludes_earlier_rows() {
        let meter = SinkMeter::default();
        let progress = Progress {
            seq: Seq(7),
            copy: vec![open(400)],
            ..Progress::default()
        };
        meter.acquired(Epoch(2), &progress);
        let table = meter.status().tables[0].clone();
        assert_eq!(
            (table.state, table.rows, table.rows_estimate),
            (TableCopyState::Copying, 400, Some(1000))
        );
        assert_eq!(meter.status().copy_rows_per_s, None, "nothing is known yet");
        for second in 1..=4 {
            tokio::time::advance(Duration::from_secs(1)).await;
            meter.copied(&open(400 + 50 * second));
            commit(&meter, second, 5_000);
            let _ = meter.status();
        }
        assert_eq!(meter.status().copy_rows_per_s, Some(50.0));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_target_activity_is_reported() {
        let meter = SinkMeter::default();
        meter.acquired(Epoch(1), &Progress::default());
        meter.started(&set(5), &[]);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(
            meter.status().work.now.is_none() && !meter.is_waiting_for_target(),
            "nothing is to be done"
        );
        let gtid: TransactionId = "3e11fa47-71ca-11e1-9e33-c80aa9429562:6".parse().expect("a GTID");
        meter.received(&gtid, None, 1);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(meter.status().work.now, None);
        tokio::time::advance(Duration::from_secs(3)).await;
        let wait = LockWait {
            holder: None,
            fix: "KILL 7".into(),
        };
        assert!(meter.is_waiting_for_target());
        meter.lock_wait(Some(wait.clone()));
        let busy = meter.status();
        let work = busy.work.now.expect("a change waits");
        assert_eq!(
            (&*work.what, work.for_ms, busy.work.waits_for),
            ("writing rows", 4000, Some(wait))
        );
        commit(&meter, 6, 1);
        assert_eq!((meter.status().work.now, meter.status().work.waits_for), (None, None));
        meter.start_statement("ALTER TABLE shop.orders".into());
        tokio::time::advance(Duration::from_secs(38)).await;
        let work = meter.status().work.now.expect("a schema change runs");
        assert_eq!((&*work.what, work.for_ms), ("ALTER TABLE shop.orders", 38_000));
        meter.set_activity(None);
        assert_eq!(meter.status().work.now, None);
    }

    #[tokio::test(start_paused = true)]
    async fn lagging_status_persists_until_heartbeat() {
        let meter = SinkMeter::new(Some(Duration::from_secs(60)), VerifyFeed::default(), TableStats::default());
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(meter.status().lag_ms, Some(65_000));
        meter.heartbeat(TransactionSet::default(), 1_000_000);
        assert_eq!(meter.status().lag_ms, Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn stall_reason_clears_on_heartbeat() {
        let meter = SinkMeter::default();
        let reason = Diagnostic::stating(ErrorCode::NoPeerForDatabase, "source", "no peer may run the source task", "");
        meter.set_stalled(None, reason.clone());
        assert_eq!(meter.status().reason, Some(reason));
        meter.source(NodeId("a".into()));
        assert!(meter.status().reason.is_some(), "to be asked is not to serve");
        meter.heartbeat(set(5), 1_000_000);
        assert_eq!(meter.status().reason, None);
    }
}
