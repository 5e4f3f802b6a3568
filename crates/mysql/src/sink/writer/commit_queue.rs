//! Target transactions that execute concurrently and commit in order (docs/algorithms/fenced-commit.md#parallel).
//!
//! `target` keeps the queue, and `applier` feeds it with copy chunks. When the job lags behind the source, `applier` also feeds
//! it with groups. Each transaction has its own connection. A group first writes the rows that no other group in flight touches.
//! It writes its remaining rows after its predecessor has committed, so transactions rarely wait for each other's locks.
//! Consecutive chunks belong to one state of the source and share no key (docs/algorithms/copy.md). Groups and chunks are never
//! in flight together.
//!
//! While the target waits for its disk, one large group is in flight instead, and the other connections read its pages ahead.
//!
//! When a transaction fails, all later ones are rolled back and `writer` applies them again one by one, because the failure may
//! be due to the parallel execution alone.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use peer_flow::join::unwrap_join;
use peer_replication::apply::dependencies::{self, Schedule, WriteSet};
use peer_replication::apply::read_ahead::{DiskWatch, SLICE_ROWS};
use peer_replication::apply::{Completion, Concurrency, ConnectionRefusals, Group, RowCheck, TableEffect, WriterLimit};
use peer_replication::ids::Seq;
use peer_replication::job::{ApplySpec, ThreadLimit};
use peer_replication::stream::{Chunk, CopyRow};
use peer_schema::table::SchemaId;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, debug, info};

use crate::error::Error;
use crate::server_load::ServerLoad;
use crate::sink::committed_progress::{CommittedProgress, NextProgress, copied};
use crate::sink::committer::{CommitFrame, Committer};
use crate::sink::owner::Owner;
use crate::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::sink::rows::chunk_rows::{self, LoadOutcome};
use crate::sink::rows::statement::CheckedStatement;
use crate::sink::target_tables::{GROUP_ROWS_MIN, TargetTable, TargetTables, group_statements};
use crate::sink::writer::TransactionWriter;
use crate::sink::writer::read_ahead::{self, PageReaders, ReadAhead};

/// Time between two samples of the target's load.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failures after which groups are applied serially for a while (docs/algorithms/fenced-commit.md).
const GROUP_FAILURES_MAX: u32 = 2;
/// Number of groups that are applied serially after `GROUP_FAILURES_MAX` consecutive failures.
const SERIAL_GROUPS: u32 = 1_000;
/// The number of chunks that are applied serially after a chunk was rejected (guess).
const SERIAL_CHUNKS: u32 = 50;
/// Idle time after which a connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub enum Work {
    /// Whole transactions of the source.
    Group(Group),
    /// One chunk of the copy or several small ones of different tables, and the empty transactions that preceded them.
    Chunks(Vec<Chunk>, Option<Group>),
}

impl Work {
    /// Returns the approximate bytes of memory that the work holds.
    fn weight(&self) -> u64 {
        match self {
            Self::Group(group) => group.weight(),
            Self::Chunks(chunks, _) => chunks.iter().map(chunk_rows::weight).sum(),
        }
    }
}

#[derive(Debug)]
pub struct CompletedWork {
    pub seq: Seq,
    pub work: Work,
}

/// The state kept for a transaction while its task runs.
#[derive(Debug)]
struct Ticket {
    writes: WriteSet,
    /// The job's progress once this work is committed.
    next: NextProgress,
    weight: u64,
    /// The connections that read ahead for this work.
    readers: usize,
}

#[derive(Debug)]
struct InFlight {
    task: AbortOnDropHandle<FinishedTask>,
    is_committed: watch::Receiver<bool>,
    ticket: Ticket,
}

/// A transaction whose task has ended, with its connection.
#[derive(Debug)]
struct FinishedTask {
    session: ApplySession,
    work: Work,
    outcome: TransactionOutcome,
}

#[derive(Debug)]
enum TransactionOutcome {
    /// The transaction was committed. Includes the duration of the COMMIT.
    Committed(LoadOutcome, Duration),
    /// This transaction or an earlier one failed.
    RolledBack,
    Lost(Error),
}

/// Tracks the period after a failure during which transactions of one kind are applied one by one. In parallel, the next
/// transaction would often fail for the same reason, and every failed transaction has to be executed twice.
#[derive(Debug, Default)]
struct SerialFallback {
    /// Failures since the last successful commit from the queue.
    failures: u32,
    /// Transactions that remain to be applied serially.
    serial_count: u32,
}

