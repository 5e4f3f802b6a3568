//! The servers in a job's `hosts`: finds the one to read, and notices when that should be another (docs/failover.md).
//!
//! It only asks; promoting a replica is the business of the user's own tools. The choice is made by `core::stream::failover`.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::core::job::spec::{DatabaseSpec, SourceSpec};
use crate::core::placement::reach::address;
use crate::core::redactable::{Redactable, redactable};
use crate::core::stream::failover::{ServerState, SplitBrain, choose};
use crate::mysql::error::Error;
use crate::mysql::group_primaries;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat::parse_set;
use crate::mysql::source::session;

/// How long a server in the peer's own site may take to log in and answer. One that swallows packets delays each start of a stream by this much.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// Time between two questions while a stream runs.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Pause after a refused login: servers count wrong passwords, and may lock the account for them.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

/// A primary and its replicas, with a session to each one that answers. A set of one is never asked.
#[derive(Debug)]
pub(crate) struct ReplicaSet {
    servers: Vec<WatchedServer>,
}

#[derive(Debug)]
struct WatchedServer {
    spec: DatabaseSpec,
    session: Option<Session>,
    /// When and why it refused the last login; `None` if it did not.
    refusal: Option<(Instant, Redactable)>,
}

impl ReplicaSet {
    /// Connects to nothing yet.
    pub(crate) fn of(source: &SourceSpec) -> Self {
        Self::new(source.servers())
    }

    /// The same for one server or more.
    pub(crate) fn new(servers: Vec<DatabaseSpec>) -> Self {
        let watched = |spec| WatchedServer {
            spec,
            session: None,
            refusal: None,
        };
        Self {
            servers: servers.into_iter().map(watched).collect(),
        }
    }

    /// Returns the server to read. If none answers it is the first, whose connection then says why.
    ///
    /// # Errors
    /// [`Error::Failover`] if it is not clear which one takes the writes.
    pub(crate) async fn choose(&mut self) -> Result<DatabaseSpec, Error> {
        let states = self.ask().await;
        let best = self.best(&states)?;
        let chosen = self
            .servers
            .iter()
            .find(|server| best.is_some_and(|best| best.address == address(&server.spec)));
        group_primaries::resolve(&chosen.unwrap_or(&self.servers[0]).spec)
    }

    /// Returns the reason once the job should no longer read `current`. That a server has died is noticed by its stream.
    pub(crate) async fn superseded(mut self, current: &DatabaseSpec) -> Error {
        if let [only] = &self.servers[..] {
            group_primaries::switched(&only.spec, current).await;
            return taken_over(&format!("another member of {}", only.spec.host), &address(current));
        }
        let (current, mut chosen_before) = (address(current), None);
        loop {
            sleep(ASK_EVERY).await;
            let states = self.ask().await;
            let own = states.iter().find(|state| state.address == current);
            if let (Some(own), Some(chosen)) = (own, &chosen_before)
                && own.is_superseded_by(chosen)
            {
                return taken_over(&chosen.address, &current);
            }
            match self.best(&states) {
                Ok(best) => chosen_before = best.cloned(),
                Err(error) => return error,
            }
        }
    }

    async fn ask(&mut self) -> Vec<ServerState> {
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
            // The one that refuses may be the primary, and the job would seem up to date without its writes.
            (Some(best), Some((_, refusal))) if !best.is_writable => Err(Error::Failover {
                found: redactable!("{} is read-only, and {}", Redactable::from(&best.address), refusal),
                fix:
                    "give the job's account and its secret access to every server in `hosts`; `peer check` names what is missing"
                        .into(),
            }),
            _ => Ok(best),
        }
    }
}

fn taken_over(new: &str, old: &str) -> Error {
    Error::Failover {
        found: format!("{new} has taken over from {old}").into(),
        fix: "No action needed: the job goes on there.".into(),
    }
}

fn split_brain(SplitBrain(one, other): SplitBrain<'_>) -> Error {
    let only = |here: &ServerState, there: &ServerState| match here.executed.subtract(&there.executed) {
        own if own.is_empty() => String::new(),
        own => format!("; only {} has {own}", here.address),
    };
    Error::Failover {
        found: format!(
            "both {} and {} take writes{}{}",
            one.address,
            other.address,
            only(one, other),
            only(other, one)
        )
        .into(),
        fix: "run SET GLOBAL super_read_only = ON on the one that is not the primary".into(),
    }
}

impl WatchedServer {
    /// `None` if it does not answer.
    async fn state(&mut self) -> Option<ServerState> {
        if self.refusal.as_ref().is_some_and(|(at, _)| at.elapsed() < REFUSED_PAUSE) {
            return None;
        }
        self.refusal = None;
        let answer = timeout(ANSWER_TIME_MAX, self.query()).await.ok()?;
        let is_refusal = |error: &&Error| !matches!(error, Error::Unreachable { .. }) && !error.is_connection_gone();
        self.refusal = answer
            .as_ref()
            .err()
            .filter(is_refusal)
            .map(|error| (Instant::now(), error.message()));
        answer.ok()
    }

    /// Keeps the session only if it has answered.
    async fn query(&mut self) -> Result<ServerState, Error> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => session::connect(&self.spec).await?,
        };
        let row = session
            .first::<(bool, String)>("SELECT NOT @@GLOBAL.read_only, @@GLOBAL.gtid_executed")
            .await?;
        let (is_writable, executed) = row.unwrap_or_default();
        let executed = parse_set(&session, &executed)?;
        self.session = Some(session);
        Ok(ServerState {
            address: address(&self.spec),
            is_writable,
            executed,
        })
    }
}
