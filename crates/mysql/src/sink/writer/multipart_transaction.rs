//! Applies a source transaction that is too large for one group, part by part, in one target transaction.
//!
//! `target` holds it and `applier` feeds it. At most one part is in flight, and the next is prepared while the server executes
//! it. Rows are sent as row events if the server accepts them. A part that fails is rolled back to its start and resent as SQL.
//! If that fails too, the resolver isolates the conflicts. Earlier parts are kept.

use std::sync::Arc;

use peer_flow::join::unwrap_join;
use peer_replication::apply::Group;
use peer_replication::ids::Seq;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::error::Error;
use crate::sink::committer::HEARTBEAT_INTERVAL;
use crate::sink::conflicts::resolver::{ReplayedRows, RowConflicts, SourceTransaction, is_row_error};
use crate::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::sink::rows::row_events::is_row_event;
use crate::sink::rows::statement::StatementLimits;
use crate::sink::start_over::WriteHalt;
use crate::sink::target_tables::PREFER_SQL;
use crate::sink::writer::TransactionWriter;

/// A large transaction on the writer's connection. The task that executes a part holds that connection meanwhile.
#[derive(Debug)]
pub struct MultipartTransaction<'a> {
    state: &'a mut MultipartState,
    writer: TransactionWriter<'a>,
}

/// The state that carries over from one part to the next.
#[derive(Debug, Default)]
pub(crate) struct MultipartState {
    conflicts: RowConflicts,
    in_flight: Option<PartInFlight>,
    /// The limits of the transaction's connection; `None` before its first part.
    limits: Option<StatementLimits>,
}

type PartTask = AbortOnDropHandle<(ApplySession, Result<(), GroupFailure>)>;

/// A part that the server is executing.
#[derive(Debug)]
struct PartInFlight {
    task: PartTask,
    part: Arc<Group>,
    has_events: bool,
}

impl<'a> MultipartTransaction<'a> {
    pub(crate) fn new(state: &'a mut MultipartState, writer: TransactionWriter<'a>) -> Self {
        Self { state, writer }
    }

    /// Begins the transaction. Until `commit` or `abort`, the writer must not write anything else.
    pub async fn begin(&mut self) -> Result<(), Error> {
        self.state.conflicts = RowConflicts::default();
        self.state.limits = None;
        self.writer.table_manager().prepare_row_events().await
    }

    /// Sends a part to the server once the previous part has completed. An error rolls back the whole transaction.
    pub async fn submit(&mut self, part: Arc<Group>) -> Result<(), WriteHalt> {
        let limits = match self.state.limits {
            Some(limits) => limits,
            None => self.writer.committer.limits().await?,
        };
        let statements = self.writer.tables.statements(&part, 1, limits)?;
        self.complete().await?;
        if self.state.limits.replace(limits).is_none() {
            let next = self.writer.committer.committed().after(&part);
            self.writer.committer.write_origin_mark(&next).await?;
        }
        let mut session = self.writer.committer.take_session().await?;
        let has_events = statements.iter().any(is_row_event);
        let task = tokio::spawn(async move {
            let outcome = match session.session().execute("SAVEPOINT part").await {
                Ok(_) => session.execute(&statements).await,
                Err(error) => Err(GroupFailure::Other(error)),
            };
            (session, outcome)
        });
        self.state.in_flight = Some(PartInFlight {
            task: AbortOnDropHandle::new(task),
            part,
            has_events,
        });
        Ok(())
    }

    /// Waits for the part that is in flight. An error rolls back the whole transaction.
    pub async fn complete(&mut self) -> Result<(), WriteHalt> {
        let Some(PartInFlight { task, part, has_events }) = self.state.in_flight.take() else {
            return Ok(());
        };
        let outcome = match self.join(task).await? {
            Ok(()) => self.writer.resolver().check_local_writes(&part).await,
            failed => failed,
        };
        match outcome {
            Ok(()) => Ok(()),
            Err(failure) if !is_row_error(&failure) || self.writer.tables.request_full_images(&part) => {
                Err(self.writer.committer.abort(failure).await)
            }
            Err(_) if has_events && !self.writer.conflicts.is_paired() => self.apply_as_sql(&part).await,
            Err(_) => self.apply_row_by_row(&part).await,
        }
    }