impl SerialFallback {
    fn failed(&mut self, failures_max: u32, serial_count: u32) {
        self.failures += 1;
        if self.failures >= failures_max {
            (self.failures, self.serial_count) = (0, serial_count);
        }
    }
}

/// A pool of connections and the transactions in flight on them, oldest first.
#[derive(Debug)]
pub struct CommitQueue {
    idle: Vec<ApplySession>,
    in_flight: VecDeque<InFlight>,
    /// The oldest transaction, if its task has ended and its result has not been processed.
    ended: Option<(Ticket, FinishedTask)>,
    groups: SerialFallback,
    chunks: SerialFallback,
    concurrency: Concurrency,
    refusals: ConnectionRefusals,
    disk: DiskWatch,
    readers: PageReaders,
    /// No more work is taken while this many bytes are in flight.
    weight_max: u64,
    max_threads_running: ThreadLimit,
    began: Instant,
    load_sampled_at: Instant,
}

impl Default for CommitQueue {
    fn default() -> Self {
        Self {
            idle: Vec::new(),
            in_flight: VecDeque::new(),
            ended: None,
            groups: SerialFallback::default(),
            chunks: SerialFallback::default(),
            concurrency: Concurrency::default(),
            refusals: ConnectionRefusals::default(),
            disk: DiskWatch::default(),
            readers: PageReaders::default(),
            weight_max: u64::MAX,
            max_threads_running: ThreadLimit::default(),
            began: Instant::now(),
            load_sampled_at: Instant::now(),
        }
    }
}

impl CommitQueue {
    pub fn set_limits(&mut self, apply: &ApplySpec, weight_max: u64) {
        let connections = usize::try_from(apply.connections.0).unwrap_or(usize::MAX);
        let granted = self.writer_limit().map_or(usize::MAX, |limit| limit.connections);
        self.concurrency.set_max(connections.min(granted));
        (self.weight_max, self.max_threads_running) = (weight_max, apply.max_threads_running);
    }

    /// Returns the limit that applies because the target has recently refused a connection.
    pub(crate) fn writer_limit(&self) -> Option<WriterLimit> {
        self.refusals.limit(self.began.elapsed())
    }

    /// Returns the maximum memory size of one group, chosen so that the groups on all connections together stay within the memory
    /// limit.
    pub(crate) fn group_weight(&self) -> u64 {
        if self.reads_ahead() {
            return self.weight_max;
        }
        self.weight_max / (self.concurrency.limit() as u64 + 1).max(4)
    }

