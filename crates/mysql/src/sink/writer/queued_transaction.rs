//! One transaction of the commit queue, which runs in its own task and commits after its predecessor.

use std::collections::HashMap;
use std::time::Duration;

use peer_replication::apply::dependencies::Schedule;
use peer_replication::apply::{Group, RowCheck, TableEffect};
use peer_replication::stream::Chunk;
use peer_schema::table::SchemaId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::Error;
use crate::sink::committer::CommitFrame;
use crate::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::sink::rows::chunk_rows::{self, LoadOutcome};
use crate::sink::rows::statement::CheckedStatement;
use crate::sink::start_over::WriteHalt;
use crate::sink::target_tables::{GROUP_ROWS_MIN, TargetTables, WritableTable, group_statements};
use crate::sink::writer::read_ahead::ReadAhead;

#[derive(Debug)]
pub enum Work {
    /// Whole transactions of the source.
    Group(Group),
    /// One chunk of the copy or several small ones of different tables, and the empty transactions that preceded them.
    Chunks(Vec<Chunk>, Option<Group>),
}

impl Work {
    /// Returns the approximate bytes of memory that the work holds.
    pub(super) fn weight(&self) -> u64 {
        match self {
            Self::Group(group) => group.weight(),
            Self::Chunks(chunks, _) => chunks.iter().map(chunk_rows::weight).sum(),
        }
    }
}

/// A transaction whose task has ended, with its connection.
#[derive(Debug)]
pub(super) struct FinishedTask {
    pub session: ApplySession,
    pub work: Work,
    pub outcome: TransactionOutcome,
}

#[derive(Debug)]
pub(super) enum TransactionOutcome {
    /// The transaction was committed. Includes the duration of the COMMIT.
    Committed(LoadOutcome, Duration),
    /// This transaction or an earlier one failed.
    RolledBack,
    Lost(Error),
}

pub(super) fn tables_of(work: &Work, tables: &TargetTables) -> Result<HashMap<SchemaId, WritableTable>, Error> {
    let entry = |id| Ok((id, tables.get(id)?.clone()));
    match work {
        Work::Group(group) => group.tables.iter().map(|effect| entry(effect.table)).collect(),
        Work::Chunks(chunks, _) => chunks.iter().map(|chunk| entry(chunk.table)).collect(),
    }
}

pub(super) struct QueuedTransaction {
    pub tables: HashMap<SchemaId, WritableTable>,
    /// Empty for a chunk.
    pub schedule: Schedule,
    pub check: RowCheck,
    pub frame: CommitFrame,
    /// Becomes true when the previous transaction commits. The channel closes if that transaction fails.
    pub predecessor: Option<watch::Receiver<bool>>,
    pub committed: watch::Sender<bool>,
    pub read_ahead: Option<ReadAhead>,
}

impl QueuedTransaction {
    pub(super) async fn run(mut self, mut session: ApplySession, work: Work) -> FinishedTask {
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
        let checked = session.check_written_tables().await.map_err(GroupFailure::from);
        session.rollback_on_error(checked).await?;
        let late = self.prepare(session, late).map_err(GroupFailure::from);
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
    fn prepare(&mut self, session: &ApplySession, effects: Vec<TableEffect>) -> Result<Vec<CheckedStatement>, WriteHalt> {
        match &mut self.read_ahead {
            Some(read_ahead) => Ok(read_ahead.extend(effects, &self.tables).map(|()| Vec::new())?),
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

    fn statements(&self, session: &ApplySession, effects: &[TableEffect]) -> Result<Vec<CheckedStatement>, WriteHalt> {
        group_statements(
            effects,
            |id| Ok(&self.tables[&id]),
            GROUP_ROWS_MIN,
            session.limits(),
            self.check,
        )
    }
}
