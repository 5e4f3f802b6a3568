//! This peer's identity and its handles to the outside: one clonable value with everything that actors need to start tasks.
//!
//! `node` creates it. It contains no decision logic.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use peer_cluster::health::ObservedLags;
use peer_cluster::membership::member::{MemberState, Roster};
use peer_cluster::membership::{SeedContacts, UnreachedSeed};
use peer_cluster::ownership::FirstSync;
use peer_flow::disk::{RelayFolder, SpillFolder};
use peer_flow::sink::{TableStatsByJob, VerifyFeeds};
use peer_mysql::connector::Connector;
use peer_mysql::sink::TargetServers;
use peer_mysql::stages::SharedSources;
use peer_replication::ids::{ClusterId, Epoch, Generation, JobId, JobInstanceId, JobName, NodeId};
use peer_replication::job::Task;
use peer_replication::ownership::AcquireRequest;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use crate::actors::cluster_view::ClusterView;
use crate::actors::ports::Clock;
use crate::actors::sink::window_budget::WindowBudget;
use crate::actors::tasks::link_rates::LinkRates;
use crate::config::cluster::Config;
use crate::gossip::keys::Fact;
use crate::gossip::membership::Membership;
use crate::gossip::view::PeerFacts;
use crate::transport::endpoint::Endpoint;
use crate::transport::links::Destination;
use crate::transport::message::{Request, Response};

/// A sink's flow-control window (the bytes that one job may have in flight) is `limits.memory` divided by this value. The
/// source's channels buffer an equal amount. A larger window speeds up a job on a high-latency link, but fewer jobs fit in
/// memory.
const WINDOW_SHARE: u64 = 8;
/// On links with a large bandwidth-delay product, jobs may enlarge their flow-control windows (`peer_replication::link::window`). The total
/// growth of all windows is limited to `limits.memory` divided by this value.
const GROWTH_SHARE: u64 = 4;

#[derive(Clone)]
pub struct PeerContextArgs {
    /// This peer's id, as saved in the store.
    pub node: NodeId,
    /// A number that increases each time this peer starts.
    pub generation: Generation,
    /// The digest of the cluster's CA.
    pub cluster_id: ClusterId,
    pub endpoint: Endpoint,
    pub membership: Membership,
    pub connector: Connector,
    /// Whether this process has synchronised its job table with the cluster since it started.
    pub first_sync: watch::Receiver<FirstSync>,
    /// The directory for rows that are spilled from memory to disk.
    pub spill: SpillFolder,
    pub relays: RelayFolder,
    pub clock: Clock,
}

#[derive(Clone)]
pub struct PeerContext {
    args: PeerContextArgs,
    name: String,
    cluster_name: String,
    configured_address: Option<SocketAddr>,
    /// `limits.memory` in bytes.
    memory_bytes: u64,
    is_embedded: bool,
    windows: WindowBudget,
    link_rates: LinkRates,
    verify_feeds: VerifyFeeds,
    table_stats: TableStatsByJob,
    sources: SharedSources,
    targets: TargetServers,
    observed_lags: watch::Sender<Arc<ObservedLags>>,
    seed_contacts: watch::Sender<SeedContacts>,
}

impl PeerContext {
    /// Creates the context at peer startup, with names and limits from `config`.
    pub fn new(config: &Config, args: PeerContextArgs) -> Self {
        Self {
            sources: SharedSources::new(args.connector.clone(), &args.cluster_id),
            targets: TargetServers::new(args.connector.clone()),
            args,
            name: config.name.clone(),
            cluster_name: config.cluster_name.clone(),
            configured_address: config.advertise_peer,
            memory_bytes: config.memory_bytes,
            is_embedded: config.is_embedded,
            windows: WindowBudget::new(config.memory_bytes / GROWTH_SHARE),
            link_rates: LinkRates::new(config.links.clone(), config.datacenter.clone()),
            verify_feeds: VerifyFeeds::default(),
            table_stats: TableStatsByJob::default(),
            observed_lags: watch::Sender::default(),
            seed_contacts: watch::Sender::default(),
        }
    }

    pub fn node(&self) -> &NodeId {
        &self.args.node
    }

    pub fn is_self(&self, peer: &NodeId) -> bool {
        *peer == self.args.node
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns this peer's generation, a number that increases with each start.
    pub fn generation(&self) -> Generation {
        self.args.generation
    }

    /// See `Config::is_embedded`.
    pub fn is_embedded(&self) -> bool {
        self.is_embedded
    }

    pub fn cluster_name(&self) -> &str {
        &self.cluster_name
    }

    /// Returns this peer's request for a change to a job's fence that does not make it the owner.
    pub(crate) fn acquire_request(&self, job: JobId, instance: JobInstanceId) -> AcquireRequest {
        AcquireRequest {
            job,
            cluster_id: self.cluster_id().clone(),
            instance,
            owner: self.node().clone(),
            owner_name: self.name().to_owned(),
            generation: self.generation(),
            epoch_seen: Epoch(0),
            protection: Duration::ZERO,
        }
    }

    /// Returns the digest of the cluster's CA.
    pub fn cluster_id(&self) -> &ClusterId {
        &self.args.cluster_id
    }

    pub fn connector(&self) -> &Connector {
        &self.args.connector
    }

    /// Returns the shared memory budget for enlarging the jobs' flow-control windows.
    pub fn windows(&self) -> &WindowBudget {
        &self.windows
    }

    /// Returns the rate limits for this peer's traffic to other datacenters.
    pub fn link_rates(&self) -> &LinkRates {
        &self.link_rates
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.args.endpoint
    }

    pub fn membership(&self) -> &Membership {
        &self.args.membership
    }

    /// Returns the directory for rows that are spilled from memory to disk.
    pub fn spill(&self) -> &SpillFolder {
        &self.args.spill
    }

    pub fn relays(&self) -> &RelayFolder {
        &self.args.relays
    }

    /// Returns the feeds through which this peer's sinks report changed rows to continuous verification.
    pub fn verify_feeds(&self) -> &VerifyFeeds {
        &self.verify_feeds
    }

    pub(crate) fn table_stats(&self) -> &TableStatsByJob {
        &self.table_stats
    }

    /// Returns the binlog dumps and sessions that this peer's source tasks share.
    pub fn sources(&self) -> &SharedSources {
        &self.sources
    }

    /// Returns the sessions that this peer's sink tasks share.
    pub fn targets(&self) -> &TargetServers {
        &self.targets
    }

    pub fn clock(&self) -> &Clock {
        &self.args.clock
    }

    /// Returns the wall time in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        self.args.clock.wall_ms()
    }

