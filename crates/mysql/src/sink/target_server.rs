//! What the jobs of a peer share when they write to the same server with the same login and meta schema: a pool of
//! control sessions, their heartbeats, and the check that the server can be reached.
//! A job has connections of its own only while it writes.

use std::sync::Arc;

use peer_replication::diagnostic::Diagnostic;
use peer_replication::job::MysqlSink;
use peer_replication::job::database::{DatabaseSpec, address};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::registry::Registry;
use crate::sink::ownership::heartbeats::Heartbeats;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::store::Ownership;
use crate::sink::session_pool::SessionPool;
use crate::sink::target_reachability::{self, Reachability};

/// The servers that the jobs of one peer write to.
#[derive(Clone)]
pub struct TargetServers {
    connector: Connector,
    /// The key is the login and the meta schema.
    servers: Registry<(DatabaseSpec, String), TargetServer>,
}

impl TargetServers {
    pub fn new(connector: Connector) -> Self {
        Self {
            connector,
            servers: Registry::default(),
        }
    }

    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Returns a job's target. Jobs share only if their connection settings are identical, including the name of the secret.
    pub fn target(&self, sink: &MysqlSink) -> TargetSpec {
        // A database group that has another primary is another server.
        let server = self
            .connector
            .primaries()
            .resolve(&sink.endpoint)
            .unwrap_or_else(|_| sink.endpoint.clone());
        let key = (server, sink.meta_schema.clone());
        let database = self.connector.database(&sink.endpoint);
        let create = || TargetServer::start(database.clone(), Meta::new(&sink.meta_schema));
        TargetSpec {
            sink: sink.clone(),
            server: self.servers.get_or_create(key, TargetServer::is_reachable, create),
            database,
        }
    }
}

/// A job's settings for its target, and the connections that it shares with other jobs.
#[derive(Clone, Debug)]
pub struct TargetSpec {
    sink: MysqlSink,
    database: Database,
    server: Arc<TargetServer>,
}

#[derive(Debug)]
struct TargetServer {
    pool: Arc<SessionPool>,
    heartbeats: Arc<Heartbeats>,
    reachability: watch::Receiver<Reachability>,
    _monitoring: AbortOnDropHandle<()>,
}

impl TargetServer {
    fn start(endpoint: Database, meta: Meta) -> Self {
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
                    () = target_reachability::monitor(&endpoint, &report) => {}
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

    pub fn ownership(&self) -> Ownership {
        Ownership::with_pool(self.database.clone(), &self.sink.meta_schema, Arc::clone(self.pool()))
    }

    /// Waits until this peer cannot reach the server, or until the server's address leads to a different one. Meanwhile,
    /// `report_doubt` receives the reason why the address cannot be checked.
    pub(super) async fn lost(&self, report_doubt: impl Fn(Option<Diagnostic>)) -> Error {
        let mut reachability = self.server.reachability.clone();
        loop {
            let Reachability { doubt, lost } = reachability.borrow_and_update().clone();
            if let Some(error) = lost {
                return error;
            }
            report_doubt(doubt);
            if reachability.changed().await.is_err() {
                return Error::lost(address(&self.sink.endpoint), "the server is no longer monitored");
            }
        }
    }
}
