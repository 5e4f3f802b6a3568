//! Transactions of the target that execute beside each other and commit in order (docs/algorithms/fenced-commit.md#parallel).
//!
//! `target` keeps the queue, and `applier` feeds it the chunks of a copy and, when it is behind, groups. Each transaction has its
//! own connection. A group executes in parallel with unfinished ones only if the source's dependency numbers show it to be
//! independent of them all. Any other group begins when all earlier ones have executed and only need to commit, so it may wait
//! for their locks but they never wait for its. Consecutive chunks belong to one state of the source and share no key
//! (docs/algorithms/copy.md). Groups and chunks are never in flight together.
//!
//! When a transaction fails, all later ones are rolled back and `writer` applies them again one by one, because the failure may
//! be due to the parallel execution alone.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::core::apply::conflict::RowCheck;
use crate::core::apply::dependencies::Span;
use crate::core::apply::group::Group;
use crate::core::ids::Seq;
use crate::core::stream::item::Chunk;
use crate::core::stream::progress::CopyRow;
use crate::flow::join::joined;
use crate::mysql::error::Error;
use crate::mysql::sink::committed_progress::{NextProgress, copied};
use crate::mysql::sink::owner::Owner;
use crate::mysql::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::mysql::sink::rows::chunk_rows::{self, LoadOutcome};
use crate::mysql::sink::rows::statement::CheckedStatement;
use crate::mysql::sink::target_tables::{GROUP_ROWS_MIN, TargetTable};
use crate::mysql::sink::writer::{CommitFrame, TransactionWriter};

/// Groups in flight at most; more gain nothing (measured: two to four are enough).
const GROUPS_MAX: usize = 4;
/// Chunks in flight at most. Two keep the target busy while one of them waits for its disk; more gain nothing on two cores.
const CHUNKS_MAX: usize = 2;
/// Failures in a row, after which groups go one by one for a while (docs/algorithms/fenced-commit.md).
const GROUP_FAILURES_MAX: u32 = 2;
/// Groups that then go one by one.
const GROUPS_ONE_BY_ONE: u32 = 1_000;
/// Chunks that go one by one after one was refused (guess).
const CHUNKS_ONE_BY_ONE: u32 = 50;
/// An idle connection is closed after this.
const IDLE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub enum Work {
    /// Whole transactions of the source.
    Group(Group),
    /// A chunk of the copy, behind the empty transactions that came before it.
    Chunk(Chunk, Option<Group>),
}

#[derive(Debug)]
pub struct CompletedWork {
    pub seq: Seq,
    pub work: Work,
    /// What the source may send for it.
    pub credit: u64,
}

/// How far a transaction is, for the one behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Begun,
    /// It and all before it are executed; only commits are missing.
    Executed,
    Committed,
}

/// What is kept of a transaction while its task runs.
#[derive(Debug)]
struct Ticket {
    /// The source's numbers of a group; `None` if they do not tell what it depends on.
    span: Option<Span>,
    /// Progress when it is committed.
    next: NextProgress,
    credit: u64,
}

#[derive(Debug)]
struct InFlight {
    task: AbortOnDropHandle<Ended>,
    stage: watch::Receiver<Stage>,
    ticket: Ticket,
}

/// A transaction whose task has ended, with its connection.
#[derive(Debug)]
struct Ended {
    session: ApplySession,
    work: Work,
    outcome: TransactionOutcome,
}

#[derive(Debug)]
enum TransactionOutcome {
    Committed(LoadOutcome),
    /// It failed, or one before it did.
    RolledBack,
    Lost(Error),
}

/// After failures, transactions of one kind are applied one by one for a while. The next one would often fail for the same
/// reason, and each failure means executing it twice.
#[derive(Debug, Default)]
struct Caution {
    /// Failures since one was committed from the queue.
    failures: u32,
    /// Transactions that still go one by one.
    one_by_one: u32,
}

impl Caution {
    fn failed(&mut self, failures_max: u32, one_by_one: u32) {
        self.failures += 1;
        if self.failures >= failures_max {
            (self.failures, self.one_by_one) = (0, one_by_one);
        }
    }
}

