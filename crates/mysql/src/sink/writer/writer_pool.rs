//! The connections on which a job writes in parallel, and how many of them the target can bear.

use std::time::Duration;

use peer_replication::apply::{Completion, Concurrency, ConnectionRefusals, WriterLimit};
use peer_replication::job::{ApplySpec, ThreadLimit};
use tokio::time::Instant;
use tracing::info;

use crate::error::Error;
use crate::server::server_load::ServerLoad;
use crate::sink::committer::Committer;
use crate::sink::owner::Owner;
use crate::sink::rows::apply_session::ApplySession;
use crate::sink::writer::read_ahead::PageReaders;

/// Time between two samples of the target's load.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Idle time after which a connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct WriterPool {
    idle: Vec<ApplySession>,
    readers: PageReaders,
    concurrency: Concurrency,
    refusals: ConnectionRefusals,
    max_threads_running: ThreadLimit,
    began: Instant,
    load_sampled_at: Instant,
}

impl Default for WriterPool {
    fn default() -> Self {
        Self {
            idle: Vec::new(),
            readers: PageReaders::default(),
            concurrency: Concurrency::default(),
            refusals: ConnectionRefusals::default(),
            max_threads_running: ThreadLimit::default(),
            began: Instant::now(),
            load_sampled_at: Instant::now(),
        }
    }
}

impl WriterPool {
    pub(super) fn set_limits(&mut self, apply: &ApplySpec) {
        let connections = usize::try_from(apply.connections.0).unwrap_or(usize::MAX);
        let granted = self.writer_limit().map_or(usize::MAX, |limit| limit.connections);
        self.concurrency.set_max(connections.min(granted));
        self.max_threads_running = apply.max_threads_running;
    }

    /// Returns the limit that applies because the target has recently refused a connection.
    pub(crate) fn writer_limit(&self) -> Option<WriterLimit> {
        self.refusals.limit(self.began.elapsed())
    }

    /// Returns the number of connections that the job may use at present.
    pub(crate) fn connection_limit(&self) -> usize {
        self.concurrency.limit()
    }

    /// Returns the number of connections that may read ahead.
    pub(super) fn reader_limit(&self) -> usize {
        self.concurrency.spare()
    }

    /// Writers and readers share the job's limit, so this closes the idle ones of the kind that the next transaction does not need.
    pub(super) async fn make_room(&mut self, has_readers: bool, owner: &mut Owner) -> Result<PageReaders, Error> {
        if has_readers {
            close_all(std::mem::take(&mut self.idle), owner).await?;
        } else {
            self.readers.close_idle(Duration::ZERO).await;
        }
        Ok(self.readers.clone())
    }

    pub(super) async fn record_commit(&mut self, completion: Completion, had_readers: bool) {
        if !had_readers {
            self.concurrency.completed(self.began.elapsed(), completion);
        } else if let Some(readers) = self.readers.close_if_refused().await {
            self.record_refusal(readers + 1);
        }
    }

    pub(super) fn record_rollback(&mut self) {
        self.concurrency.reduce_to(self.concurrency.limit() / 2);
    }

    /// Reduces concurrency while the target is busy with other clients or is running out of connections. `in_use` counts the job's own.
    pub(super) async fn sample_load(&mut self, owner: &mut Owner, in_use: usize) -> Result<(), Error> {
        if self.load_sampled_at.elapsed() < LOAD_INTERVAL {
            return Ok(());
        }
        self.load_sampled_at = Instant::now();
        let load = ServerLoad::read(&mut *owner.control().await?).await?;
        let others = load.threads_running.saturating_sub(in_use as u64);
        let is_busy = self.max_threads_running.is_exceeded_by(others) || load.is_short_of_connections;
        if is_busy && self.concurrency.limit() > 1 {
            info!(job = %owner.job().name, ?load, "the target is busy, so the job uses fewer connections");
        }
        self.concurrency.set_busy(is_busy);
        Ok(())
    }

    /// Ensures that a connection is available for the next transaction. Returns false if the server refuses a new connection, in which case a
    /// transaction in flight must finish first. After a refusal, the job uses fewer connections for a while.
    pub(super) async fn reserve(&mut self, owner: &mut Owner, in_flight: usize) -> Result<bool, Error> {
        match self.connection(owner).await {
            Ok(session) => self.release(session),
            Err(error) if in_flight > 0 && error.is_connection_limit() => {
                let connections = self.record_refusal(in_flight);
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

    pub(super) async fn close(self) {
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
