//! Access to a job's source or target server through any peer that can reach it. Used by cut-overs, by jobs that keep objects, and
//! by the checks that `peer group` and `peer move` run.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use peer_cluster::cutover::Cutover;
use peer_cluster::membership::member::name_of;
use peer_cluster::placement::{Candidates, database_peers};
use peer_mysql::connector::statement_echo::StatementEcho;
use peer_mysql::cutover::takeover::ServerAccess;
use peer_mysql::topology::ServerSet;
use peer_mysql::{connector::credentials, cutover};
use peer_replication::cutover::{ServerCommand, ServerReply};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::{JobName, NodeId};
use peer_replication::job::{JobSpec, Task};
use peer_replication::secret::SecretUse;
use peer_replication::wire::Json;
use tokio::time::timeout;
use tracing::{Instrument, info, info_span};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::privileged;
use crate::transport::message::{Request, Response};

/// Timeout for one request. It allows for a hanging login, which takes 5 s to fail.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for a request that runs statements for every object.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for a request that rebuilds tables. A second attempt would start again, so the first must not be cut short.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Timeout for pinging the peer that served the previous request.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct RemoteServer<'a> {
    peer: &'a PeerHandle,
    spec: &'a JobSpec,
    task: Task,
    /// The server's host and port, or `None` for the primary of the job's source or target.
    server: Option<(String, u16)>,
    /// The peer that last reached the server. `None` if such a peer has yet to be found.
    via: Option<NodeId>,
}

impl<'a> RemoteServer<'a> {
    /// Creates a handle to the server that the job's `task` connects to.
    pub(crate) fn new(peer: &'a PeerHandle, spec: &'a JobSpec, task: Task) -> Self {
        Self {
            peer,
            spec,
            task,
            server: None,
            via: None,
        }
    }

    /// Redirects the handle to another host and port, with the same login.
    #[must_use]
    pub(crate) fn at(self, address: &(String, u16)) -> Self {
        Self {
            server: Some(address.clone()),
            ..self
        }
    }

    /// Asks all peers that could run the task to inspect the server, and returns the first response.
    ///
    /// # Errors
    /// No peer can reach the server. If the peers failed in different ways, an error from the server itself is preferred over a
    /// connectivity error.
    pub(crate) async fn inspect(&mut self) -> Result<ServerReply, Diagnostic> {
        let claim = self.peer.record(&self.spec.name).and_then(|record| record.claim.clone());
        let claim = claim.unwrap_or_default();
        let running: Vec<NodeId> = claim.source.into_iter().chain([claim.owner]).collect();
        let peers = database_peers(
            self.spec,
            self.task,
            &self.peer.view().roster,
            Candidates::NotExcluded,
            &running,
        )
        .map_err(|reason| self.no_response(reason))?;
        let mut tries: FuturesUnordered<_> = peers
            .iter()
            .map(|node| async { (node.clone(), self.inspect_through(node).await) })
            .collect();
        let mut faults = Vec::new();
        while let Some((node, answer)) = tries.next().await {
            match answer {
                Ok(answer) => {
                    drop(tries);
                    self.via = Some(node);
                    return Ok(answer);
                }
                Err(fault) => faults.push(fault),
            }
        }
        let telling = faults.into_iter().min_by_key(|fault| {
            (
                is_transient(fault) && fault.code != ErrorCode::NoPrimary,
                fault.code.is_secret_error(),
                fault.code == ErrorCode::NoPeerForDatabase,
            )
        });
        Err(telling.expect("at least one peer was asked"))
    }

    /// Inspects the server through the peer `node`.
    ///
    /// # Errors
    /// That peer does not respond, or cannot reach the server.
    pub(crate) async fn inspect_through(&self, node: &NodeId) -> Result<ServerReply, Diagnostic> {
        self.send(node, &ServerCommand::Inspect).await
    }

    /// Executes a request on the server through a single peer.
    ///
    /// # Errors
    /// The request failed. If the fault [`is_transient`], the request may nevertheless have been executed.
    pub(crate) async fn ask(&mut self, order: &ServerCommand) -> Result<ServerReply, Diagnostic> {
        if !self.is_proxy_alive().await {
            self.inspect().await?;
        }
        let node = self.via.take().expect("a peer has just answered");
        let answer = self.send(&node, order).await?;
        self.via = Some(node);
        Ok(answer)
    }

