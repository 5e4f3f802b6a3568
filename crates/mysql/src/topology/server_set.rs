//! The servers that a job names for one side, with a session to each that answers.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use peer_replication::diagnostic::{Action, Diagnostic};
use peer_replication::ids::JobName;
use peer_replication::job::database::{DatabaseSpec, address};
use peer_replication::job::{JobSpec, SourceSpec, Task};
use peer_replication::topology::{Purpose, ServerProbe, SiteProbes, choose, is_superseded};
use tokio::time::{Instant, sleep, timeout};

use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::session::Session;
use crate::topology::probe::{self, ProbeDepth, refused};

/// Time allowed for a server in this peer's own site to accept a login and answer the probe. A server that drops packets delays
/// every choice by this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two probes of a running job.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a refused login: servers count wrong passwords, and may lock the account for them.
const REFUSED_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct ServerSet {
    servers: Vec<WatchedServer>,
    purpose: Purpose,
}

#[derive(Debug)]
struct WatchedServer {
    database: Database,
    session: Option<Session>,
    /// The time of the last login attempt and the server's reason for refusing it; `None` if it was not refused.
    refusal: Option<(Instant, Diagnostic)>,
}

impl ServerSet {
    /// Creates a set of one or more servers, without connecting.
    pub fn new(connector: &Connector, servers: &[DatabaseSpec], purpose: Purpose) -> Self {
        let watched = |spec| WatchedServer {
            database: connector.database(spec),
            session: None,
            refusal: None,
        };
        Self {
            servers: servers.iter().map(watched).collect(),
            purpose,
        }
    }

    pub fn source(connector: &Connector, source: &SourceSpec) -> Self {
        Self::new(connector, &source.servers(), Purpose::Read)
    }

    pub fn of_task(connector: &Connector, spec: &JobSpec, task: Task) -> Self {
        match task {
            Task::Source => Self::source(connector, &spec.source),
            Task::Sink => Self::target(connector, &spec.sink.servers(), &spec.name, spec.sink.meta_schema()),
        }
    }

    pub(crate) fn target(connector: &Connector, servers: &[DatabaseSpec], job: &JobName, meta_schema: &str) -> Self {
        Self::new(connector, servers, connector.last_fences().purpose(job, meta_schema))
    }

    /// See [`WritingJob::is_unwatched`](peer_replication::topology::WritingJob::is_unwatched).
    #[must_use]
    pub fn unwatched_if(mut self, is_unwatched: bool) -> Self {
        if let Purpose::Write(writer) = &mut self.purpose {
            writer.is_unwatched = is_unwatched;
        }
        self
    }

    /// Returns the server to use. If none answers, returns the first, so that connecting to it reports the reason.
    /// A single server is not contacted, so the caller must still pass its session to [`probe::require`].
    ///
    /// # Errors
    /// No server has the required role, or several claim it.
    pub fn choose(&mut self) -> BoxFuture<'_, Result<Database, Error>> {
        Box::pin(async move {
            if let [only] = &self.servers[..] {
                return only.database.resolve();
            }
            let site = self.probe_all().await;
            if site.answered.is_empty() {
                let refusing = self.servers.iter().find(|server| server.refusal.is_some());
                return refusing.unwrap_or(&self.servers[0]).database.resolve();
            }
            let chosen = choose(&site, &self.purpose).map_err(refused)?;
            let server = self.servers.iter().find(|server| address(&server.database) == chosen.address);
            Ok(server.expect("the probe came from this set").database.clone())
        })
    }

    /// Opens a session on the chosen server, and confirms the server's role on that session.
    pub fn connect(mut self) -> BoxFuture<'static, Result<Session, Error>> {
        Box::pin(async move {
            let mut session = Session::connect(&self.choose().await?).await?;
            probe::require(&mut session, &self.purpose).await?;
            Ok(session)
        })
    }

    /// Like `connect`, for callers that open their own sessions.
    pub async fn confirm(self) -> Result<Database, Error> {
        let session = self.connect().await?;
        let database = session.database().clone();
        session.close().await;
        Ok(database)
    }

    /// Waits until the job should stop reading from `current`, and returns the reason. This does not detect a dead server; the
    /// binlog stream does that.
    pub(crate) async fn superseded(mut self, current: &DatabaseSpec) -> Error {
        if let [only] = &self.servers[..] {
            only.database.connector().primaries().changed(&only.database, current).await;
            return failover_error(&format!("another member of {}", only.database.host), &address(current));
        }
        let current = address(current);
        let mut earlier_choice = None;
        loop {
            sleep(PROBE_INTERVAL).await;
            let site = self.probe_all().await;
            let Some(own) = site.answered.iter().find(|server| server.address == current) else {
                continue;
            };
            match choose(&site, &self.purpose) {
                Ok(chosen) if is_superseded(&site, own, chosen, earlier_choice.as_ref()) => {
                    return failover_error(&chosen.address, &current);
                }
                Ok(chosen) => earlier_choice = Some(chosen.clone()),
                Err(refusal) => return refused(refusal),
            }
        }
    }

    pub(crate) async fn probe_all(&mut self) -> SiteProbes {
        let probes = join_all(self.servers.iter_mut().map(|server| server.probe(&self.purpose))).await;
        let silent = self.servers.iter().zip(&probes).filter(|(_, probe)| probe.is_none());
        SiteProbes {
            silent: silent.map(|(server, _)| address(&server.database)).collect(),
            answered: probes.into_iter().flatten().collect(),
            is_list: self.servers.len() > 1,
            refusal: self
                .servers
                .iter()
                .find_map(|server| Some(server.refusal.as_ref()?.1.clone())),
        }
    }
}

fn failover_error(new: &str, old: &str) -> Error {
    Error::failover(
        format!("{new} has taken over from {old}"),
        Action::nothing("The job continues on the new server."),
    )
}

impl WatchedServer {
    /// Returns `None` if the server does not answer.
    async fn probe(&mut self, purpose: &Purpose) -> Option<ServerProbe> {
        if self.refusal.as_ref().is_some_and(|(at, _)| at.elapsed() < REFUSED_DELAY) {
            return None;
        }
        self.refusal = None;
        let answer = timeout(RESPONSE_TIMEOUT, self.query(purpose)).await.ok()?;
        let is_refusal = |error: &&Error| !error.is_connection_gone() && !error.is_not_ready();
        self.refusal = answer
            .as_ref()
            .err()
            .filter(is_refusal)
            .map(|error| (Instant::now(), error.diagnostic()));
        answer.ok()
    }

    /// The session is kept for reuse only if the probe succeeds.
    async fn query(&mut self, purpose: &Purpose) -> Result<ServerProbe, Error> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => Session::connect(&self.database).await?,
        };
        let probe = probe::read(&mut session, purpose, ProbeDepth::Comparison).await?;
        self.session = Some(session);
        Ok(probe)
    }
}