    /// Returns the wall time as RFC 3339 UTC with milliseconds.
    pub fn now_rfc3339(&self) -> String {
        self.args.clock.now_rfc3339()
    }

    /// Returns whether this process has synchronised its job table with the cluster since it started.
    pub fn first_sync(&self) -> FirstSync {
        *self.args.first_sync.borrow()
    }

    pub fn watch_first_sync(&self) -> watch::Receiver<FirstSync> {
        self.args.first_sync.clone()
    }

    /// Waits until the first synchronisation of the job table has completed or timed out.
    ///
    /// # Errors
    /// The peer shut down first.
    pub async fn await_first_sync(&self) -> Result<(), watch::error::RecvError> {
        let mut first_sync = self.watch_first_sync();
        first_sync.wait_for(|sync| *sync != FirstSync::Awaited).await?;
        Ok(())
    }

    pub fn view(&self) -> ClusterView {
        ClusterView {
            observed_lags: self.observed_lags.borrow().clone(),
            ..ClusterView::new(&self.args.membership)
        }
    }

    /// Records the lag currently published by each sink on a live peer, and drops the entries of jobs that no longer exist.
    pub(crate) fn observe_lags(&self, exists: impl Fn(&JobId) -> bool) {
        let facts = self.args.membership.facts().borrow().clone();
        let now_ms = self.wall_ms();
        let tasks = facts
            .iter()
            .filter(|peer| peer.state == MemberState::Alive)
            .flat_map(|peer| &peer.tasks);
        self.observed_lags.send_modify(|lags| {
            let lags = Arc::make_mut(lags);
            for (name, brief) in tasks.filter_map(|task| Some((task.job.clone(), task.brief.as_ref()?))) {
                let job = JobId::new(name, brief.incarnation);
                if let Some(lag_ms) = brief.lag_ms {
                    lags.observe(job, brief.epoch, lag_ms, now_ms);
                }
            }
            lags.retain(exists);
        });
    }

    /// Subscribes to the roster: all cluster members, as this peer sees them.
    pub fn roster(&self) -> watch::Receiver<Arc<Roster>> {
        self.args.membership.roster()
    }

    /// Returns where to reach a peer; `None` if the peer is unknown, or there is no direct link to it.
    pub fn address_of(&self, peer: &NodeId) -> Option<Destination> {
        let facts = self.args.membership.facts().borrow().clone();
        facts
            .iter()
            .find(|known| known.id == *peer && !known.is_unreachable)
            .map(PeerFacts::destination)
    }

    /// Returns `advertise.peer`, if the operator has set it.
    pub fn configured_address(&self) -> Option<SocketAddr> {
        self.configured_address
    }

    /// Records an attempt to reach a configured seed. The error is the reason that `status` shows.
    pub(crate) fn record_seed_contact(&self, seed: &str, outcome: Result<(), String>) {
        self.seed_contacts.send_modify(|contacts| contacts.record(seed, outcome));
    }

    pub(crate) fn unreached_seeds(&self) -> Vec<UnreachedSeed> {
        self.seed_contacts.borrow().unreached()
    }

    /// Sends a request to another peer. Returns `None` if it does not respond within `limit`.
    pub async fn request(&self, peer: &NodeId, request: &Request, limit: Duration) -> Option<Response> {
        timeout(limit, self.args.endpoint.request(self.address_of(peer)?, request))
            .await
            .ok()?
            .ok()
    }

    /// Returns a sink's initial flow-control window, in bytes of unacknowledged frames. It applies until the link has been
    /// measured.
    pub fn window_bytes(&self) -> u64 {
        (self.memory_bytes / WINDOW_SHARE).max(1024 * 1024)
    }

    /// Publishes a fact to the other peers. If gossip rejects it, the error is logged and the previous value remains.
    pub fn publish(&self, fact: &Fact) {
        if let Err(error) = self.args.membership.set(fact) {
            warn!(error = %error.one_line(), "cannot publish a gossip value");
        }
    }

    pub fn withdraw_sink(&self, job: &JobName) {
        if let Err(error) = self.args.membership.clear_task(job, Task::Sink) {
            warn!(error = %error.one_line(), "cannot withdraw a gossip value");
        }
    }
}
