//! One of a job's two servers, reached through whichever peer can: the orders of a cut-over, and the checks of `group` and `move`.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::actors::requests::privileged;
use crate::core::access::secret_policy::SecretUse;
use crate::core::cutover::server_order::{ServerAnswer, ServerOrder};
use crate::core::cutover::state::Cutover;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{JobName, NodeId};
use crate::core::job::spec::{JobSpec, Task};
use crate::core::member::name_of;
use crate::core::placement::ranking::{Outcome, rank};
use crate::mysql::source::replica_set::ReplicaSet;
use crate::mysql::{credentials, cutover};
use crate::wire::json::Json;
use crate::wire::message::{Request, Response};

/// Peers that try a server at once.
const ASKED_MAX: usize = 16;
/// How long an order may take: a login that hangs takes 5 s.
const ORDER_TIME_MAX: Duration = Duration::from_secs(8);
/// How long the peer that served last may take to show that it still lives.
const PING_TIME_MAX: Duration = Duration::from_secs(1);

pub(crate) struct RemoteServer<'a> {
    peer: &'a PeerHandle,
    spec: &'a JobSpec,
    task: Task,
    /// `None` for the primary of that side.
    server: Option<(String, u16)>,
    /// The peer that reached it last; `None` if one is to be found.
    via: Option<NodeId>,
}

impl<'a> RemoteServer<'a> {
    /// The server that this task of a job connects to.
    pub(crate) fn new(peer: &'a PeerHandle, spec: &'a JobSpec, task: Task) -> Self {
        Self {
            peer,
            spec,
            task,
            server: None,
            via: None,
        }
    }

    /// The server at this host and port instead, with the same login.
    #[must_use]
    pub(crate) fn at(self, address: &(String, u16)) -> Self {
        Self {
            server: Some(address.clone()),
            ..self
        }
    }

    /// Lets all peers that might run the task look at the server, and returns the first answer.
    ///
    /// # Errors
    /// None of them reaches it. The refusal of a server goes before the silence of a network.
    pub(crate) async fn inspect(&mut self) -> Result<ServerAnswer, Fault> {
        let mut verdicts = rank(self.spec, self.task, &self.peer.view().roster).verdicts;
        verdicts.retain(|verdict| !matches!(verdict.verdict, Outcome::Dead | Outcome::Excluded));
        let claim = self
            .peer
            .jobs()
            .view()
            .get(&self.spec.name)
            .and_then(|record| record.claim.clone())
            .unwrap_or_default();
        verdicts.sort_by_key(|verdict| verdict.peer != claim.owner && Some(&verdict.peer) != claim.source.as_ref());
        let asked = verdicts.iter().take(ASKED_MAX);
        let mut tries: FuturesUnordered<_> = asked
            .map(|verdict| async { (verdict.peer.clone(), self.inspect_through(&verdict.peer).await) })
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
        let telling = faults
            .into_iter()
            .min_by_key(|fault| (is_transient(fault), fault.code == ErrorCode::NoPeerForDatabase));
        Err(telling.unwrap_or_else(|| self.unanswered("no live peer may connect to it".to_owned())))
    }

    /// Lets this peer look at the server.
    ///
    /// # Errors
    /// It does not answer, or does not reach the server.
    pub(crate) async fn inspect_through(&self, node: &NodeId) -> Result<ServerAnswer, Fault> {
        self.send(node, &ServerOrder::Inspect).await
    }

    /// Has an order carried out by one peer.
    ///
    /// # Errors
    /// Whether it was carried out is unknown if the fault [`is_transient`].
    pub(crate) async fn ask(&mut self, order: &ServerOrder) -> Result<ServerAnswer, Fault> {
        if !self.is_via_alive().await {
            self.inspect().await?;
        }
        let node = self.via.take().expect("a peer has just answered");
        let answer = self.send(&node, order).await?;
        self.via = Some(node);
        Ok(answer)
    }

    async fn is_via_alive(&self) -> bool {
        let (me, Some(node)) = (self.peer.me(), &self.via) else {
            return false;
        };
        me.is_self(node) || me.ask(node, &Request::Ping, PING_TIME_MAX).await.is_some()
    }

    async fn send(&self, node: &NodeId, order: &ServerOrder) -> Result<ServerAnswer, Fault> {
        let (job, server) = (self.spec.name.clone(), self.server.clone());
        let response = if self.peer.me().is_self(node) {
            let answered = timeout(ORDER_TIME_MAX, answer(self.peer, &job, self.task, server.as_ref(), order)).await;
            if let Ok(answered) = answered {
                return answered;
            }
            None
        } else {
            let (is_source, order) = (self.task == Task::Source, Json::new(order.clone()));
            self.peer
                .me()
                .ask(
                    node,
                    &Request::OrderServer {
                        job,
                        is_source,
                        server,
                        order,
                    },
                    ORDER_TIME_MAX,
                )
                .await
        };
        match response {
            Some(Response::ServerOrdered { answer }) => Ok(answer.into_inner()),
            Some(Response::Refused { fault }) => Err(fault.into_inner()),
            _ => Err(self.unanswered(format!("no answer through peer {}", name_of(&self.peer.view().roster, node)))),
        }
    }

    fn unanswered(&self, found: String) -> Fault {
        let object = format!("database of the {} task of job {}", self.task.as_str(), self.spec.name);
        Fault::new(
            ErrorCode::NoPeerForDatabase,
            object,
            found,
            "a peer that reaches it",
            "see `peer members`, and start a peer in that site",
        )
    }
}

/// Whether a fault is one of the way to a server, so that the order is worth giving again.
pub(crate) fn is_transient(fault: &Fault) -> bool {
    fault.code == ErrorCode::NoPeerForDatabase || fault.code.is_connection_failure()
}

/// Carries out an order on one side of a job, as far as this machine's secret allows it.
pub(crate) async fn answer(
    peer: &PeerHandle,
    job: &JobName,
    task: Task,
    server: Option<&(String, u16)>,
    order: &ServerOrder,
) -> Result<ServerAnswer, Fault> {
    // A switch outlives a purge of its job.
    let running = peer
        .jobs()
        .view()
        .get(job)
        .and_then(|record| Cutover::all(record).find_map(|cutover| cutover.spec));
    let spec = match running {
        Some(spec) => *spec,
        None => privileged::known_job(peer, job).await?.1,
    };
    let servers = match (server, task) {
        (Some(address), _) => vec![spec.database(task).at(address)],
        (None, Task::Source) => spec.source.servers(),
        (None, Task::Sink) => vec![spec.database(task).clone()],
    };
    let carried_out = async {
        credentials::permit(&spec, task)?;
        if *order != ServerOrder::Inspect {
            credentials::permit_use(spec.database(task), SecretUse::Switch)?;
        }
        cutover::carry_out(&ReplicaSet::new(servers).choose().await?, spec.sink.meta_schema(), order).await
    };
    carried_out.await.map_err(|error| error.fault())
}