/// The connections, and what is in flight on them, oldest first.
#[derive(Debug, Default)]
pub struct CommitQueue {
    idle: Vec<ApplySession>,
    in_flight: VecDeque<InFlight>,
    /// The oldest one when its task has ended and nobody has looked at it.
    ended: Option<(Ticket, Ended)>,
    groups: Caution,
    chunks: Caution,
}

impl CommitQueue {
    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.ended.is_none()
    }

    pub(crate) fn has_chunks(&self) -> bool {
        self.newest().is_some_and(|ticket| ticket.next.copied.is_some())
    }

    /// The transaction behind which another one would commit.
    fn newest(&self) -> Option<&Ticket> {
        let in_flight = self.in_flight.back().map(|in_flight| &in_flight.ticket);
        in_flight.or_else(|| self.ended.as_ref().map(|(ticket, _)| ticket))
    }

    pub fn has_room(&self) -> bool {
        self.in_flight.len() < GROUPS_MAX
    }

    pub(crate) fn has_room_for_chunk(&self) -> bool {
        self.in_flight.len() < CHUNKS_MAX
    }

    pub(crate) fn is_cautious(&self) -> bool {
        self.groups.one_by_one > 0
    }

    pub(crate) fn is_cautious_with_chunks(&self) -> bool {
        self.chunks.one_by_one > 0
    }

    pub(crate) fn group_went_alone(&mut self) {
        self.groups.one_by_one = self.groups.one_by_one.saturating_sub(1);
    }

    pub(crate) fn chunk_went_alone(&mut self) {
        self.chunks.one_by_one = self.chunks.one_by_one.saturating_sub(1);
    }

    /// Begins to execute a transaction; it commits behind all that were submitted before it.
    pub(crate) async fn submit(&mut self, work: Work, credit: u64, writer: &mut TransactionWriter) -> Result<(), Error> {
        if let Work::Group(group) = &work {
            writer.check_cascades(group).await?;
        }
        let session = self.connection(writer.owner()).await?;
        let mut next = match self.newest() {
            Some(newest) => newest.next.following(),
            None => writer.committed().next(),
        };
        let (mut span, mut commit_us) = (None, 0);
        match &work {
            Work::Group(group) => {
                next.add(group);
                commit_us = group.commit_us;
                span = (!writer.tables().has_merged(group)).then(|| Span::of(group)).flatten();
            }
            Work::Chunk(chunk, before) => {
                if let Some(before) = before {
                    next.add(before);
                    commit_us = before.commit_us;
                }
                next.copied = Some(self.copy_row(chunk, writer)?);
            }
        }
        let (stage, staged) = watch::channel(Stage::Begun);
        let transaction = QueuedTransaction {
            tables: tables_of(&work, writer)?,
            check: writer.tables().policy().check,
            frame: writer.commit_frame(&next, commit_us),
            wait_for: match next.copied.is_some() || self.is_independent(span.as_ref()) {
                true => Stage::Begun,
                false => Stage::Executed,
            },
            before: self.in_flight.back().map(|in_flight| in_flight.stage.clone()),
            stage,
        };
        self.in_flight.push_back(InFlight {
            task: AbortOnDropHandle::new(tokio::spawn(transaction.run(session, work))),
            stage: staged,
            ticket: Ticket { span, next, credit },
        });
        Ok(())
    }

    /// The copy row of a chunk's table when this chunk is committed, behind those of the table that are in flight.
    fn copy_row(&self, chunk: &Chunk, writer: &TransactionWriter) -> Result<(usize, CopyRow), Error> {
        let at = writer.committed().copy_at(chunk.table)?;
        let ended = self.ended.iter().map(|(ticket, _)| ticket);
        let ahead = ended.chain(self.in_flight.iter().map(|in_flight| &in_flight.ticket));
        let mut copied_ahead = ahead.filter_map(|ticket| ticket.next.copied.as_ref()).rev();
        let before = copied_ahead.find(|(other, _)| *other == at).map(|(_, row)| row);
        let before = before.unwrap_or_else(|| &writer.committed().get().copy[at]);
        Ok((at, copied(before, chunk)))
    }

    fn is_independent(&self, span: Option<&Span>) -> bool {
        let mut unfinished = self.in_flight.iter().map(|in_flight| in_flight.ticket.span.as_ref());
        span.is_some_and(|span| unfinished.all(|other| other.is_some_and(|other| span.is_independent_of(other))))
    }

    /// Waits until the oldest transaction has ended; for ever when none is in flight. Cancel safe.
    pub async fn ended(&mut self) {
        if self.ended.is_some() {
            return;
        }
        let Some(oldest) = self.in_flight.front_mut() else {
            return std::future::pending().await;
        };
        let ended = joined((&mut oldest.task).await);
        self.ended = self.in_flight.pop_front().map(|oldest| (oldest.ticket, ended));
    }

    /// Takes what `ended` waited for: what is committed now, in order. After a failure that is everything that was in flight.
    pub(crate) async fn completed(&mut self, writer: &mut TransactionWriter) -> Result<Vec<CompletedWork>, Error> {
        let Some((ticket, Ended { session, work, outcome })) = self.ended.take() else {
            return Ok(Vec::new());
        };
        let load_outcome = match outcome {
            TransactionOutcome::Committed(load_outcome) => load_outcome,
            TransactionOutcome::RolledBack => {
                self.give_back(session);
                return self.apply_one_by_one(ticket, work, writer).await;
            }
            TransactionOutcome::Lost(error) => return Err(error),
        };
        self.give_back(session);
        match &work {
            Work::Group(_) => self.groups.failures = 0,
            Work::Chunk(chunk, _) if load_outcome == LoadOutcome::Refused => writer.tables().avoid_load(chunk.table),
            Work::Chunk(..) => {}
        }
        let seq = writer.confirm(ticket.next);
        let credit = ticket.credit;
        Ok(vec![CompletedWork { seq, work, credit }])
    }

    /// Applies again what was rolled back, in order, each by itself.
    async fn apply_one_by_one(
        &mut self,
        first: Ticket,
        work: Work,
        writer: &mut TransactionWriter,
    ) -> Result<Vec<CompletedWork>, Error> {
        match &work {
            Work::Group(_) => self.groups.failed(GROUP_FAILURES_MAX, GROUPS_ONE_BY_ONE),
            Work::Chunk(..) => self.chunks.failed(1, CHUNKS_ONE_BY_ONE),
        }
        let mut all = vec![(work, first.credit)];
        while let Some(InFlight { task, ticket, .. }) = self.in_flight.pop_front() {
            let Ended { session, work, outcome } = joined(task.await);
            if !matches!(outcome, TransactionOutcome::Lost(_)) {
                self.give_back(session);
            }
            all.push((work, ticket.credit));
        }
        let mut completed = Vec::new();
        for (work, credit) in all {
            let seq = match &work {
                Work::Group(group) => writer.apply_group(group).await?,
                Work::Chunk(chunk, before) => {
                    // Empty transactions are committed before the chunk. One may be empty only because its rows were not copied
                    // yet; if it were sent again after the chunk, its changes would be applied a second time.
                    if let Some(before) = before {
                        writer.apply_group(before).await?;
                    }
                    writer.apply_chunk(chunk).await?
                }
            };
            completed.push(CompletedWork { seq, work, credit });
        }
        Ok(completed)
    }

    /// A connection on which nothing is open. The server may have ended those that were idle during long work on another one.
    pub(crate) async fn connection(&mut self, owner: &mut Owner) -> Result<ApplySession, Error> {
        self.close_idle(owner).await?;
        match self.idle.pop() {
            Some(session) => Ok(session),
            None => owner.connect().await,
        }
    }

    /// Takes a connection on which nothing is open any more.
    pub(crate) fn give_back(&mut self, session: ApplySession) {
        self.idle.push(session);
    }

    /// Closes connections that were idle for a while.
    pub(crate) async fn close_idle(&mut self, owner: &mut Owner) -> Result<(), Error> {
        let idle = std::mem::take(&mut self.idle);
        let (old, kept) = idle
            .into_iter()
            .partition::<Vec<_>, _>(|session| session.idle_time() > IDLE_MAX);
        self.idle = kept;
        for mut session in old {
            let conn_id = session.session().connection_id();
            session.close().await;
            owner.forget(conn_id).await?;
        }
        Ok(())
    }

    /// Closes the idle connections; the others end with their tasks.
    pub(crate) async fn close(self) {
        for session in self.idle {
            session.close().await;
        }
    }
}