    /// Applies the last part of the transaction and commits.
    pub async fn commit(&mut self, last: Arc<Group>) -> Result<Seq, WriteHalt> {
        self.submit(Arc::clone(&last)).await?;
        self.complete().await?;
        let next = self.writer.committer.committed().after(&last);
        let conflicts = std::mem::take(&mut self.state.conflicts);
        let gtid = gtid_of(&last);
        let transaction = SourceTransaction {
            gtid: &gtid,
            position: &last.position,
        };
        let committed = self
            .writer
            .resolver()
            .commit_resolved(conflicts, transaction, next, last.commit_us)
            .await;
        match committed {
            Ok(seq) => Ok(seq),
            Err(halt) => Err(self.writer.committer.abort(halt.into()).await),
        }
    }

    pub async fn abort(&mut self) -> Result<(), Error> {
        if let Some(PartInFlight { task, .. }) = self.state.in_flight.take() {
            drop(self.join(task).await?);
        }
        self.writer.committer.rollback().await
    }

    /// Collects the result of a part that has finished executing, so that its connection returns to the writer instead of sitting
    /// idle in the finished task.
    pub(crate) async fn collect_finished(&mut self) -> Result<(), WriteHalt> {
        if self.state.in_flight.as_ref().is_some_and(|part| part.task.is_finished()) {
            self.complete().await?;
        }
        Ok(())
    }

    /// Waits for a part while sending heartbeats, then gives the connection back to the writer.
    async fn join(&mut self, mut task: PartTask) -> Result<Result<(), GroupFailure>, Error> {
        let (session, outcome) = loop {
            tokio::select! {
                ended = &mut task => break unwrap_join(ended),
                () = sleep(HEARTBEAT_INTERVAL) => self.writer.committer.keep_alive()?,
            }
        };
        self.writer.committer.restore_session(session);
        Ok(outcome)
    }

    /// Applies a part as SQL after the server rejected its row events, so that the server reports what is wrong with the rows.
    async fn apply_as_sql(&mut self, part: &Group) -> Result<(), WriteHalt> {
        self.writer.committer.execute("ROLLBACK TO SAVEPOINT part").await?;
        let limits = self.writer.committer.limits().await?;
        let statements = self.writer.tables.statements(part, PREFER_SQL, limits)?;
        match self.writer.committer.session().await?.execute(&statements).await {
            Ok(()) => {
                self.writer.tables.on_row_events_refused(self.writer.committer.owner());
                Ok(())
            }
            Err(failure) if is_row_error(&failure) => self.apply_row_by_row(part).await,
            Err(failure) => Err(self.writer.committer.abort(failure).await),
        }
    }

    async fn apply_row_by_row(&mut self, part: &Group) -> Result<(), WriteHalt> {
        self.writer.committer.execute("ROLLBACK TO SAVEPOINT part").await?;
        let gtid = gtid_of(part);
        let mut conflicts = std::mem::take(&mut self.state.conflicts);
        let outcome = self
            .writer
            .resolver()
            .write_rows(ReplayedRows::Streamed(part), &mut conflicts)
            .await;
        let outcome = match outcome {
            Err(halt) if conflicts.is_empty() => {
                return Err(self.writer.committer.abort(halt.into()).await.in_transaction(&gtid));
            }
            other => other,
        };
        let transaction = SourceTransaction {
            gtid: &gtid,
            position: &part.position,
        };
        match self.writer.resolver().decide(conflicts, transaction, outcome).await {
            Ok(decided) => {
                self.state.conflicts = decided;
                Ok(())
            }
            Err(halt @ WriteHalt::Failed(Error::RowMismatch { .. })) => Err(halt),
            Err(halt) => Err(self.writer.committer.abort(halt.into()).await.in_transaction(&gtid)),
        }
    }
}

fn gtid_of(part: &Group) -> String {
    part.parts.last().map(|part| part.gtid.to_string()).unwrap_or_default()
}
