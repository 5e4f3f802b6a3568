//! A source transaction too large for one group: its parts, one after the other, in one target transaction.
//!
//! Kept by `target`, fed by `applier`. While the server works at a part, the next one is made ready: one part is in flight at most. Rows go as
//! row events where the server takes them. A part that does not fit is undone to where it began and goes as SQL, and when that does not fit
//! either, row by row: the parts before it stay.

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;

use crate::core::apply::group::Group;
use crate::core::ids::Seq;
use crate::flow::join::joined;
use crate::mysql::error::Error;
use crate::mysql::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::mysql::sink::rows::row_events::is_row_event;
use crate::mysql::sink::writer::TransactionWriter;
use crate::mysql::sink::writer::commit_queue::CommitQueue;
use crate::mysql::sink::writer::replay::{ReplayedRows, RowConflicts, SourceTransaction, is_of_a_row};

/// The large transaction that is open, if there is one.
#[derive(Debug, Default)]
pub(crate) struct MultipartTransaction {
    conflicts: RowConflicts,
    in_flight: Option<PartInFlight>,
    /// Stands in for the writer's connection while that executes a part.
    spare: Option<ApplySession>,
    /// Its first part was sent.
    is_begun: bool,
}

/// A part the server works at.
#[derive(Debug)]
struct PartInFlight {
    task: AbortOnDropHandle<(ApplySession, Result<(), GroupFailure>)>,
    part: Arc<Group>,
    has_events: bool,
}

impl MultipartTransaction {
    /// Begins one. Until `commit` or `abort` the writer must not write anything else.
    pub(crate) async fn begin(&mut self, writer: &mut TransactionWriter) -> Result<(), Error> {
        self.conflicts = RowConflicts::default();
        self.is_begun = false;
        writer.prepare_row_events().await
    }

    /// Sends one part to the server, when the one before has completed. After an error nothing of the transaction is left.
    pub(crate) async fn submit(
        &mut self,
        part: Arc<Group>,
        writer: &mut TransactionWriter,
        queue: &mut CommitQueue,
    ) -> Result<(), Error> {
        let limits = writer.session().limits();
        let statements = writer.tables().statements(&part, 1, limits)?;
        self.complete(writer).await?;
        if !std::mem::replace(&mut self.is_begun, true) {
            let next = writer.committed().after(&part);
            writer.mark_front(&next).await?;
        }
        let spare = match self.spare.take() {
            Some(spare) => spare,
            None => queue.connection(writer.owner()).await?,
        };
        let mut session = writer.replace_session(spare);
        let has_events = statements.iter().any(is_row_event);
        let task = tokio::spawn(async move {
            let outcome = match session.session().execute("SAVEPOINT part").await {
                Ok(_) => session.execute(&statements).await,
                Err(error) => Err(GroupFailure::Other(error)),
            };
            (session, outcome)
        });
        self.in_flight = Some(PartInFlight {
            task: AbortOnDropHandle::new(task),
            part,
            has_events,
        });
        Ok(())
    }

    /// The part in flight is executed.
    pub(crate) fn is_part_executed(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|part| part.task.is_finished())
    }

    /// Waits for the part that is in flight. After an error nothing of the transaction is left.
    pub(crate) async fn complete(&mut self, writer: &mut TransactionWriter) -> Result<(), Error> {
        let Some(PartInFlight { task, part, has_events }) = self.in_flight.take() else {
            return Ok(());
        };
        let (session, outcome) = joined(task.await);
        self.spare = Some(writer.replace_session(session));
        let outcome = match outcome {
            Ok(()) => writer.check_local_writes(&part).await,
            failed => failed,
        };
        match outcome {
            Ok(()) => Ok(()),
            Err(failure) if !is_of_a_row(&failure) || writer.tables().ask_for_whole_images(&part) => {
                Err(writer.undo(failure).await)
            }
            Err(_) if has_events && !writer.is_paired() => self.apply_as_sql(&part, writer).await,
            Err(_) => self.apply_row_by_row(&part, writer).await,
        }
    }

    /// Applies its last part and commits.
    pub(crate) async fn commit(
        &mut self,
        last: Arc<Group>,
        writer: &mut TransactionWriter,
        queue: &mut CommitQueue,
    ) -> Result<Seq, Error> {
        self.submit(Arc::clone(&last), writer, queue).await?;
        self.complete(writer).await?;
        let next = writer.committed().after(&last);
        let conflicts = std::mem::take(&mut self.conflicts);
        let gtid = gtid_of(&last);
        let transaction = SourceTransaction {
            gtid: &gtid,
            position: &last.position,
        };
        let committed = writer.commit_decided(conflicts, transaction, next, last.commit_us).await;
        self.end(queue);
        match committed {
            Ok(seq) => Ok(seq),
            Err(error) => Err(writer.undo(GroupFailure::Other(error)).await),
        }
    }

    /// Rolls it back.
    pub(crate) async fn abort(&mut self, writer: &mut TransactionWriter, queue: &mut CommitQueue) -> Result<(), Error> {
        if let Some(PartInFlight { task, .. }) = self.in_flight.take() {
            let (session, _) = joined(task.await);
            self.spare = Some(writer.replace_session(session));
        }
        self.end(queue);
        writer.session().rollback().await
    }

    /// Keeps the connection alive that stands in for the writer's.
    pub(crate) async fn ping(&mut self) -> Result<(), Error> {
        match &mut self.spare {
            Some(spare) => spare.session().ping().await,
            None => Ok(()),
        }
    }

    fn end(&mut self, queue: &mut CommitQueue) {
        if let Some(spare) = self.spare.take() {
            queue.give_back(spare);
        }
    }

    /// The server refused row events: it says what is wrong with the same rows as SQL.
    async fn apply_as_sql(&mut self, part: &Group, writer: &mut TransactionWriter) -> Result<(), Error> {
        writer.session().session().execute("ROLLBACK TO SAVEPOINT part").await?;
        let limits = writer.session().limits();
        let statements = writer.tables().sql_statements(part, limits)?;
        match writer.session().execute(&statements).await {
            Ok(()) => {
                writer.row_events_were_refused();
                Ok(())
            }
            Err(failure) if is_of_a_row(&failure) => self.apply_row_by_row(part, writer).await,
            Err(failure) => Err(writer.undo(failure).await),
        }
    }

    async fn apply_row_by_row(&mut self, part: &Group, writer: &mut TransactionWriter) -> Result<(), Error> {
        writer.session().session().execute("ROLLBACK TO SAVEPOINT part").await?;
        let gtid = gtid_of(part);
        let mut conflicts = std::mem::take(&mut self.conflicts);
        let outcome = writer.write_rows(ReplayedRows::OfStream(part), &mut conflicts).await;
        let outcome = match outcome {
            Err(error) if conflicts.is_empty() => {
                return Err(writer.undo(GroupFailure::Other(error)).await.in_transaction(&gtid));
            }
            other => other,
        };
        let transaction = SourceTransaction {
            gtid: &gtid,
            position: &part.position,
        };
        match writer.decide(conflicts, transaction, outcome).await {
            Ok(decided) => {
                self.conflicts = decided;
                Ok(())
            }
            Err(error @ Error::RowMismatch { .. }) => Err(error),
            Err(error) => Err(writer.undo(GroupFailure::Other(error)).await.in_transaction(&gtid)),
        }
    }
}

fn gtid_of(part: &Group) -> String {
    part.parts.last().map(|part| part.gtid.to_string()).unwrap_or_default()
}
