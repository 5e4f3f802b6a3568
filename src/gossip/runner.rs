//! Runs the gossip library: starts it, polls it, passes it this peer's facts, and restarts it when it ends or panics.
//!
//! `membership` spawns this task, which publishes through the watch channels that it is given. A restart resets the library's
//! counters. Each restart therefore uses a new generation, so that other peers still accept this peer's facts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use peer_cluster::membership::LinkSilence;
use peer_cluster::membership::member::Member;
use peer_flow::metrics::COMPONENT_FAILURES;
use peer_flow::timer::ticker;
use peer_replication::backoff::Backoff;
use peer_replication::ids::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::gossip::keys::Fact;
use crate::gossip::local_member::{LocalFacts, MembershipConfig};
use crate::gossip::socket::GossipTransport;
use crate::gossip::view::{GossipEntry, PeerFacts, Tracker, library_generation};
use crate::transport::endpoint::Endpoint;

/// The name of gossip in `/v1/ready` and in metrics.
pub(crate) const GOSSIP_COMPONENT: &str = "gossip";

/// The threshold of the library's phi accrual failure detector, above which a peer is declared dead. `view` additionally requires
/// a minimum time of silence.
const PHI_MAX: f64 = 8.0;
/// Number of heartbeat intervals that the failure detector samples. This covers several minutes, so the detector adapts to a link
/// that becomes slower.
const SAMPLES_MAX: usize = 1_000;
/// A longer gap between heartbeats is an outage, which the failure detector does not use as a sample.
const SAMPLE_MAX: Duration = Duration::from_secs(10);
/// How long the library keeps the entry of a dead peer (`view` keeps it for a day). The time is short because every packet lists
/// all entries, at about 60 bytes each. If that list exceeds 64 KiB, the library miscalculates its size, or panics in debug
/// builds. A peer that restarts every 5 s creates 240 entries in this time.
const DEAD_KEPT: Duration = Duration::from_secs(20 * 60);
/// How long the library keeps the tombstone of a withdrawn fact. A peer that was unreachable for longer than this is sent the
/// whole state again.
const DELETED_KEPT: Duration = Duration::from_secs(60 * 60);
/// Interval at which one resolved seed and one silent peer are contacted, in addition to the peers that the library picks.
const CALL_PERIOD: Duration = Duration::from_secs(2);
/// Interval at which the connections with all live peers are checked.
const LINK_PERIOD: Duration = Duration::from_secs(1);
/// Initial and maximum backoff before the library is restarted.
const RESTART_MIN: Duration = Duration::from_millis(200);
const RESTART_MAX: Duration = Duration::from_secs(10);
/// Timeout for the library's shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Published {
    pub(super) roster: watch::Sender<Arc<Vec<Member>>>,
    pub(super) facts: watch::Sender<Arc<Vec<PeerFacts>>>,
    pub(super) heartbeats: watch::Sender<Arc<BTreeMap<NodeId, u64>>>,
    pub(super) is_restarting: watch::Sender<bool>,
    pub(super) original: watch::Sender<Arc<Option<SocketAddr>>>,
}

pub(super) struct GossipRunner {
    config: MembershipConfig,
    id: NodeId,
    address: SocketAddr,
    endpoint: Endpoint,
    silence: LinkSilence,
    transport: GossipTransport,
    own: Arc<LocalFacts>,
    published: Published,
    tracker: Tracker,
    started: Instant,
    calls: usize,
}

enum RunEnd {
    Cancelled,
    Failed(String),
}

impl GossipRunner {
    pub(super) fn new(
        config: MembershipConfig,
        endpoint: &Endpoint,
        transport: GossipTransport,
        own: Arc<LocalFacts>,
        published: Published,
    ) -> Self {
        let id = endpoint.node_id().clone();
        Self {
            tracker: Tracker::new(id.clone(), config.generation, config.interval),
            config,
            id,
            address: endpoint.advertise_addr(),
            endpoint: endpoint.clone(),
            silence: LinkSilence::default(),
            transport,
            own,
            published,
            started: Instant::now(),
            calls: 0,
        }
    }

    /// Runs the gossip library until cancelled, and restarts it whenever it ends.
    pub(super) async fn supervise(
        mut self,
        seeds: Vec<SocketAddr>,
        mut resolved: watch::Receiver<Vec<SocketAddr>>,
        cancel: CancellationToken,
    ) {
        let mut restarts: u16 = 0;
        let mut pause = RESTART_MIN;
        loop {
            let began = Instant::now();
            match self.run(restarts, &seeds, &mut resolved, &cancel).await {
                RunEnd::Cancelled => return,
                RunEnd::Failed(error) => tracing::error!(error, attempt = restarts, "gossip failed and is being restarted"),
            }
            COMPONENT_FAILURES.with_label(GOSSIP_COMPONENT).increment(1);
            self.published.is_restarting.send_replace(true);
            if began.elapsed() > RESTART_MAX {
                pause = RESTART_MIN;
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                () = sleep(pause) => {}
            }
            pause = Backoff::doubling(RESTART_MIN, RESTART_MAX).after(pause);
            restarts = restarts.saturating_add(1);
        }
    }

