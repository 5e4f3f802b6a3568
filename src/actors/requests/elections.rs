//! Leader elections for `peer cluster elect`, decided by a majority of the peers. This module proposes each candidate's request
//! (a step) to the other peers, and votes on their proposals.
//!
//! The rules are in `peer_cluster::election::paxos`. Peers keep no session state for a candidate, so a candidate may contact any peer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use peer_cluster::election::{CandidateStep, ElectionQueue, PaxosAcceptor, Proposal, Votes, is_accepted, next_value};
use peer_cluster::membership::member::MemberState;
use peer_cluster::ownership::FirstSync;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::NodeId;
use peer_replication::wire::Json;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::actors::peer_context::PeerContext;
use crate::actors::ports::Ports;
use crate::store::{Store, election_store};
use crate::transport::message::{Request, Response};

/// Timeout for a voter's response, and also the total time for which a step is retried.
const VOTE_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum size of the range from which the random backoff after a lost round is drawn. The range grows with the time spent
/// retrying.
const BACKOFF_MIN: Duration = Duration::from_millis(20);

/// This peer's proposer and voter for elections. Clones share the same state.
#[derive(Clone)]
pub struct Elections {
    me: PeerContext,
    ports: Ports,
    store: Arc<Store>,
    /// The highest round number that this peer has seen in any election.
    round: Arc<AtomicU64>,
}

impl Elections {
    /// Votes are kept in `store`.
    pub fn new(me: PeerContext, ports: Ports, store: Arc<Store>) -> Self {
        Self {
            me,
            ports,
            store,
            round: Arc::default(),
        }
    }

    /// Applies a candidate's step to the election, and returns the resulting queue of candidates once a majority has accepted it.
    ///
    /// # Errors
    /// No majority accepted the step in time. The step may still take effect.
    pub async fn apply(&self, election: &str, step: &CandidateStep) -> Result<ElectionQueue, Diagnostic> {
        let began = Instant::now();
        while began.elapsed() < VOTE_TIMEOUT {
            if let Some(queue) = self.propose(election, step).await {
                return Ok(queue);
            }
            let jitter = ((self.ports.random)() % 100) as f64 / 100.0;
            sleep(began.elapsed().max(BACKOFF_MIN).mul_f64(jitter)).await;
        }
        let expected = "votes from a majority of the peers, or from all peers the first time that an election name is used";
        Err(Diagnostic::new(
            ErrorCode::NoElectionQuorum,
            format!("election {election}"),
            "too few peers have voted",
            expected,
            "start the peers that `peer members` shows as dead; if they are permanently gone, remove \
             them with `peer node forget` and use a new election name",
        ))
    }

    pub async fn answer(&self, election: String, proposal: Proposal) -> Result<Response, Diagnostic> {
        self.round.fetch_max(proposal.ballot.0, Ordering::Relaxed);
        let store = Arc::clone(&self.store);
        let acceptor = spawn_blocking(move || election_store::vote(&store, &election, proposal))
            .await
            .expect("voting does not panic, and nobody cancels it")
            .map_err(|error| error.diagnostic())?;
        Ok(Response::Voted {
            voter: self.me.node().clone(),
            acceptor: Json::new(acceptor),
        })
    }

    async fn propose(&self, election: &str, step: &CandidateStep) -> Option<ElectionQueue> {
        let roster = self.me.roster().borrow().clone();
        let members: BTreeSet<NodeId> = roster
            .iter()
            .filter(|member| member.state != MemberState::Left)
            .map(|member| member.id.clone())
            .collect();
        // A peer that has not synchronized since startup may have an incomplete member list, so it must not create an election.
        let may_create = self.me.first_sync() == FirstSync::Done;
        let ballot = (self.round.fetch_add(1, Ordering::Relaxed) + 1, (self.ports.random)());
        let value = self
            .poll(election, Proposal { ballot, value: None }, |votes| {
                next_value(ballot, votes, &members, may_create, step)
            })
            .await?;
        let proposal = Proposal {
            ballot,
            value: Some(value.clone()),
        };
        self.poll(election, proposal, |votes| is_accepted(ballot, votes, &value).then_some(()))
            .await?;
        Some(value.into_queue())
    }

    /// Sends the proposal to all live peers, and collects votes until `result` returns a value. Returns `None` if it never does,
    /// or if a later proposal has superseded this one.
    async fn poll<T>(&self, election: &str, proposal: Proposal, result: impl Fn(&Votes) -> Option<T>) -> Option<T> {
        let roster = self.me.roster().borrow().clone();
        // Spawn a task for each voter, so that slow voters still get the proposal after this function returns. Each task ends
        // within `VOTE_TIMEOUT`.
        let ask = |voter: &NodeId| tokio::spawn(self.clone().ask(voter.clone(), election.to_owned(), proposal.clone()));
        let mut asked: FuturesUnordered<_> = roster
            .iter()
            .filter(|member| member.is_live())
            .map(|member| ask(&member.id))
            .collect();
        let mut votes = Votes::new();
        while let Some(answer) = asked.next().await {
            let Ok(Some((voter, vote))) = answer else { continue };
            let promised = vote.promised();
            self.round.fetch_max(promised.0, Ordering::Relaxed);
            votes.insert(voter, vote);
            let result = result(&votes);
            if result.is_some() || promised > proposal.ballot {
                return result;
            }
        }
        None
    }

    async fn ask(self, voter: NodeId, election: String, proposal: Proposal) -> Option<(NodeId, PaxosAcceptor)> {
        let response = if self.me.is_self(&voter) {
            self.answer(election, proposal).await.ok()?
        } else {
            let proposal = Json::new(proposal);
            let request = Request::Vote { election, proposal };
            self.me.request(&voter, &request, VOTE_TIMEOUT).await?
        };
        // Count the vote under the id in the response, not the id that was asked. A live peer may have taken over a dead voter's
        // address, and would otherwise vote twice.
        let Response::Voted { voter, acceptor } = response else {
            return None;
        };
        Some((voter, acceptor.into_inner()))
    }
}