    async fn is_proxy_alive(&self) -> bool {
        let (me, Some(node)) = (self.peer.me(), &self.via) else {
            return false;
        };
        me.is_self(node) || me.request(node, &Request::Ping, PING_TIMEOUT).await.is_some()
    }

    async fn send(&self, node: &NodeId, order: &ServerCommand) -> Result<ServerReply, Diagnostic> {
        let job = self.spec.name.clone();
        let server = self.server.clone();
        let limit = match order {
            ServerCommand::RestoreTables { .. } => REBUILD_TIMEOUT,
            _ if order.is_slow() => SLOW_REQUEST_TIMEOUT,
            _ => REQUEST_TIMEOUT,
        };
        let response = if self.peer.me().is_self(node) {
            let answered = timeout(limit, answer(self.peer, &job, self.task, server.as_ref(), order)).await;
            if let Ok(answered) = answered {
                return answered;
            }
            None
        } else {
            let is_source = self.task == Task::Source;
            let order = Json::new(order.clone());
            let request = Request::OrderServer {
                job,
                is_source,
                server,
                order,
            };
            self.peer.me().request(node, &request, limit).await
        };
        match response {
            Some(Response::ServerOrdered(answer)) => Ok(answer.into_inner()),
            Some(Response::Refused(fault)) => Err(fault.into_inner()),
            _ => Err(self.no_response(format!("no answer through peer {}", name_of(&self.peer.view().roster, node)))),
        }
    }

    fn no_response(&self, found: String) -> Diagnostic {
        let object = format!("database of the {} task of job {}", self.task.as_str(), self.spec.name);
        Diagnostic::new(
            ErrorCode::NoPeerForDatabase,
            object,
            found,
            "a peer that can reach the database",
            "check `peer members`, and start a peer at the database's site",
        )
    }
}

impl ServerAccess for RemoteServer<'_> {
    fn run(&mut self, order: &ServerCommand) -> impl Future<Output = Result<ServerReply, Diagnostic>> + Send {
        self.ask(order)
    }
}

/// Returns whether a fault is a connectivity problem or a failover in progress, so that the request is worth retrying.
pub(crate) fn is_transient(fault: &Diagnostic) -> bool {
    matches!(fault.code, ErrorCode::NoPeerForDatabase | ErrorCode::NoPrimary) || fault.code.is_connection_failure()
}

/// Executes a request on a job's source or target, if this machine's secret permits it.
pub(crate) async fn answer(
    peer: &PeerHandle,
    job: &JobName,
    task: Task,
    server: Option<&(String, u16)>,
    order: &ServerCommand,
) -> Result<ServerReply, Diagnostic> {
    // Prefer the spec stored with the cut-over, because a cut-over continues even if its job is purged.
    let running = peer
        .record(job)
        .and_then(|record| Cutover::all(&record).find_map(|cutover| cutover.spec));
    let spec = match running {
        Some(spec) => *spec,
        None => privileged::known_job(peer, job).await?.1,
    };
    let mut connector = peer.me().connector().clone();
    if !order.is_part_of_a_job(&spec, task) {
        connector = connector.with_echo(StatementEcho::new(spec.sink.meta_schema(), |sql| info!("running {sql}")));
    }
    let connector = &connector;
    let carried_out = async {
        credentials::permit(connector, &spec, task)?;
        let may_switch = match credentials::permit_use(&connector.database(spec.database(task)), SecretUse::Switch) {
            Err(error) if !order.is_part_of_a_job(&spec, task) => return Err(error),
            permitted => permitted.is_ok(),
        };
        if matches!(order, ServerCommand::ReadObjects { .. }) {
            credentials::permit_objects(connector, &spec)?;
        }
        let server = match server {
            Some(address) => connector.database(&spec.database(task).at(address)),
            None => {
                let is_promotion = matches!(order, ServerCommand::ReadProgress(_));
                ServerSet::of_task(connector, &spec, task)
                    .unwatched_if(is_promotion)
                    .choose()
                    .await?
            }
        };
        cutover::run_command(&server, &spec, task, order, may_switch).await
    };
    // The statements contain stored programs, so they stay in this machine's log: `peer logs` takes the events of a span with `job`.
    let span = info_span!(parent: None, "switch", of = %spec.name, server = task.as_str());
    carried_out.instrument(span).await.map_err(|error| error.diagnostic())
}