    async fn run(
        &mut self,
        restarts: u16,
        seeds: &[SocketAddr],
        resolved: &mut watch::Receiver<Vec<SocketAddr>>,
        cancel: &CancellationToken,
    ) -> RunEnd {
        let pairs = self.own.pairs().into_iter().collect();
        let handle = match spawn_chitchat(self.settings(restarts, seeds), pairs, &self.transport).await {
            Ok(handle) => handle,
            Err(error) => return RunEnd::Failed(error.to_string()),
        };
        self.published.is_restarting.send_replace(false);
        let mut ended = pin!(handle.termination_watcher());
        let mut polls = ticker(self.config.interval / 2);
        let mut calls = ticker(CALL_PERIOD);
        let mut link_checks = ticker(LINK_PERIOD);
        let own = Arc::clone(&self.own);
        loop {
            tokio::select! {
                () = cancel.cancelled() => {
                    // The timeout is ignored, because an incomplete shutdown loses only packets in flight.
                    let _ = timeout(STOP_TIMEOUT, handle.shutdown()).await;
                    return RunEnd::Cancelled;
                }
                result = &mut ended => {
                    let reason = result.err().map_or_else(|| "exited unexpectedly".to_owned(), |error| error.to_string());
                    return RunEnd::Failed(reason);
                }
                () = own.changed.notified() => {
                    let pairs = own.pairs();
                    handle.with_chitchat(|chitchat| publish(chitchat, &pairs)).await;
                    // This peer's roster entry decides what runs here, so it is updated at once instead of at the next tick.
                    self.poll_members(&handle).await;
                }
                _ = polls.tick() => self.poll_members(&handle).await,
                _ = link_checks.tick() => self.check_links(),
                _ = calls.tick() => self.contact_peers(&handle, &resolved.borrow()),
                Ok(()) = resolved.changed() => self.contact_peers(&handle, &resolved.borrow_and_update()),
            }
        }
    }

    fn settings(&self, restarts: u16, seeds: &[SocketAddr]) -> ChitchatConfig {
        let generation = library_generation(self.config.generation, restarts);
        ChitchatConfig {
            chitchat_id: ChitchatId::new(self.id.0.as_str(), generation, self.address),
            cluster_id: self.config.cluster_name.clone(),
            gossip_interval: self.config.interval,
            listen_addr: self.address,
            // Pass only IP addresses, because the library would block on resolving host names at startup. See `seeds`.
            seed_nodes: seeds.iter().map(SocketAddr::to_string).collect(),
            failure_detector_config: FailureDetectorConfig::new(
                PHI_MAX,
                SAMPLES_MAX,
                SAMPLE_MAX,
                self.config.interval,
                DEAD_KEPT,
            ),
            marked_for_deletion_grace_period: DELETED_KEPT,
            catchup_callback: None,
            extra_liveness_predicate: None,
        }
    }

    async fn poll_members(&mut self, handle: &ChitchatHandle) {
        let now = self.started.elapsed();
        let tracker = &mut self.tracker;
        handle.with_chitchat(|chitchat| update_tracker(tracker, chitchat, now)).await;
        let view = tracker.view(now);
        replace(&self.published.original, tracker.original(self.address));
        // The roster is published last, so that a task woken by it finds facts that are at least as new.
        replace(&self.published.heartbeats, tracker.heartbeats());
        replace(&self.published.facts, view.facts);
        replace(&self.published.roster, view.roster);
    }

    /// Dials every live peer, because a peer behind NAT is reached only through the connections that it dials. Publishes the peers
    /// with which no connection works.
    fn check_links(&mut self) {
        let facts = Arc::clone(&self.published.facts.borrow());
        let live = facts.iter().filter(|peer| !peer.is_self && peer.is_live());
        live.clone().for_each(|peer| self.transport.connect(peer.address));
        let unreachable = self
            .silence
            .report(live.map(|peer| peer.id.clone()), &self.endpoint.take_heard());
        if let Err(error) = self.own.set(&Fact::Unreachable(unreachable)) {
            tracing::debug!(%error, "cannot publish the unreachable peers");
        }
    }

    /// Gossips with one resolved seed and one silent peer, each chosen round-robin.
    fn contact_peers(&mut self, handle: &ChitchatHandle, resolved: &[SocketAddr]) {
        let silent = self.tracker.silent_addresses();
        for addresses in [resolved, silent.as_slice()] {
            if let Some(address) = addresses.get(self.calls % addresses.len().max(1)) {
                // Fails only when the library has ended, which the loop above notices.
                let _ = handle.gossip(*address);
            }
        }
        self.calls = self.calls.wrapping_add(1);
    }
}

/// Synchronizes the library's state for this peer with `pairs`. Unchanged facts cause no traffic.
fn publish(chitchat: &mut Chitchat, pairs: &BTreeMap<String, String>) {
    let state = chitchat.self_node_state();
    let gone: Vec<String> = state
        .key_values()
        .filter(|(key, _)| !pairs.contains_key(*key))
        .map(|(key, _)| key.to_owned())
        .collect();
    for key in gone {
        state.delete(&key);
    }
    for (key, value) in pairs {
        state.set(key, value);
    }
}

fn update_tracker(tracker: &mut Tracker, chitchat: &Chitchat, now: Duration) {
    let live: std::collections::HashSet<&ChitchatId> = chitchat.live_nodes().collect();
    let all: Vec<GossipEntry> = chitchat
        .node_states()
        .iter()
        .map(|(id, state)| GossipEntry {
            id: NodeId(id.node_id.to_string()),
            generation: id.generation_id,
            address: id.gossip_advertise_addr,
            heartbeat: state.heartbeat().into(),
            version: state.max_version(),
            is_live: live.contains(id),
        })
        .collect();
    tracker.observe(now, all, |seen| {
        let id = ChitchatId::new(seen.id.0.as_str(), seen.generation, seen.address);
        let pairs = chitchat.node_state(&id).into_iter().flat_map(|state| state.key_values());
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    });
}

/// Publishes `value` if it differs from the current value.
fn replace<T: PartialEq>(sender: &watch::Sender<Arc<T>>, value: T) {
    sender.send_if_modified(|current| {
        let is_new = **current != value;
        if is_new {
            *current = Arc::new(value);
        }
        is_new
    });
}