/// The tables of a transaction, in the order of its effects.
fn tables_of(work: &Work, writer: &mut TransactionWriter) -> Result<Vec<TargetTable>, Error> {
    let tables = writer.tables();
    match work {
        Work::Group(group) => group.tables.iter().map(|effect| tables.get(effect.table).cloned()).collect(),
        Work::Chunk(chunk, _) => Ok(vec![tables.get(chunk.table)?.clone()]),
    }
}

struct QueuedTransaction {
    tables: Vec<TargetTable>,
    check: RowCheck,
    frame: CommitFrame,
    /// What the transaction before must have reached before this one executes.
    wait_for: Stage,
    before: Option<watch::Receiver<Stage>>,
    stage: watch::Sender<Stage>,
}

impl QueuedTransaction {
    async fn run(mut self, mut session: ApplySession, work: Work) -> Ended {
        let outcome = match self.commit(&mut session, &work).await {
            Ok(outcome) => outcome,
            Err(
                GroupFailure::Commit(error) | GroupFailure::Other(error) | GroupFailure::Statement { error: Some(error), .. },
            ) if error.is_connection_gone() => TransactionOutcome::Lost(error),
            Err(_) => TransactionOutcome::RolledBack,
        };
        Ended { session, work, outcome }
    }

    /// After an error the transaction is rolled back, unless the connection is gone.
    async fn commit(&mut self, session: &mut ApplySession, work: &Work) -> Result<TransactionOutcome, GroupFailure> {
        let statements = match work {
            Work::Group(group) => self.statements(session, group).await?,
            Work::Chunk(..) => Vec::new(),
        };
        if !self.has_before_reached(self.wait_for).await {
            return Ok(TransactionOutcome::RolledBack);
        }
        let mark = self.frame.front_mark.as_deref();
        let executed = match work {
            Work::Group(_) => session.execute_marked(mark, &statements).await.map(|()| LoadOutcome::Fine),
            Work::Chunk(chunk, _) => chunk_rows::write(session, &self.tables[0], chunk, mark).await,
        };
        let load_outcome = session.settle(executed).await?;
        drop(statements);
        if self.has_before_reached(Stage::Executed).await {
            self.stage.send_replace(Stage::Executed);
        }
        if !self.has_before_reached(Stage::Committed).await {
            session.rollback().await.map_err(GroupFailure::Other)?;
            return Ok(TransactionOutcome::RolledBack);
        }
        let committed = session.commit_open(&self.frame.inside, &self.frame.progress).await;
        session.settle(committed).await?;
        self.stage.send_replace(Stage::Committed);
        Ok(TransactionOutcome::Committed(load_outcome))
    }

    async fn statements(&self, session: &mut ApplySession, group: &Group) -> Result<Vec<CheckedStatement>, GroupFailure> {
        let has_events = self.tables.iter().any(|table| table.events.is_some());
        // SQL is no substitute for every event, so the writer's connection applies the group.
        if has_events && !session.takes_row_events().await.map_err(GroupFailure::Other)? {
            return Err(GroupFailure::NEEDS_REPLAY);
        }
        let mut statements = Vec::new();
        for (effect, table) in group.tables.iter().zip(&self.tables) {
            let of_table = table.statements(effect, GROUP_ROWS_MIN, session.limits(), self.check);
            statements.extend(of_table.map_err(GroupFailure::Other)?);
        }
        Ok(statements)
    }

    /// Waits for the transaction before this one. False if that one failed.
    async fn has_before_reached(&mut self, stage: Stage) -> bool {
        let Some(before) = &mut self.before else { return true };
        before.wait_for(|now| *now >= stage).await.is_ok()
    }
}
