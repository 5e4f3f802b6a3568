//! The owner of a job on its target: the epoch that it holds, and the sessions that it has opened.
//!
//! `target` creates the owner, and all code that writes uses it. Every session that writes rows or definitions is opened here
//! and registered before its first use, so that the next owner can kill it (docs/algorithms/fenced-commit.md). Control sessions are
//! borrowed from a pool, and hold no lock when they are returned.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::sink::ownership::inherited_rows;
use crate::sink::start_over::WriteHalt;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId, NodeId, Seq, SourceEpoch};
use peer_replication::job::database::address;
use peer_replication::ownership::{AcquireRequest, FenceRow};
use peer_replication::planner::TargetSettings;
use peer_replication::stream::Origin;
use peer_replication::topology::ServerRole;
use peer_schema::quote;
use peer_schema::table::TargetRole;

use crate::connector::Database;
use crate::error::Error;
use crate::flavor::Flavor;
use crate::session::Session;
use crate::sink::ownership::fence_server;
use crate::sink::ownership::heartbeats::Tenure;
use crate::sink::ownership::meta::{Meta, job_condition};
use crate::sink::ownership::progress_commit::{ProgressCommit, REFUSED, progress_statement};
use crate::sink::ownership::upgrade;
use crate::sink::ownership::{fence, fence_row, registered_session};
use crate::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::sink::rows::statement::CheckedStatement;
use crate::sink::session_pool::PooledSession;
use crate::sink::tables::ddl_session;
use crate::sink::target_server::TargetSpec;
use crate::topology;

/// The current owner of a job, until another owner takes the fence.
#[derive(Debug)]
pub struct Owner {
    target: TargetSpec,
    tenure: Arc<Tenure>,
    server_uuid: String,
    flavor: Flavor,
    is_on_galera: bool,
    meta: Meta,
    job: JobId,
    epoch: Epoch,
    previous_crashes: u32,
    inherited_at: Option<Epoch>,
    /// The origin that the sessions attach to their DDL statements. It is the local origin if the job has no loop guard.
    origin: Origin,
    /// The session of the last schema change, and the time at which that ended.
    spare_session: Option<(Session, Instant)>,
}

