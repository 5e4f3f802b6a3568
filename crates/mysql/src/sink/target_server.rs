//! What the jobs of a peer share when they write to the same server with the same login and meta schema: a pool of
//! control sessions, their heartbeats, and the checks that the server can be reached and is still the primary.
//! A job has connections of its own only while it writes.

use std::sync::Arc;
use std::time::Duration;

use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::JobId;
use peer_replication::job::MysqlSink;
use peer_replication::job::database::{DatabaseSpec, address};
use peer_replication::topology::{GroupMembership, Purpose, WritingJob, choose};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::connector::registry::Registry;
use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::heartbeats::Heartbeats;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::store::Ownership;
use crate::sink::session_pool::SessionPool;
use crate::sink::site_watch::{ProbeRound, SiteWatch};
use crate::sink::target_reachability::{self, Reachability};
use crate::topology::{ServerSet, refused};

/// The servers that the jobs of one peer write to.
#[derive(Clone)]
pub struct TargetServers {
    connector: Connector,
    /// The key is the login and the meta schema.
    servers: Registry<(DatabaseSpec, String), TargetServer>,
    sites: Registry<(Vec<DatabaseSpec>, String), SiteWatch>,
}

impl TargetServers {
    pub fn new(connector: Connector) -> Self {
        Self {
            connector,
            servers: Registry::default(),
            sites: Registry::default(),
        }
    }

    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Returns the server that a job writes to until [`Sink::unreachable`](peer_flow::sink::Sink::unreachable) ends it. Jobs share only
    /// if their connection settings are identical, including the name of the secret.
    ///
    /// # Errors
    /// The job has `hosts`, and none of them can be chosen.
    pub async fn target(&self, sink: &MysqlSink, job: &JobId) -> Result<TargetSpec, Error> {
        let writer = self.connector.last_fences().writer(&job.name, &sink.meta_schema);
        let purpose = Purpose::Write(writer.clone());
        let servers = sink.servers();
        let mut chosen = &sink.endpoint;
        let (mut site, mut probed_at) = (None, None);
        if servers.len() > 1 {
            let start = || SiteWatch::start(ServerSet::new(&self.connector, &servers, purpose.clone()));
            let watch = self
                .sites
                .get_or_create((servers.clone(), sink.meta_schema.clone()), |_| true, start);
            let ProbeRound { began, site: probes } = watch.latest().await;
            probed_at = Some(began);
            // If none answers, connecting to the first reports the reason.
            if !probes.answered.is_empty() || probes.refusal.is_some() {
                let starting = Purpose::Write(WritingJob {
                    is_unwatched: true,
                    ..writer
                });
                let primary = choose(&probes, &starting).map_err(refused)?;
                chosen =
                    (servers.iter().find(|server| address(server) == primary.address)).expect("the probe came from this list");
                probed_at = probed_at.filter(|_| primary.membership == GroupMembership::None);
            }
            site = Some(watch);
        }
        let database = self.connector.database(chosen);
        // A database group that has another primary is another server.
        let login = self.connector.primaries().resolve(chosen).unwrap_or_else(|_| chosen.clone());
        let create = || TargetServer::start(database.clone(), Meta::new(&sink.meta_schema), purpose.clone());
        Ok(TargetSpec {
            sink: sink.clone(),
            job: job.clone(),
            server: self
                .servers
                .get_or_create((login, sink.meta_schema.clone()), TargetServer::is_reachable, create),
            database,
            purpose,
            site,
            probed_at,
        })
    }
}

/// A job's settings for its target, and the connections that it shares with other jobs.
#[derive(Clone, Debug)]
pub struct TargetSpec {
    sink: MysqlSink,
    job: JobId,
    purpose: Purpose,
    database: Database,
    server: Arc<TargetServer>,
    /// `None` if the job names one server.
    site: Option<Arc<SiteWatch>>,
    /// When the probes that chose the server began; `None` if its own role shows whether it is still the primary.
    probed_at: Option<Instant>,
}

#[derive(Debug)]
struct TargetServer {
    pool: Arc<SessionPool>,
    heartbeats: Arc<Heartbeats>,
    reachability: watch::Receiver<Reachability>,
    _monitoring: AbortOnDropHandle<()>,
}

impl TargetServer {
    fn start(endpoint: Database, meta: Meta, purpose: Purpose) -> Self {
        let pool = SessionPool::new(endpoint.clone());
        let heartbeats = Arc::new(Heartbeats::default());
        let (report, reachability) = watch::channel(Reachability::default());
        Self {
            pool: Arc::clone(&pool),
            heartbeats: Arc::clone(&heartbeats),
            reachability,
            _monitoring: AbortOnDropHandle::new(tokio::spawn(async move {
                tokio::select! {
                    never = heartbeats.run(&pool, &meta) => match never {},
                    () = target_reachability::monitor(&endpoint, &purpose, &report) => {}
                }
            })),
        }
    }

    fn is_reachable(&self) -> bool {
        self.reachability.has_changed().is_ok() && self.reachability.borrow().lost.is_none()
    }
}

impl TargetSpec {
    pub(super) fn sink(&self) -> &MysqlSink {
        &self.sink
    }

    pub(super) fn database(&self) -> &Database {
        &self.database
    }

    pub(super) fn pool(&self) -> &Arc<SessionPool> {
        &self.server.pool
    }

    pub(super) fn heartbeats(&self) -> &Heartbeats {
        &self.server.heartbeats
    }

    pub(super) fn job(&self) -> &JobId {
        &self.job
    }

    pub(super) fn purpose(&self) -> &Purpose {
        &self.purpose
    }

    pub(super) fn reachability(&self) -> watch::Receiver<Reachability> {
        self.server.reachability.clone()
    }

    pub(super) fn site(&self) -> Option<&SiteWatch> {
        self.site.as_deref()
    }

    /// Fails if the server has restarted since it was chosen. It may have returned as a former primary, so a new sink must choose again.
    pub(super) async fn require_no_restart(&self, session: &mut Session) -> Result<(), Error> {
        let Some(probed_at) = self.probed_at else { return Ok(()) };
        let elapsed = probed_at.elapsed();
        let uptime = session.first::<(String, u64)>("SHOW GLOBAL STATUS LIKE 'Uptime'").await?;
        // The server subtracts whole seconds, so its value can be a second too high.
        if uptime.is_some_and(|(_, seconds)| Duration::from_secs(seconds.saturating_sub(1)) > elapsed) {
            return Ok(());
        }
        Err(refused(Diagnostic::stating(
            ErrorCode::NoPrimary,
            "hosts",
            format!("{} has restarted, and another server may have taken over", session.address()),
            Action::nothing("The job asks all servers again."),
        )))
    }

    pub fn ownership(&self) -> Ownership {
        Ownership::with_pool(&self.database, &self.sink.meta_schema, Arc::clone(self.pool()))
    }
}
