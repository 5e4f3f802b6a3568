//! Who this peer is and what it reaches: what every actor that starts tasks needs, in one clonable value.
//!
//! Made by `node`. Holds no decision.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use crate::actors::cluster_view::ClusterView;
use crate::actors::ports::Clock;
use crate::actors::tasks::link_rates::LinkRates;
use crate::config::cluster::Config;
use crate::core::health::observed_lags::ObservedLags;
use crate::core::ids::{ClusterId, Generation, JobId, JobName, NodeId};
use crate::core::job::spec::Task;
use crate::core::member::{MemberState, Roster};
use crate::core::ownership::first_sync::FirstSync;
use crate::flow::sink::verify_feed::VerifyFeeds;
use crate::flow::sink::window_budget::WindowBudget;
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

pub struct PeerContextArgs {
    /// The identity that the store holds.
    pub node: NodeId,
    /// Which start of the store this is.
    pub generation: Generation,
    /// The digest of the cluster's CA.
    pub cluster_id: ClusterId,
    pub endpoint: Endpoint,
    pub membership: Membership,
    /// Whether this process has synchronised its job table with the cluster since it started.
    pub first_sync: watch::Receiver<FirstSync>,
    /// The folder for rows that wait longer than memory should hold them.
    pub spill: SpillFolder,
    pub relays: RelayFolder,
    pub clock: Clock,
}

#[derive(Clone)]
pub struct PeerContext {
    node: NodeId,
    name: String,
    generation: Generation,
    cluster_name: String,
    cluster_id: ClusterId,
    /// `limits.memory` in bytes.
    memory_bytes: u64,
    windows: WindowBudget,
    link_rates: LinkRates,
    endpoint: Endpoint,
    membership: Membership,
    first_sync: watch::Receiver<FirstSync>,
    spill: SpillFolder,
    relays: RelayFolder,
    verify_feeds: VerifyFeeds,
    observed_lags: watch::Sender<Arc<ObservedLags>>,
    clock: Clock,
}

impl PeerContext {
    /// Returns the context of a peer that starts. Its names and limits come from `config`.
    pub fn new(config: &Config, args: PeerContextArgs) -> Self {
        Self {
            node: args.node,
            name: config.name.clone(),
            generation: args.generation,
            cluster_name: config.cluster_name.clone(),
            cluster_id: args.cluster_id,
            memory_bytes: config.memory_bytes,
            windows: WindowBudget::new(config.memory_bytes / GROWTH_SHARE),
            link_rates: LinkRates::new(config.links.clone(), config.datacenter.clone()),
            endpoint: args.endpoint,
            membership: args.membership,
            first_sync: args.first_sync,
            spill: args.spill,
            relays: args.relays,
            verify_feeds: VerifyFeeds::default(),
            observed_lags: watch::Sender::default(),
            clock: args.clock,
        }
    }

    pub fn node(&self) -> &NodeId {
        &self.node
    }

    pub fn is_self(&self, peer: &NodeId) -> bool {
        *peer == self.node
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns which start of the store this is.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    pub fn cluster_name(&self) -> &str {
        &self.cluster_name
    }

    /// Returns the digest of the cluster's CA.
    pub fn cluster_id(&self) -> &ClusterId {
        &self.cluster_id
    }

    /// Returns the budget by which the windows of all jobs may grow.
    pub fn windows(&self) -> &WindowBudget {
        &self.windows
    }

    /// Returns the rates at which this peer sends to other datacenters.
    pub fn link_rates(&self) -> &LinkRates {
        &self.link_rates
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the folder for rows that wait longer than memory should hold them.
    pub fn spill(&self) -> &SpillFolder {
        &self.spill
    }

    pub fn relays(&self) -> &RelayFolder {
        &self.relays
    }

    /// Returns what the sinks that run here tell the comparisons beside them.
    pub fn verify_feeds(&self) -> &VerifyFeeds {
        &self.verify_feeds
    }

    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the wall time in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// Returns the wall time as RFC 3339 UTC with milliseconds.
    pub fn wall_text(&self) -> String {
        self.clock.wall_text()
    }

    /// Returns whether this process has synchronised its job table with the cluster since it started.
    pub fn first_sync(&self) -> FirstSync {
        *self.first_sync.borrow()
    }

    pub fn watch_first_sync(&self) -> watch::Receiver<FirstSync> {
        self.first_sync.clone()
    }

    /// Waits until the first synchronisation of the job table is not awaited any more.
    ///
    /// # Errors
    /// The peer ends before that.
    pub async fn await_first_sync(&self) -> Result<(), watch::error::RecvError> {
        let mut first_sync = self.watch_first_sync();
        first_sync.wait_for(|sync| *sync != FirstSync::Awaited).await?;
        Ok(())
    }

    pub fn view(&self) -> ClusterView {
        ClusterView {
            observed_lags: self.observed_lags.borrow().clone(),
            ..ClusterView::of(&self.membership)
        }
    }

    /// Remembers the lags that the sinks of peers that are alive publish now, and forgets the jobs that no longer exist.
    pub(crate) fn observe_lags(&self, exists: impl Fn(&JobId) -> bool) {
        let (facts, now_ms) = (self.membership.facts().borrow().clone(), self.wall_ms());
        let tasks = facts
            .iter()
            .filter(|peer| peer.state == MemberState::Alive)
            .flat_map(|peer| &peer.tasks);
        self.observed_lags.send_modify(|lags| {
            let lags = Arc::make_mut(lags);
            for (name, brief) in tasks.filter_map(|task| Some((task.job.clone(), task.brief.as_ref()?))) {
                let job = JobId {
                    name,
                    incarnation: brief.incarnation,
                };
                if let Some(lag_ms) = brief.lag_ms {
                    lags.observe(job, lag_ms, now_ms);
                }
            }
            lags.retain(exists);
        });
    }

    /// Everybody, as seen from here.
    pub fn roster(&self) -> watch::Receiver<Arc<Roster>> {
        self.membership.roster()
    }

    /// Returns the address at which a peer is reached; `None` if it is not known.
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

    /// Bytes of unacknowledged frames one sink grants its source, before its link is known.
    pub fn window_bytes(&self) -> u64 {
        (self.memory_bytes / WINDOW_SHARE).max(1024 * 1024)
    }

    /// Publishes a fact to the other peers; a refused one is logged, the old value stays.
    pub fn publish(&self, fact: &Fact) {
        if let Err(error) = self.membership.set(fact) {
            warn!(%error, "fact was not gossiped");
        }
    }

    pub fn withdraw_sink(&self, job: &JobName) {
        if let Err(error) = self.membership.clear_task(job, Task::Sink) {
            warn!(%error, "fact was not taken back");
        }
    }
}
