//! One of a job's two servers, reached through whichever peer can: the orders of a cut-over, and the checks of `group` and `move`.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::core::cutover::server_order::{ServerAnswer, ServerOrder};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::NodeId;
use crate::core::job::spec::{DatabaseSpec, JobSpec, Task};
use crate::core::member::name_of;
use crate::core::placement::ranking::{Outcome, rank};
use crate::mysql::cutover;
use crate::mysql::source::replica_set::ReplicaSet;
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
    /// The server, or all of `hosts`.
    servers: Vec<DatabaseSpec>,
    /// The peer that reached it last; `None` if one is to be found.
    via: Option<NodeId>,
}

impl<'a> RemoteServer<'a> {
    /// The server that this task of a job connects to.
    pub(crate) fn new(peer: &'a PeerHandle, spec: &'a JobSpec, task: Task) -> Self {
        let servers = if task == Task::Source {
            spec.source.servers()
        } else {
            vec![spec.database(task).clone()]
        };
        Self {
            peer,
            spec,
            task,
            servers,
            via: None,
        }
    }

    /// The server at this host and port instead, with the same login.
    #[must_use]
    pub(crate) fn at(self, address: &(String, u16)) -> Self {
        Self {
            servers: vec![self.spec.database(self.task).at(address)],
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
        let response = if self.peer.me().is_self(node) {
            timeout(ORDER_TIME_MAX, answer(self.servers.clone(), order)).await.ok()
        } else {
            let request = Request::OrderServer {
                servers: Json::new(self.servers.clone()),
                order: Json::new(order.clone()),
            };
            self.peer.me().ask(node, &request, ORDER_TIME_MAX).await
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

/// Carries out an order on the primary among these servers.
pub(crate) async fn answer(servers: Vec<DatabaseSpec>, order: &ServerOrder) -> Response {
    match async { cutover::carry_out(&ReplicaSet::new(servers).choose().await?, order).await }.await {
        Ok(answer) => Response::ServerOrdered {
            answer: Json::new(answer),
        },
        Err(error) => Response::Refused {
            fault: Json::new(error.fault()),
        },
    }
}
