//! Who this peer is and what it reaches: what every actor that starts tasks needs, in one clonable value.
//!
//! Made by `node`. Holds no decision.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use crate::actors::ports::Clock;
use crate::actors::tasks::link_rates::LinkRates;
use crate::core::ids::{ClusterId, Generation, JobName, NodeId};
use crate::core::job::spec::Task;
use crate::core::member::Roster;
use crate::core::ownership::first_sync::FirstSync;
use crate::flow::verify_feed::VerifyFeeds;
use crate::flow::window_budget::WindowBudget;
use crate::gossip::keys::Fact;
use crate::gossip::membership::Membership;
use crate::store::relay_log::RelayFolder;
use crate::store::spill::SpillFolder;
use crate::transport::endpoint::Endpoint;
use crate::wire::message::{Request, Response, StreamKind};

/// One job's link may hold `limits.memory` divided by this in flight: that is the sink's window, and the source's channels hold
/// as much again. A larger window speeds up one job on a long link, but fewer jobs fit.
const WINDOW_SHARE: u64 = 8;
/// The windows of all jobs together may grow by `limits.memory` divided by this, on links that hold more (`core::link::window`).
const GROWTH_SHARE: u64 = 4;

/// This peer.
#[derive(Clone)]
pub struct PeerContext {
    /// Identity.
    pub node: NodeId,
    /// Label.
    pub name: String,
    /// Which start of the store this is.
    pub generation: Generation,
    /// Name of the cluster.
    pub cluster_name: String,
    /// Digest of the cluster's CA.
    pub cluster_id: ClusterId,
    /// `limits.memory` in bytes.
    pub memory_bytes: u64,
    /// What the windows of its jobs may grow by.
    pub windows: WindowBudget,
    /// How it sends to other datacenters.
    pub link_rates: LinkRates,
    /// QUIC.
    pub endpoint: Endpoint,
    /// Gossip.
    pub membership: Membership,
    /// Whether this process has synchronised its job table with the cluster since it started.
    pub first_sync: watch::Receiver<FirstSync>,
    /// For rows that wait longer than memory should.
    pub spill: SpillFolder,
    /// The relay logs of jobs.
    pub relays: RelayFolder,
    /// What the sinks that run here tell the comparisons beside them.
    pub verify_feeds: VerifyFeeds,
    /// Time.
    pub clock: Clock,
}

impl PeerContext {
    /// Everybody, as seen from here.
    #[must_use]
    pub fn roster(&self) -> watch::Receiver<Arc<Roster>> {
        self.membership.roster()
    }

    /// Returns the address at which a peer is reached; `None` if it is not known.
    #[must_use]
    pub fn address_of(&self, peer: &NodeId) -> Option<SocketAddr> {
        let facts = self.membership.facts().borrow().clone();
        facts.iter().find(|known| known.id == *peer).map(|known| known.address)
    }

    /// Asks another peer; `None` if it does not answer within `limit`.
    pub async fn ask(&self, peer: &NodeId, request: &Request, limit: Duration) -> Option<Response> {
        timeout(limit, self.endpoint.ask(self.address_of(peer)?, request))
            .await
            .ok()?
            .ok()
    }

    /// Returns whether a peer answers a ping. The caller sets the time limit.
    pub async fn ping(&self, peer: &NodeId) -> bool {
        let pong = async {
            let mut stream = self.endpoint.open(self.address_of(peer)?, StreamKind::Control).await.ok()?;
            stream.send(&Request::Ping).await.ok()?;
            let answer: Response = stream.recv().await.ok()?;
            // Another process may have taken the address since.
            (answer == Response::Pong && stream.peer() == peer).then_some(())
        };
        pong.await.is_some()
    }

    /// What windows may grow by under this `limits.memory`.
    #[must_use]
    pub fn window_budget(memory_bytes: u64) -> WindowBudget {
        WindowBudget::new(memory_bytes / GROWTH_SHARE)
    }

    /// Bytes of unacknowledged frames one sink grants its source, before its link is known.
    #[must_use]
    pub fn window_bytes(&self) -> u64 {
        (self.memory_bytes / WINDOW_SHARE).max(1024 * 1024)
    }

    /// Publishes a fact to the other peers; a refused one is logged, the old value stays.
    pub fn publish(&self, fact: &Fact) {
        if let Err(error) = self.membership.set(fact) {
            warn!(%error, "fact was not gossiped");
        }
    }

    /// Withdraws the published state of a sink.
    pub fn withdraw_sink(&self, job: &JobName) {
        if let Err(error) = self.membership.clear_task(job, Task::Sink) {
            warn!(%error, "fact was not taken back");
        }
    }
}
