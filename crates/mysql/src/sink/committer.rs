//! Commits rows and progress atomically on the job's main connection to the target. That connection is opened when it is
//! needed, and closed when the job has been idle for a while.
//!
//! After an error with `is_connection_gone`, or a cancelled call, the committer must not be used again. The job is then acquired
//! again, and progress shows what was committed.

use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use peer_flow::sink::SinkMeter;
use peer_replication::ids::Seq;
use peer_replication::job::skip::Skips;
use peer_schema::sql::name::TableName;
use tokio::time::Instant;

use crate::error::Error;
use crate::sink::commit_report::CommitReport;
use crate::sink::committed_progress::{CommittedProgress, NextProgress};
use crate::sink::owner::Owner;
use crate::sink::ownership::conflict_store::RecordedConflicts;
use crate::sink::ownership::progress_commit::COMMIT_TIMEOUT;
use crate::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::sink::rows::statement::{CheckedStatement, StatementLimits};
use crate::sink::start_over::WriteHalt;

/// Number of attempts for a transaction that is blocked by locks. Each attempt waits 2 s. A longer block is assumed to need an
/// operator's attention.
pub(super) const LOCK_ATTEMPTS: u32 = 5;
/// Interval between heartbeats during long work. Other peers may take over the job after 3 s without a heartbeat.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// Idle time after which the main connection is closed. Opening it again delays the next transaction by a login and a commit.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// The same for the session of the last schema change.
const SPARE_IDLE_MAX: Duration = Duration::from_secs(1);

/// What a transaction writes to peer's own tables.
#[derive(Debug)]
pub(crate) struct CommitFrame {
    /// The origin mark, which runs before the transaction's rows; `None` if the job has no loop guard.
    pub origin_mark: Option<String>,
    /// The statements that run after the transaction's rows.
    pub inside: Vec<String>,
    /// The last statement before the COMMIT.
    pub progress: String,
}

/// Holds the fence, the main connection and the job's committed progress.
#[derive(Debug)]
pub struct Committer {
    owner: Owner,
    session: Option<ApplySession>,
    progress: CommittedProgress,
    /// When `keep_alive` last sent a heartbeat.
    heartbeat_at: Instant,
    meter: Arc<SinkMeter>,
}

impl Committer {
    pub(super) fn new(owner: Owner, progress: CommittedProgress) -> Self {
        Self {
            owner,
            session: None,
            progress,
            heartbeat_at: Instant::now(),
            meter: Arc::default(),
        }
    }

    /// Borrows the owner, the main connection and the progress at the same time.
    pub(super) async fn split(&mut self) -> Result<(&mut Owner, &mut ApplySession, &CommittedProgress), Error> {
        let session = match &mut self.session {
            Some(session) => session,
            closed => closed.insert(Box::pin(self.owner.connect()).await?),
        };
        Ok((&mut self.owner, session, &self.progress))
    }

    pub(super) fn owner_and_progress(&mut self) -> (&mut Owner, &CommittedProgress) {
        (&mut self.owner, &self.progress)
    }

    pub(crate) fn owner_ref(&self) -> &Owner {
        &self.owner
    }

    pub fn owner(&mut self) -> &mut Owner {
        &mut self.owner
    }

    /// Returns the main connection, and opens it if necessary.
    pub(crate) async fn session(&mut self) -> Result<&mut ApplySession, Error> {
        Ok(self.split().await?.1)
    }

    pub(crate) async fn limits(&mut self) -> Result<StatementLimits, Error> {
        Ok(self.session().await?.limits())
    }

    /// Rolls back the open transaction, if any.
    pub(crate) async fn rollback(&mut self) -> Result<(), Error> {
        match &mut self.session {
            Some(session) => session.rollback().await,
            None => Ok(()),
        }
    }

    /// Closes the main connection if it has been idle for a while. No transaction may be open.
    pub(super) async fn close_idle(&mut self) -> Result<(), Error> {
        self.owner.close_spare_session(SPARE_IDLE_MAX).await?;
        match self.session.take_if(|session| session.idle_time() > IDLE_MAX) {
            Some(session) => self.owner.close_session(session.into_session()).await,
            None => Ok(()),
        }
    }