impl Owner {
    /// Takes the fence with a new epoch and kills the sessions of all older owners.
    pub(crate) async fn acquire(target: &TargetSpec, request: &AcquireRequest) -> Result<Self, Error> {
        let meta = Meta::new(&target.sink().meta_schema);
        let mut control = target.pool().borrow().await?;
        let server = topology::require(&mut control, target.purpose()).await?;
        target.require_no_restart(&mut control).await?;
        upgrade::ensure(&mut control, &meta).await?;
        let epoch = fence::acquire(&mut control, &meta, request).await?;
        // This comes first, because the next statement overwrites the evidence of the failover.
        if server.has_inherited(&request.job.name) {
            inherited_rows::record(&mut control, &meta, &request.job.name, epoch).await?;
        }
        fence_server::record(&mut control, &meta, &request.job, epoch, &server).await?;
        upgrade::settle_contracts(&mut control, &meta, (&request.job, epoch), target.sink()).await?;
        let previous_crashes = fence::crash_count(&mut control, &meta, &request.job).await?;
        let inherited_at = inherited_rows::read(&mut control, &meta, &request.job.name).await?;
        let server_uuid = control.server_uuid().to_owned();
        Ok(Self {
            target: target.clone(),
            tenure: (target.heartbeats()).register(request.job.clone(), epoch, server_uuid.clone()),
            server_uuid,
            flavor: control.flavor(),
            is_on_galera: server.role() == ServerRole::GaleraNode,
            meta,
            job: request.job.clone(),
            epoch,
            previous_crashes,
            inherited_at,
            spare_session: None,
            origin: Origin::default().signed(&Origin::key_of(&request.instance.0)),
        })
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns how many consecutive previous owners died right after taking the job.
    pub(crate) fn previous_crashes(&self) -> u32 {
        self.previous_crashes
    }

    pub(crate) fn inherited_at(&self) -> Option<Epoch> {
        self.inherited_at
    }

    pub(crate) fn job(&self) -> &JobId {
        &self.job
    }

    pub(crate) fn meta(&self) -> &Meta {
        &self.meta
    }

    pub(crate) fn server_uuid(&self) -> &str {
        &self.server_uuid
    }

    pub(crate) fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Returns `host:port`, for errors.
    pub(crate) fn address(&self) -> String {
        address(self.target.database())
    }

    /// Returns an `Error::Unexpected` about the target.
    pub(crate) fn unexpected(&self, found: impl Into<Redactable>, expected: impl Into<String>) -> Error {
        Error::Unexpected {
            address: self.address(),
            found: found.into(),
            expected: expected.into(),
        }
    }

    /// Sets the source server. If the job has a loop guard, sessions opened after this call mark their DDL as originating from
    /// that server.
    pub(crate) fn set_source(&mut self, server_uuid: &str) {
        if self.has_loop_guard() {
            self.origin = Origin::default().through(server_uuid).signed(self.origin.key());
        }
    }

    pub(crate) fn default_settings(&self) -> TargetSettings {
        TargetSettings::new(self.job.clone(), self.flavor.server(), self.target_role())
    }

    pub(crate) fn target_role(&self) -> TargetRole {
        self.target.sink().target_role()
    }

    /// Returns whether writes must be marked with their origin.
    pub(crate) fn has_loop_guard(&self) -> bool {
        self.target.sink().has_loop_guard
    }

    /// Returns the origin with which this owner's sessions mark their DDL.
    pub(crate) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(crate) fn database(&self) -> &Database {
        self.target.database()
    }

    /// Borrows a session for queries and for the meta tables.
    pub(crate) async fn control(&self) -> Result<PooledSession, Error> {
        let control = self.target.pool().borrow().await?;
        self.require_same_server(&control)?;
        Ok(control)
    }

    /// Fails if the server was demoted. Call it before passing on an error whose fix would make the server writable.
    pub(crate) async fn require_primary(&self) -> Result<(), Error> {
        topology::require(&mut *self.control().await?, self.target.purpose())
            .await
            .map(drop)
    }

    /// Two connections to the same address may reach different servers.
    fn require_same_server(&self, session: &Session) -> Result<(), Error> {
        if session.server_uuid() == self.server_uuid {
            return Ok(());
        }
        let reason = "two connections reached different servers: a switchover is in progress, or a proxy spreads its connections";
        Err(Error::lost(session.address(), reason))
    }

    pub(crate) async fn connect(&mut self) -> Result<ApplySession, Error> {
        self.close_spare_session(Duration::ZERO).await?;
        let mut session = ApplySession::connect(self.database()).await?;
        session.session().set_origin(self.origin.clone());
        self.register(session.session()).await?;
        Ok(session)
    }

    pub(crate) async fn connect_for_ddl(&mut self) -> Result<Session, Error> {
        self.close_spare_session(Duration::ZERO).await?;
        let mut session = Session::connect_for_rows(self.database()).await?;
        session.set_origin(self.origin.clone());
        self.register(&mut session).await?;
        ddl_session::prepare(&mut session).await?;
        if self.is_on_galera {
            // An owner on another node cannot kill this session, and DDL does not update the progress row. The check first waits until
            // this node has applied everything that the cluster has committed.
            session.guard_definitions(&format!(
                "SET SESSION wsrep_sync_wait = 15; SET @peer_fence = IF(EXISTS (SELECT 1 FROM {} AND epoch = {}), 0, {})",
                self.meta.job_rows("fence", &self.job),
                self.epoch,
                self.flavor.failing_expression()
            ));
        }
        Ok(session)
    }

    /// Opens the session that applies a schema change from the source. A job has only one such session, so any left by an earlier
    /// owner is killed.
    pub(crate) async fn connect_for_schema_change(&mut self) -> Result<Session, Error> {
        let mut session = if let Some((session, _)) = self.spare_session.take() {
            session
        } else {
            let mut session = self.connect_for_ddl().await?;
            ddl_session::lock(&mut session, &mut *self.control().await?, &self.meta, &self.job).await?;
            session
        };
        session.set_origin(self.origin.clone());
        session.reread_secret(self.database())?;
        match self.fence().await?.map(|row| row.epoch) {
            Some(found) if found == self.epoch => Ok(session),
            found => Err(Error::FenceLost { held: self.epoch, found }),
        }
    }

    /// Keeps a session from `connect_for_schema_change` for the next statement of a migration, until its connection is needed.
    pub(crate) fn keep_for_schema_change(&mut self, session: Session) {
        self.spare_session = Some((session, Instant::now()));
    }

    /// Closes that session if it has been idle for this long.
    pub(crate) async fn close_spare_session(&mut self, idle_min: Duration) -> Result<(), Error> {
        match self.spare_session.take_if(|(_, since)| since.elapsed() >= idle_min) {
            Some((session, _)) => self.close_session(session).await,
            None => Ok(()),
        }
    }

    /// Closes a registered session, and removes it from the list of those that the next owner kills.
    pub(crate) async fn close_session(&mut self, session: Session) -> Result<(), Error> {
        let conn_id = session.connection_id();
        session.close().await;
        self.forget(conn_id).await
    }

    /// Unregisters a closed connection.
    pub(crate) async fn forget(&mut self, conn_id: u32) -> Result<(), Error> {
        registered_session::unregister(&mut *self.control().await?, &self.meta, &self.job, self.epoch, conn_id).await
    }

    async fn register(&mut self, session: &mut Session) -> Result<(), Error> {
        self.require_same_server(session)?;
        self.target.require_no_restart(session).await?;
        registered_session::register(&mut *self.control().await?, &self.meta, &self.job, self.epoch, session).await
    }

    /// Kills a connection whose statement would otherwise keep running.
    pub(crate) async fn kill(&mut self, conn_id: u32) -> Result<(), Error> {
        registered_session::kill(&mut *self.control().await?, conn_id.into()).await
    }

    /// Returns the statement that advances the job's progress, or fails if a newer owner exists. It is sent just before COMMIT.
    pub(crate) fn progress_statement(&self, commit: &ProgressCommit) -> String {
        progress_statement(&self.meta, &self.job, self.epoch, commit)
    }

    /// Returns the cause of a failed transaction, which has already been rolled back.
    pub(crate) async fn explain(&mut self, failure: GroupFailure, statements: &[CheckedStatement]) -> WriteHalt {
        WriteHalt::Failed(match failure {
            GroupFailure::StartOver(reason) => return reason.into(),
            GroupFailure::Commit(error) if error.server_code() == Some(REFUSED) => match self.rejection_cause().await {
                Ok(lost) | Err(lost) => lost,
            },
            GroupFailure::Commit(error) | GroupFailure::Other(error) => error,
            GroupFailure::Statement {
                at, error: Some(error), ..
            } => match statements.get(at) {
                Some(statement) => error.with_table(&statement.table.schema.name),
                None => error,
            },
            GroupFailure::Statement { at, found, .. } => {
                let operation = statements.get(at).map_or("a statement", |statement| statement.operation);
                let expected = statements.get(at).map_or(0, |statement| statement.expected);
                let found = found.map_or_else(|| "an unexpected number of".to_owned(), |found| found.to_string());
                self.unexpected(format!("{found} rows affected by {operation}"), format!("{expected} rows"))
            }
        })
    }

    /// Like `explain`, for a transaction that has written no changes of the stream, and so has no reason to start over.
    pub(crate) async fn explain_without_rows(&mut self, failure: GroupFailure) -> Error {
        match self.explain(failure, &[]).await {
            WriteHalt::Failed(error) => error,
            WriteHalt::StartOver(reason) => self.unexpected(reason.to_string(), "a transaction without rows"),
        }
    }

    async fn rejection_cause(&self) -> Result<Error, Error> {
        fence_row::rejection_cause(&mut *self.control().await?, &self.meta, &self.job, self.epoch).await
    }

    /// Records the peer that is about to run the source task, and returns the new source epoch, which identifies that task.
    pub(crate) async fn record_source(&mut self, source: &NodeId) -> Result<SourceEpoch, Error> {
        let before = self.fence().await?.map(|row| row.src_epoch).unwrap_or_default();
        let next = SourceEpoch(before.0 + 1);
        let sql = format!(
            "UPDATE {} SET source_epoch = {next}, source_peer_id = {} WHERE {} AND epoch = {}",
            self.meta.table("fence"),
            quote::text(&source.0),
            job_condition(&self.job),
            self.epoch
        );
        if self.control().await?.execute(sql).await? == 1 {
            return Ok(next);
        }
        Err(self.rejection_cause().await?)
    }

    pub async fn fence(&mut self) -> Result<Option<FenceRow>, Error> {
        fence_row::read(&mut *self.control().await?, &self.meta, &self.job).await
    }

    /// Has a heartbeat sent, which shows other peers that this owner is alive while it has nothing to commit.
    pub fn send_heartbeat(&self) {
        self.target.heartbeats().request(&self.tenure);
    }

    /// Fails if the target was last seen with another owner, or without a commit of this owner. `seq` is its latest commit.
    pub(crate) fn check_tenure(&self, seq: Seq) -> Result<(), Error> {
        self.tenure.committed(seq);
        self.tenure.check()
    }

    /// Releases the job, so that the next owner can take over without delay. `ending` is a session that has just been killed, if
    /// any. It stays registered, so that the next owner waits for it to end.
    pub(crate) async fn release(self, ending: Option<u32>) -> Result<(), Error> {
        self.target.heartbeats().withdraw(&self.tenure).await;
        fence::release(&mut *self.control().await?, &self.meta, &self.job, self.epoch, ending).await?;
        Ok(())
    }
}
