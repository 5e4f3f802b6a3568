//! The background loops of a peer, under the names that appear in `/v1/ready`, in metrics and in the log.

use std::sync::Arc;

use peer_cluster::ownership::FirstSync;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::actors::handle::PeerHandle;
use crate::actors::supervisor::Supervisor;
use crate::actors::verify::continuous;
use crate::actors::{binlog_watch, cutover, expiry_watch};
use crate::alerting::monitor;
use crate::alerting::notifier::AlertNotifier;
use crate::config::cluster::Config;
use crate::gossip::table_exchange;
use crate::node::{certificate, joining, key_file};
use crate::transport::https::HttpsCertificate;
use crate::transport::key::ClusterKey;

/// Supervised loops that stop at the same step of the shutdown.
pub(super) struct LoopGroup {
    supervisor: Supervisor,
    stop: CancellationToken,
    running: TaskTracker,
}

impl LoopGroup {
    pub(super) fn new(supervisor: &Supervisor) -> Self {
        Self {
            supervisor: supervisor.clone(),
            stop: CancellationToken::new(),
            running: TaskTracker::new(),
        }
    }

    /// Runs a loop that must return when its token is cancelled. Each restart gets a new clone of `input`.
    pub(super) fn run<T, F>(&self, name: &str, input: &T, start: impl Fn(T, CancellationToken) -> F + Send + 'static)
    where
        T: Clone + Send + 'static,
        F: Future<Output: Send> + Send + 'static,
    {
        let input = input.clone();
        let stop = self.stop.clone();
        let running = self.running.clone();
        self.supervisor.run(name, move || {
            let work = running.track_future(start(input.clone(), stop.clone()));
            async move { drop(work.await) }
        });
    }

    /// Waits until all loops have returned by themselves.
    pub(super) async fn finished(&self) {
        self.running.close();
        self.running.wait().await;
    }

    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.finished().await;
    }
}

/// Wraps state that must survive the restarts of its loop, such as the receiving end of a queue.
pub(super) fn shared_state<T>(state: T) -> Arc<Mutex<T>> {
    Arc::new(Mutex::new(state))
}

pub(super) fn watch_jobs(loops: &LoopGroup, peer: &PeerHandle) {
    loops.run("timelines", peer, |peer, stop| {
        peer.timelines().clone().run(peer.me().clone(), peer.jobs().clone(), stop)
    });
    loops.run("continuous-verification", peer, continuous::run);
    loops.run("cutover", peer, cutover::run);
    loops.run("standby", peer, cutover::standby::run);
    loops.run("binlog-watch", peer, binlog_watch::run);
}

pub(super) fn exchange_job_tables(
    loops: &LoopGroup,
    peer: &PeerHandle,
    expects_others: bool,
    first_sync: watch::Sender<FirstSync>,
) {
    loops.run("job-table-exchange", peer, move |peer, stop| {
        let membership = peer.me().membership().clone();
        let endpoint = peer.me().endpoint().clone();
        let table = Arc::new(peer.jobs().clone());
        table_exchange::run(membership, endpoint, table, expects_others, first_sync.clone(), stop)
    });
}

pub(super) fn watch_keys(loops: &LoopGroup, peer: &PeerHandle, config: &Config, key: ClusterKey, https: &Arc<HttpsCertificate>) {
    let input = (config.key_file.clone(), shared_state(key), peer.me().clone(), https.clone());
    loops.run("key-file", &input, |(path, key, me, https), stop| async move {
        key_file::watch(path, &mut *key.lock().await, me, https, stop).await;
    });
    let health = peer.health().clone();
    loops.run("certificate", https, move |https, stop| {
        certificate::renew(https, health.clone(), stop)
    });
}

pub(super) fn check_addresses(loops: &LoopGroup, peer: &PeerHandle, config: &Config) {
    loops.run(
        "address-check",
        &(peer.me().clone(), config.seeds.clone()),
        |(me, seeds), stop| stop.run_until_cancelled_owned(joining::watch_addresses(me, seeds)),
    );
}

pub(super) fn send_alerts(loops: &LoopGroup, peer: &PeerHandle, config: &Config) {
    loops.run("alert-monitor", peer, |peer, stop| {
        stop.run_until_cancelled_owned(monitor::run(peer))
    });
    loops.run("expiry-watch", peer, |peer, stop| {
        stop.run_until_cancelled_owned(expiry_watch::run(peer))
    });
    let started_ms = peer.wall_ms();
    peer.health()
        .send_modify(|health| health.has_receivers = !config.receivers.is_empty());
    // Name the loops by number, because `/v1/ready` lists them without authentication and must not reveal the receivers' names.
    for (number, receiver) in (1..).zip(config.receivers.clone()) {
        loops.run(&format!("alert-receiver-{number}"), peer, move |peer, stop| {
            stop.run_until_cancelled_owned(AlertNotifier::run(peer, receiver.clone(), started_ms))
        });
    }
}
