//! Chooses which server in a job's `hosts` to read, and detects when the job should move to another
//! (docs/guides/source-failover.md).
//!
//! It only queries the servers; promoting a replica is left to the user's own tools. `peer_replication::stream::failover` makes the choice.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use peer_replication::diagnostic::Action;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::job::SourceSpec;
use peer_replication::job::database::{DatabaseSpec, address};
use peer_replication::redactable;
use peer_replication::stream::failover::{ServerState, SplitBrain, choose};
use tokio::time::{Instant, sleep, timeout};

use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::positions;
use crate::source::session;

/// Time allowed for a server in this peer's own site to accept a login and answer a query. A server that drops packets delays
/// every stream start by this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Polling interval while a stream runs.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a refused login: servers count wrong passwords, and may lock the account for them.
const REFUSED_DELAY: Duration = Duration::from_secs(30);

/// A primary and its replicas, with a session to each server that responds. A single server is never polled.
#[derive(Debug)]
pub struct ReplicaSet {
    servers: Vec<WatchedServer>,
}

#[derive(Debug)]
struct WatchedServer {
    database: Database,
    session: Option<Session>,
    /// The time of the last login attempt and the server's reason for refusing it; `None` if it was not refused.
    refusal: Option<(Instant, Redactable)>,
}

impl ReplicaSet {
    /// Creates the set of a source's servers, without connecting.
    pub fn of(connector: &Connector, source: &SourceSpec) -> Self {
        Self::new(connector, &source.servers())
    }

    /// Creates a set of one or more servers, without connecting.
    pub fn new(connector: &Connector, servers: &[DatabaseSpec]) -> Self {
        let watched = |spec| WatchedServer {
            database: connector.database(spec),
            session: None,
            refusal: None,
        };
        Self {
            servers: servers.iter().map(watched).collect(),
        }
    }

    /// Returns the server to read. If none responds, returns the first, so that connecting to it reports the reason.
    ///
    /// # Errors
    /// [`Error::Failover`] if it is unclear which server accepts writes.
    pub fn choose(&mut self) -> BoxFuture<'_, Result<Database, Error>> {
        Box::pin(async move {
            let states = self.query_all().await;
            let best = self.best(&states)?;
            let chosen = self
                .servers
                .iter()
                .find(|server| best.is_some_and(|best| best.address == address(&server.database)));
            chosen.unwrap_or(&self.servers[0]).database.resolve()
        })
    }

    /// Waits until the job should stop reading from `current`, and returns the reason. This does not detect a dead server; the
    /// binlog stream does that.
    pub(crate) async fn superseded(mut self, current: &DatabaseSpec) -> Error {
        if let [only] = &self.servers[..] {
            only.database.connector().primaries().changed(&only.database, current).await;
            return failover_error(&format!("another member of {}", only.database.host), &address(current));
        }
        let current = address(current);
        let mut chosen_before = None;
        loop {
            sleep(QUERY_INTERVAL).await;
            let states = self.query_all().await;
            let own = states.iter().find(|state| state.address == current);
            if let (Some(own), Some(chosen)) = (own, &chosen_before)
                && own.is_superseded_by(chosen)
            {
                return failover_error(&chosen.address, &current);
            }
            match self.best(&states) {
                Ok(best) => chosen_before = best.cloned(),
                Err(error) => return error,
            }
        }
    }

    async fn query_all(&mut self) -> Vec<ServerState> {
        if self.servers.len() == 1 {
            return Vec::new();
        }
        join_all(self.servers.iter_mut().map(WatchedServer::state))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    fn best<'a>(&self, states: &'a [ServerState]) -> Result<Option<&'a ServerState>, Error> {
        let best = choose(states).map_err(split_brain)?;
        match (best, self.servers.iter().find_map(|server| server.refusal.as_ref())) {
            // The server that refused the login may be the primary. Reading a replica instead could make the job look up to date
            // while it misses the primary's writes.
            (Some(best), Some((_, refusal))) if !best.is_writable => Err(Error::failover(
                redactable!("{} is read-only, and {}", Redactable::from(&best.address), refusal),
                "make sure that both the job's account and the job's secret are valid for every server in `hosts`; `peer \
                     check` shows what is missing",
            )),
            _ => Ok(best),
        }
    }
}

fn failover_error(new: &str, old: &str) -> Error {
    Error::failover(
        format!("{new} has taken over from {old}"),
        Action::nothing("The job continues on the new server."),
    )
}

fn split_brain(SplitBrain(one, other): SplitBrain<'_>) -> Error {
    let only = |here: &ServerState, there: &ServerState| match here.executed.subtract(&there.executed) {
        own if own.is_empty() => String::new(),
        own => format!("; only {} has {own}", here.address),
    };
    Error::failover(
        format!(
            "both {} and {} accept writes{}{}",
            one.address,
            other.address,
            only(one, other),
            only(other, one)
        ),
        "run SET GLOBAL super_read_only = ON on the server that is not the primary",
    )
}

impl WatchedServer {
    /// Returns the server's state; `None` if it does not respond.
    async fn state(&mut self) -> Option<ServerState> {
        if self.refusal.as_ref().is_some_and(|(at, _)| at.elapsed() < REFUSED_DELAY) {
            return None;
        }
        self.refusal = None;
        let answer = timeout(RESPONSE_TIMEOUT, self.query()).await.ok()?;
        let is_refusal = |error: &&Error| !matches!(error, Error::Unreachable { .. }) && !error.is_connection_gone();
        self.refusal = answer
            .as_ref()
            .err()
            .filter(is_refusal)
            .map(|error| (Instant::now(), error.message()));
        answer.ok()
    }

    /// Queries the server's state. The session is kept for reuse only if the query succeeds.
    async fn query(&mut self) -> Result<ServerState, Error> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => session::connect(&self.database).await?,
        };
        let row = session.first::<bool>("SELECT NOT @@GLOBAL.read_only").await?;
        let is_writable = row.unwrap_or_default();
        let form = session.flavor().gtid_form();
        let executed = positions::executed(&mut session, form).await?;
        self.session = Some(session);
        Ok(ServerState {
            address: address(&self.database),
            is_writable,
            executed,
        })
    }
}