    /// Runs a statement on the session that applies rows.
    pub(crate) async fn execute(&mut self, sql: &str) -> Result<u64, Error> {
        self.session().await?.session().execute(sql).await
    }

    /// Lends the main connection to another task. `restore_session` must be called before anything else is written.
    pub(super) async fn take_session(&mut self) -> Result<ApplySession, Error> {
        match self.session.take() {
            Some(session) => Ok(session),
            None => self.owner.connect().await,
        }
    }

    pub(super) fn has_session(&self) -> bool {
        self.session.is_some()
    }

    pub(super) fn restore_session(&mut self, session: ApplySession) {
        self.session = Some(session);
    }

    pub(crate) fn committed(&self) -> &CommittedProgress {
        &self.progress
    }

    pub fn set_skips(&mut self, skips: Skips) {
        self.progress.set_skips(skips);
    }

    pub fn set_meter(&mut self, meter: Arc<SinkMeter>) {
        self.meter = meter;
    }

    pub(super) fn report(&self) -> CommitReport<'_> {
        CommitReport {
            meter: &self.meter,
            progress: &self.progress,
        }
    }

    /// Sends a heartbeat if one is due. Called during long-running work, when the applier cannot run its periodic maintenance.
    pub(super) fn keep_alive(&mut self) -> Result<(), Error> {
        if self.heartbeat_at.elapsed() >= HEARTBEAT_INTERVAL {
            self.heartbeat_at = Instant::now();
            self.owner.send_heartbeat();
        }
        self.check_tenure()
    }

    /// See [`Owner::check_tenure`].
    pub(crate) fn check_tenure(&self) -> Result<(), Error> {
        self.owner.check_tenure(self.progress.get().seq)
    }

    /// Waits for `work`, which runs on another session and may take hours, and sends heartbeats meanwhile.
    pub(crate) async fn with_heartbeats<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        let mut work = std::pin::pin!(work);
        loop {
            self.keep_alive()?;
            if let Ok(done) = tokio::time::timeout(HEARTBEAT_INTERVAL / 4, &mut work).await {
                return Ok(done);
            }
        }
    }

    /// Returns the meta table statements that another connection must run for this commit.
    pub(crate) fn commit_frame(&self, next: &NextProgress, commit_us: u64) -> CommitFrame {
        let (inside, _) = self.progress.statements(&self.owner, self.progress.conflicts().clone(), next);
        CommitFrame {
            origin_mark: self.progress.origin_mark(&self.owner, next),
            inside,
            progress: self.owner.progress_statement(&self.progress.row(next, commit_us)),
        }
    }

    /// Records a commit that another connection made and that changed no conflict records.
    pub(crate) fn confirm(&mut self, next: NextProgress) -> Seq {
        let conflicts = self.progress.conflicts().clone();
        self.progress.commit(next, conflicts)
    }

    /// If the job has a loop guard, writes the origin mark at the start of the transaction.
    pub(crate) async fn write_origin_mark(&mut self, next: &NextProgress) -> Result<(), Error> {
        match self.progress.origin_mark(&self.owner, next) {
            Some(mark) => self.execute(&mark).await.map(drop),
            None => Ok(()),
        }
    }

    /// Commits progress together with the meta table statements `inside`, without user rows.
    pub(crate) async fn commit(&mut self, inside: &[String], next: NextProgress, commit_us: u64) -> Result<Seq, Error> {
        match self.try_commit(&[], inside, next, commit_us).await {
            Ok(seq) => Ok(seq),
            Err(failure) => Err(self.owner.explain_without_rows(failure).await),
        }
    }

    /// Commits a position that needs no rows to be written. If nothing else must be recorded, this is a single statement on a control
    /// session, so that a job keeps no connection for the transactions of other jobs.
    pub(super) async fn commit_position(&mut self, next: NextProgress, commit_us: u64) -> Result<Seq, Error> {
        let frame = self.commit_frame(&next, commit_us);
        if !frame.inside.is_empty() {
            return self.commit(&[], next, commit_us).await;
        }
        let mut control = self.owner.control().await?;
        let updating = control.with_timeout(COMMIT_TIMEOUT, "the commit of a group", async |conn| {
            conn.query_drop(&frame.progress).await
        });
        let updated = updating.await;
        drop(control);
        match updated {
            Ok(()) => Ok(self.confirm(next)),
            Err(error) if error.is_lock_conflict() => self.commit(&[], next, commit_us).await,
            Err(error) => Err(self.owner.explain_without_rows(GroupFailure::Commit(error)).await),
        }
    }

    /// Commits, and retries after a lock conflict.
    pub(super) async fn try_commit(
        &mut self,
        statements: &[CheckedStatement],
        inside: &[String],
        next: NextProgress,
        commit_us: u64,
    ) -> Result<Seq, GroupFailure> {
        let (records, conflicts) = self
            .progress
            .statements(&self.owner, self.progress.conflicts().clone(), &next);
        let inside = [inside, records.as_slice()].concat();
        let progress = self.owner.progress_statement(&self.progress.row(&next, commit_us));
        let mut tries = 0;
        loop {
            tries += 1;
            if !statements.is_empty() {
                self.write_origin_mark(&next).await.map_err(GroupFailure::Other)?;
            }
            match self.session().await?.commit(statements, &inside, &progress).await {
                Ok(()) => return Ok(self.progress.commit(next, conflicts)),
                Err(failure) if tries < LOCK_ATTEMPTS && failure.error().is_some_and(Error::is_lock_conflict) => {}
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Commits the open transaction with its progress.
    pub(super) async fn commit_open(
        &mut self,
        recorded: RecordedConflicts,
        next: NextProgress,
        commit_us: u64,
    ) -> Result<Seq, GroupFailure> {
        let (inside, recorded) = self.progress.statements(&self.owner, recorded, &next);
        let progress = self.owner.progress_statement(&self.progress.row(&next, commit_us));
        self.session().await?.commit_open(&inside, &progress).await?;
        Ok(self.progress.commit(next, recorded))
    }

    /// Deletes the rows that meet `condition`, and commits progress in the same transaction.
    pub(crate) async fn commit_deleting(&mut self, table: &TableName, condition: &str, next: NextProgress) -> Result<Seq, Error> {
        let deleted = match self.write_origin_mark(&next).await {
            Ok(()) => self.session().await?.delete_all(table, condition).await,
            Err(error) => Err(error),
        };
        match deleted {
            Ok(()) => self.commit_after_clearing(next).await,
            Err(error) => Err(self.abort_clearing(error.into()).await),
        }
    }

    /// Commits progress after a table was emptied. If the transaction that deleted the rows is still open, both are committed
    /// together.
    pub(crate) async fn commit_after_clearing(&mut self, next: NextProgress) -> Result<Seq, Error> {
        match self.commit_open(self.progress.conflicts().clone(), next, 0).await {
            Ok(seq) => Ok(seq),
            Err(failure) => Err(self.abort_clearing(failure).await),
        }
    }

    async fn abort_clearing(&mut self, failure: GroupFailure) -> Error {
        let failure = self.rollback_after(failure).await;
        self.owner.explain_without_rows(failure).await
    }

    /// Rolls back a transaction that spans several calls, and returns the cause of its failure.
    pub(crate) async fn abort(&mut self, failure: GroupFailure) -> WriteHalt {
        let failure = self.rollback_after(failure).await;
        self.owner.explain(failure, &[]).await
    }

    async fn rollback_after(&mut self, failure: GroupFailure) -> GroupFailure {
        if failure.error().is_some_and(Error::is_connection_gone) {
            return failure;
        }
        self.rollback().await.map_or_else(GroupFailure::Other, |()| failure)
    }

    /// Closes the connection that writes rows. The caller may still release the owner.
    pub(crate) async fn close(mut self) -> Owner {
        // If this fails, the next owner finds that the session has ended.
        drop(self.owner.close_spare_session(Duration::ZERO).await);
        if let Some(session) = self.session {
            session.close().await;
        }
        self.owner
    }
}
