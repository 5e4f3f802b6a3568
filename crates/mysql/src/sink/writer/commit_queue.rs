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

use std::collections::VecDeque;

use peer_flow::join::unwrap_join;
use peer_replication::apply::dependencies::{self, Schedule, WriteSet};
use peer_replication::apply::read_ahead::{DiskWatch, SLICE_ROWS};
use peer_replication::apply::{Completion, Group};
use peer_replication::job::ApplySpec;
use peer_replication::stream::{Chunk, CopyRow};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, debug, info};

use crate::error::Error;
use crate::sink::committed_progress::{CommittedProgress, NextProgress, copied};
use crate::sink::owner::Owner;
use crate::sink::rows::chunk_rows::LoadOutcome;
use crate::sink::start_over::WriteHalt;
use crate::sink::writer::TransactionWriter;
use crate::sink::writer::queued_transaction::{FinishedTask, QueuedTransaction, TransactionOutcome, Work, tables_of};
use crate::sink::writer::read_ahead::{self, ReadAhead};
use crate::sink::writer::writer_pool::WriterPool;

/// Consecutive failures after which groups are applied serially for a while (docs/algorithms/fenced-commit.md).
const GROUP_FAILURES_MAX: u32 = 2;
/// Number of groups that are applied serially after `GROUP_FAILURES_MAX` consecutive failures.
const SERIAL_GROUPS: u32 = 1_000;
/// The number of chunks that are applied serially after a chunk was rejected (guess).
const SERIAL_CHUNKS: u32 = 50;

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

/// The transactions in flight, oldest first.
#[derive(Debug)]
pub struct CommitQueue {
    pool: WriterPool,
    in_flight: VecDeque<InFlight>,
    /// The oldest transaction, if its task has ended and its result has not been processed.
    ended: Option<(Ticket, FinishedTask)>,
    groups: SerialFallback,
    chunks: SerialFallback,
    disk: DiskWatch,
    /// No more work is taken while this many bytes are in flight.
    weight_max: u64,
    began: Instant,
}

impl Default for CommitQueue {
    fn default() -> Self {
        Self {
            pool: WriterPool::default(),
            in_flight: VecDeque::new(),
            ended: None,
            groups: SerialFallback::default(),
            chunks: SerialFallback::default(),
            disk: DiskWatch::default(),
            weight_max: u64::MAX,
            began: Instant::now(),
        }
    }
}

impl CommitQueue {
    pub fn set_limits(&mut self, apply: &ApplySpec, weight_max: u64) {
        self.pool.set_limits(apply);
        self.weight_max = weight_max;
    }

    pub(crate) fn pool(&self) -> &WriterPool {
        &self.pool
    }

    pub(crate) fn pool_mut(&mut self) -> &mut WriterPool {
        &mut self.pool
    }

    /// See `WriterPool::reserve`.
    pub(crate) async fn reserve_connection(&mut self, owner: &mut Owner) -> Result<bool, Error> {
        let in_flight = self.in_flight.len().max(usize::from(self.ended.is_some()));
        self.pool.reserve(owner, in_flight).await
    }

    /// Returns the maximum memory size of one group, chosen so that the groups on all connections together stay within the memory
    /// limit.
    pub(crate) fn group_weight(&self) -> u64 {
        if self.reads_ahead() {
            return self.weight_max;
        }
        self.weight_max / (self.pool.connection_limit() as u64 + 1).max(4)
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
        self.disk.waits_for_disk() && self.pool.reader_limit() > 0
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
        self.in_flight.len() < self.pool.connection_limit() && self.weight() < self.weight_max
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
        let in_use = self.in_flight.iter().map(|in_flight| 1 + in_flight.ticket.readers).sum();
        self.pool.sample_load(writer.committer.owner(), in_use).await?;
        let session = self.pool.connection(writer.committer.owner()).await?;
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
                    readers = self.pool.reader_limit().saturating_sub(self.in_flight.len());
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
        let page_readers = self.pool.make_room(readers > 0, writer.committer.owner()).await?;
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
                ReadAhead::new(page_readers, database, readers)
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
    pub(crate) async fn completed(&mut self, writer: &mut TransactionWriter<'_>) -> Result<Vec<Work>, WriteHalt> {
        let Some((ticket, FinishedTask { session, work, outcome })) = self.ended.take() else {
            return Ok(Vec::new());
        };
        let (load_outcome, commit_time) = match outcome {
            TransactionOutcome::Committed(load_outcome, commit_time) => (load_outcome, commit_time),
            TransactionOutcome::RolledBack => {
                self.pool.release(session);
                return self.apply_serially(work, writer).await;
            }
            TransactionOutcome::Lost(error) => return Err(error.into()),
        };
        self.pool.release(session);
        match &work {
            Work::Group(_) => self.groups.failures = 0,
            Work::Chunks(chunks, _) if load_outcome == LoadOutcome::Refused => writer.tables.disable_load_data(chunks[0].table),
            Work::Chunks(..) => {}
        }
        writer.committer.confirm(ticket.next);
        if let Work::Group(group) = &work {
            writer.report(group);
        }
        let completion = Completion {
            weight: ticket.weight,
            commit_time,
            was_saturated: self.in_flight.len() + 1 >= self.pool.connection_limit(),
        };
        self.pool.record_commit(completion, ticket.readers > 0).await;
        Ok(vec![work])
    }

    /// Reapplies the rolled-back transactions serially, in order.
    async fn apply_serially(&mut self, work: Work, writer: &mut TransactionWriter<'_>) -> Result<Vec<Work>, WriteHalt> {
        debug!(job = %writer.committer.owner().job().name, "the transactions in flight were rolled back, and are applied one by one");
        self.pool.record_rollback();
        match &work {
            Work::Group(_) => self.groups.failed(GROUP_FAILURES_MAX, SERIAL_GROUPS),
            Work::Chunks(..) => self.chunks.failed(1, SERIAL_CHUNKS),
        }
        let mut all = vec![work];
        while let Some(InFlight { task, .. }) = self.in_flight.pop_front() {
            let FinishedTask { session, work, outcome } = unwrap_join(task.await);
            if !matches!(outcome, TransactionOutcome::Lost(_)) {
                self.pool.release(session);
            }
            all.push(work);
        }
        self.pool.lend_if_limited(writer.committer);
        for work in &all {
            match work {
                Work::Group(group) => {
                    writer.apply_group(group).await?;
                }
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
                }
            }
        }
        Ok(all)
    }

    /// Closes the idle connections. Busy connections are closed when their tasks end.
    pub(crate) async fn close(self) {
        self.pool.close().await;
    }
}