    /// Whether groups are in flight on a target that waits for its disk.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.disk.waits_for_disk() && !self.is_empty() && !self.has_chunks()
    }

    /// Whether a group with this many row changes is better submitted than applied alone, even if nothing else is waiting.
    pub(crate) fn speeds_up(&self, changes: u64) -> bool {
        self.reads_ahead() && changes > SLICE_ROWS as u64 || self.disk.is_probe_due(self.began.elapsed(), changes)
    }

    fn reads_ahead(&self) -> bool {
        self.disk.waits_for_disk() && self.concurrency.spare() > 0
    }

    /// Returns the number of connections that the job may use at present.
    pub(crate) fn connection_limit(&self) -> usize {
        self.concurrency.limit()
    }

    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.ended.is_none()
    }

    pub(crate) fn has_chunks(&self) -> bool {
        self.newest().is_some_and(|ticket| !ticket.next.copied.is_empty())
    }

    /// Returns the most recently submitted transaction in flight, which would be the predecessor of the next one.
    fn newest(&self) -> Option<&Ticket> {
        let in_flight = self.in_flight.back().map(|in_flight| &in_flight.ticket);
        in_flight.or_else(|| self.ended.as_ref().map(|(ticket, _)| ticket))
    }

    /// Returns the approximate bytes of memory that the work in flight holds.
    pub(crate) fn weight(&self) -> u64 {
        self.in_flight.iter().map(|in_flight| in_flight.ticket.weight).sum()
    }

    pub fn has_room(&self) -> bool {
        if self.reads_ahead() && !self.has_chunks() {
            return self.in_flight.is_empty();
        }
        self.in_flight.len() < self.concurrency.limit() && self.weight() < self.weight_max
    }

    pub(crate) fn groups_are_serial(&self) -> bool {
        self.groups.serial_count > 0
    }

    pub(crate) fn chunks_are_serial(&self) -> bool {
        self.chunks.serial_count > 0
    }

    pub(crate) fn count_serial_group(&mut self) {
        self.groups.serial_count = self.groups.serial_count.saturating_sub(1);
    }

    pub(crate) fn count_serial_chunk(&mut self) {
        self.chunks.serial_count = self.chunks.serial_count.saturating_sub(1);
    }

    /// Starts executing a transaction, which commits after all that were submitted before it.
    pub(crate) async fn submit(&mut self, work: Work, writer: &mut TransactionWriter<'_>) -> Result<(), Error> {
        self.sample_load(writer.committer.owner()).await?;
        let session = self.connection(writer.committer.owner()).await?;
        let mut next = match self.newest() {
            Some(newest) => newest.next.following(),
            None => writer.committer.committed().next(),
        };
        let mut schedule = Schedule::default();
        let mut writes = WriteSet::default();
        let mut commit_us = 0;
        let mut readers = 0;
        match &work {
            Work::Group(group) => {
                self.probe_disk(group, writer).await?;
                if self.reads_ahead() && ReadAhead::can_slice(&group.tables) {
                    readers = self.concurrency.spare().saturating_sub(self.in_flight.len());
                }
                next.add(group);
                commit_us = group.commit_us;
                let in_flight: Vec<_> = self.in_flight.iter().map(|in_flight| &in_flight.ticket.writes).collect();
                (schedule, writes) = dependencies::schedule(&group.tables, writer.tables.folding(), &in_flight)
                    .map_err(|error| Error::bad_row("a table of a group", error))?;
            }
            Work::Chunks(chunks, before) => {
                if let Some(before) = before {
                    next.add(before);
                    commit_us = before.commit_us;
                }
                for chunk in chunks {
                    next.copied.push(self.copy_row(chunk, writer.committer.committed())?);
                }
            }
        }
        // Writers and readers share the job's limit.
        if readers > 0 {
            close_all(std::mem::take(&mut self.idle), writer.committer.owner()).await?;
        } else {
            self.readers.close_idle(Duration::ZERO).await;
        }
        let (committed, is_committed) = watch::channel(false);
        let transaction = QueuedTransaction {
            tables: tables_of(&work, writer.tables)?,
            schedule,
            check: writer.tables.policy().check,
            frame: writer.committer.commit_frame(&next, commit_us),
            predecessor: self.in_flight.back().map(|in_flight| in_flight.is_committed.clone()),
            committed,
            read_ahead: (readers > 0).then(|| {
                let database = writer.committer.owner().database().clone();
                ReadAhead::new(self.readers.clone(), database, readers)
            }),
        };
        let weight = work.weight();
        self.in_flight.push_back(InFlight {
            task: AbortOnDropHandle::new(tokio::spawn(transaction.run(session, work).in_current_span())),
            is_committed,
            ticket: Ticket {
                writes,
                next,
                weight,
                readers,
            },
        });
        Ok(())
    }

    /// Finds out whether the rows of the group are in the target's memory, unless that has been done recently.
    async fn probe_disk(&mut self, group: &Group, writer: &mut TransactionWriter<'_>) -> Result<(), Error> {
        if !self.disk.is_probe_due(self.began.elapsed(), group.changes) {
            return Ok(());
        }
        let Some(effect) = group.tables.iter().max_by_key(|effect| effect.rows() + effect.in_order.len()) else {
            return Ok(());
        };
        let owner = writer.committer.owner();
        let began = self.began.elapsed();
        let probe = read_ahead::probe(&mut *owner.control().await?, writer.tables.get(effect.table)?, effect).await?;
        let was_waiting = self.disk.waits_for_disk();
        // The statements of a cascade find their own pages, so they gain nothing from larger groups.
        let probe = probe.filter(|_| ReadAhead::can_slice(&group.tables));
        self.disk.record(began, self.began.elapsed(), probe);
        if self.disk.waits_for_disk() && !was_waiting {
            info!(job = %owner.job().name, "the target waits for its disk, so the job reads ahead");
        }
        Ok(())
    }

    /// Reduces concurrency while the target is busy with other clients or is running out of connections.
    async fn sample_load(&mut self, owner: &mut Owner) -> Result<(), Error> {
        if self.load_sampled_at.elapsed() < LOAD_INTERVAL {
            return Ok(());
        }
        self.load_sampled_at = Instant::now();
        let load = ServerLoad::read(&mut *owner.control().await?).await?;
        let own: usize = self.in_flight.iter().map(|in_flight| 1 + in_flight.ticket.readers).sum();
        let others = load.threads_running.saturating_sub(own as u64);
        let is_busy = self.max_threads_running.is_exceeded_by(others) || load.is_short_of_connections;
        if is_busy && self.concurrency.limit() > 1 {
            info!(job = %owner.job().name, ?load, "the target is busy, so the job uses fewer connections");
        }
        self.concurrency.set_busy(is_busy);
        Ok(())
    }

    /// Ensures that a connection is available for `submit`. Returns false if the server refuses a new connection, in which case a
    /// transaction in flight must finish first. After a refusal, the queue uses fewer connections for a while.
    pub(crate) async fn reserve_connection(&mut self, owner: &mut Owner) -> Result<bool, Error> {
        match self.connection(owner).await {
            Ok(session) => self.release(session),
            Err(error) if !self.is_empty() && error.is_connection_limit() => {
                let connections = self.record_refusal(self.in_flight.len());
                info!(job = %owner.job().name, connections, %error, "the target limits the job's connections");
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Lowers the limit because the server has refused a connection while `in_use` others were open. Returns the new limit.
    fn record_refusal(&mut self, in_use: usize) -> usize {
        let connections = self.refusals.record(self.began.elapsed(), in_use);
        self.concurrency.set_max(connections);
        self.concurrency.reduce_to(connections);
        connections
    }

    /// While the target refuses new connections, gives an idle one to a committer that would have to open its own.
    pub(crate) fn lend_if_limited(&mut self, committer: &mut Committer) {
        if self.writer_limit().is_some()
            && !committer.has_session()
            && let Some(session) = self.idle.pop()
        {
            committer.restore_session(session);
        }
    }

    /// Closes idle connections before other work needs new ones.
    pub(crate) async fn close_spare(&mut self, owner: &mut Owner) -> Result<(), Error> {
        self.readers.close_idle(Duration::ZERO).await;
        let kept = self.idle.len().min(self.refusals.idle_max());
        close_all(self.idle.split_off(kept), owner).await
    }

    /// Returns the copy row of a chunk's table as it will be after this chunk and the table's chunks in flight are committed.
    fn copy_row(&self, chunk: &Chunk, progress: &CommittedProgress) -> Result<(usize, CopyRow), Error> {
        let at = progress.copy_at(chunk.table)?;
        let ended = self.ended.iter().map(|(ticket, _)| ticket);
        let ahead = ended.chain(self.in_flight.iter().map(|in_flight| &in_flight.ticket));
        let mut copied_ahead = ahead.flat_map(|ticket| &ticket.next.copied).rev();
        let before = copied_ahead.find(|(other, _)| *other == at).map(|(_, row)| row);
        let before = before.unwrap_or_else(|| &progress.get().copy[at]);
        Ok((at, copied(before, chunk)))
    }

    /// Waits until the oldest transaction has ended. Never returns if no transaction is in flight. Cancel-safe.
    pub async fn ended(&mut self) {
        if self.ended.is_some() {
            return;
        }
        let Some(oldest) = self.in_flight.front_mut() else {
            return std::future::pending().await;
        };
        let ended = unwrap_join((&mut oldest.task).await);
        self.ended = self.in_flight.pop_front().map(|oldest| (oldest.ticket, ended));
    }

    /// Processes the result that `ended` waited for, and returns the newly committed work in order. After a failure, all work in
    /// flight is reapplied serially and returned.
    pub(crate) async fn completed(&mut self, writer: &mut TransactionWriter<'_>) -> Result<Vec<CompletedWork>, Error> {
        let Some((ticket, FinishedTask { session, work, outcome })) = self.ended.take() else {
            return Ok(Vec::new());
        };
        let (load_outcome, commit_time) = match outcome {
            TransactionOutcome::Committed(load_outcome, commit_time) => (load_outcome, commit_time),
            TransactionOutcome::RolledBack => {
                self.release(session);
                return self.apply_serially(work, writer).await;
            }
            TransactionOutcome::Lost(error) => return Err(error),
        };
        self.release(session);
        match &work {
            Work::Group(_) => self.groups.failures = 0,
            Work::Chunks(chunks, _) if load_outcome == LoadOutcome::Refused => writer.tables.disable_load_data(chunks[0].table),
            Work::Chunks(..) => {}
        }
        let seq = writer.committer.confirm(ticket.next);
        let completion = Completion {
            weight: ticket.weight,
            commit_time,
            was_saturated: self.in_flight.len() + 1 >= self.concurrency.limit(),
        };
        if ticket.readers == 0 {
            self.concurrency.completed(self.began.elapsed(), completion);
        } else if let Some(readers) = self.readers.close_if_refused().await {
            self.record_refusal(readers + 1);
        }
        Ok(vec![CompletedWork { seq, work }])
    }

    /// Reapplies the rolled-back transactions serially, in order.
    async fn apply_serially(&mut self, work: Work, writer: &mut TransactionWriter<'_>) -> Result<Vec<CompletedWork>, Error> {
        debug!(job = %writer.committer.owner().job().name, "the transactions in flight were rolled back, and are applied one by one");
        self.concurrency.reduce_to(self.concurrency.limit() / 2);
        match &work {
            Work::Group(_) => self.groups.failed(GROUP_FAILURES_MAX, SERIAL_GROUPS),
            Work::Chunks(..) => self.chunks.failed(1, SERIAL_CHUNKS),
        }
        let mut all = vec![work];
        while let Some(InFlight { task, .. }) = self.in_flight.pop_front() {
            let FinishedTask { session, work, outcome } = unwrap_join(task.await);
            if !matches!(outcome, TransactionOutcome::Lost(_)) {
                self.release(session);
            }
            all.push(work);
        }
        self.lend_if_limited(writer.committer);
        let mut completed = Vec::new();
        for work in all {
            let seq = match &work {
                Work::Group(group) => writer.apply_group(group).await?,
                Work::Chunks(chunks, before) => {
                    // Commit the empty transactions before the chunk. A transaction may be empty only because the rows it changed
                    // had not been copied yet. If it were resent after the chunk had been committed, its changes would be applied
                    // twice.
                    if let Some(before) = before {
                        writer.apply_group(before).await?;
                    }
                    for chunk in chunks {
                        writer.apply_chunk(chunk).await?;
                    }
                    writer.committer.committed().get().seq
                }
            };
            completed.push(CompletedWork { seq, work });
        }
        Ok(completed)
    }

    /// Takes a connection from the pool, or opens a new one. Connections that have been idle for a while are discarded first,
    /// because the server may already have closed them.
    pub(crate) async fn connection(&mut self, owner: &mut Owner) -> Result<ApplySession, Error> {
        self.close_idle(owner).await?;
        match self.idle.pop() {
            Some(session) => Ok(session),
            None => owner.connect().await,
        }
    }

    /// Puts a connection back into the pool. The connection must have no open transaction.
    pub(crate) fn release(&mut self, session: ApplySession) {
        self.idle.push(session);
    }

    /// Closes connections that were idle for a while.
    pub(crate) async fn close_idle(&mut self, owner: &mut Owner) -> Result<(), Error> {
        self.readers.close_idle(IDLE_MAX).await;
        let idle = std::mem::take(&mut self.idle);
        let (old, kept) = idle
            .into_iter()
            .partition::<Vec<_>, _>(|session| session.idle_time() > IDLE_MAX);
        self.idle = kept;
        close_all(old, owner).await
    }

    /// Closes the idle connections. Busy connections are closed when their tasks end.
    pub(crate) async fn close(self) {
        self.readers.close_idle(Duration::ZERO).await;
        for session in self.idle {
            session.close().await;
        }
    }
}

async fn close_all(sessions: Vec<ApplySession>, owner: &mut Owner) -> Result<(), Error> {
    for session in sessions {
        owner.close_session(session.into_session()).await?;
    }
    Ok(())
}

fn tables_of(work: &Work, tables: &TargetTables) -> Result<HashMap<SchemaId, TargetTable>, Error> {
    let entry = |id| Ok((id, tables.get(id)?.clone()));
    match work {
        Work::Group(group) => group.tables.iter().map(|effect| entry(effect.table)).collect(),
        Work::Chunks(chunks, _) => chunks.iter().map(|chunk| entry(chunk.table)).collect(),
    }
}

struct QueuedTransaction {
    tables: HashMap<SchemaId, TargetTable>,
    /// Empty for a chunk.
    schedule: Schedule,
    check: RowCheck,
    frame: CommitFrame,
    /// Becomes true when the previous transaction commits. The channel closes if that transaction fails.
    predecessor: Option<watch::Receiver<bool>>,
    committed: watch::Sender<bool>,
    read_ahead: Option<ReadAhead>,
}

impl QueuedTransaction {
    async fn run(mut self, mut session: ApplySession, work: Work) -> FinishedTask {
        let outcome = match self.commit(&mut session, &work).await {
            Ok(outcome) => outcome,
            Err(
                GroupFailure::Commit(error) | GroupFailure::Other(error) | GroupFailure::Statement { error: Some(error), .. },
            ) if error.is_connection_gone() => TransactionOutcome::Lost(error),
            Err(_) => TransactionOutcome::RolledBack,
        };
        FinishedTask { session, work, outcome }
    }

    /// After an error the transaction is rolled back, unless the connection is gone.
    async fn commit(&mut self, session: &mut ApplySession, work: &Work) -> Result<TransactionOutcome, GroupFailure> {
        let Schedule { early, late } = std::mem::take(&mut self.schedule);
        let mark = self.frame.origin_mark.clone();
        let mark = mark.as_deref();
        let executed = match work {
            Work::Group(_) => {
                let has_events = self.tables.values().any(|table| table.events.is_some());
                // This connection does not accept row events, and SQL cannot replace every event. Fail, so that the group is
                // replayed on the writer's connection.
                if has_events && !session.accepts_row_events().await.map_err(GroupFailure::Other)? {
                    return Err(GroupFailure::NEEDS_REPLAY);
                }
                self.write(session, mark, early).await.map(|()| LoadOutcome::Fine)
            }
            Work::Chunks(chunks, _) => match chunks.as_slice() {
                [chunk] => chunk_rows::write(session, &self.tables[&chunk.table], chunk, mark).await,
                small => chunk_rows::write_batch(session, &self.tables, small, mark).await,
            },
        };
        let load_outcome = session.rollback_on_error(executed).await?;
        // This keeps the check out of the part that runs in order.
        let checked = session.check_written_tables().await.map_err(GroupFailure::Other);
        session.rollback_on_error(checked).await?;
        let late = self.prepare(session, late).map_err(GroupFailure::Other);
        let late = session.rollback_on_error(late).await?;
        if let Some(predecessor) = &mut self.predecessor
            && predecessor.wait_for(|is_committed| *is_committed).await.is_err()
        {
            session.rollback().await.map_err(GroupFailure::Other)?;
            return Ok(TransactionOutcome::RolledBack);
        }
        let executed = self.execute(session, None, &late).await;
        session.rollback_on_error(executed).await?;
        let began = Instant::now();
        let committed = session.commit_open(&self.frame.inside, &self.frame.progress).await;
        session.rollback_on_error(committed).await?;
        self.committed.send_replace(true);
        Ok(TransactionOutcome::Committed(load_outcome, began.elapsed()))
    }

    async fn write(
        &mut self,
        session: &mut ApplySession,
        mark: Option<&str>,
        effects: Vec<TableEffect>,
    ) -> Result<(), GroupFailure> {
        let statements = self.prepare(session, effects)?;
        self.execute(session, mark, &statements).await
    }

    /// Returns the statements for the effects, or hands the effects to the read-ahead and returns none.
    fn prepare(&mut self, session: &ApplySession, effects: Vec<TableEffect>) -> Result<Vec<CheckedStatement>, Error> {
        match &mut self.read_ahead {
            Some(read_ahead) => read_ahead.extend(effects, &self.tables).map(|()| Vec::new()),
            None => self.statements(session, &effects),
        }
    }

    /// Writes the origin mark `mark`, and what `prepare` has prepared.
    async fn execute(
        &mut self,
        session: &mut ApplySession,
        mark: Option<&str>,
        statements: &[CheckedStatement],
    ) -> Result<(), GroupFailure> {
        session.execute_marked(mark, statements).await?;
        while let Some(read_ahead) = &mut self.read_ahead
            && let Some(slice) = read_ahead.next(&self.tables).await?
        {
            let statements = self.statements(session, &[slice])?;
            session.execute(&statements).await?;
        }
        Ok(())
    }

    fn statements(&self, session: &ApplySession, effects: &[TableEffect]) -> Result<Vec<CheckedStatement>, Error> {
        group_statements(
            effects,
            |id| Ok(&self.tables[&id]),
            GROUP_ROWS_MIN,
            session.limits(),
            self.check,
        )
    }
}
