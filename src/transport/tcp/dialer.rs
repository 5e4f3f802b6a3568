//! Opens a tunnel to an address that does not answer a handshake, and keeps it until UDP works again.
//!
//! Each attempt is a task of its own, because a caller may give up sooner than a tunnel can be opened. All addresses are in
//! QUIC's form, in which an IPv6 socket maps IPv4 addresses.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use peer_cluster::membership::LinkPath;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info};

use crate::transport::tcp::proxy;
use crate::transport::tcp::socket::{RouteGuard, RoutingSocket};
use crate::transport::tcp::tunnel::{Tunnel, TunnelEnds, greet_listener};

/// How long a handshake may go unanswered before TCP is tried.
const FALLBACK_DELAY: Duration = Duration::from_secs(1);
/// How long the better path may lag behind and still be chosen: UDP behind TCP, and TCP behind the proxy. A peer that was only
/// paused answers on all paths at once.
const HEAD_START: Duration = Duration::from_millis(250);
/// Timeout for connecting and greeting, which take up to four round trips through a proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before a broken connection is replaced.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Consecutive probes that must be answered. Some firewalls pass the first few packets of a flow while they classify it.
const PROBES_REQUIRED: usize = 12;
/// Maximum addresses whose last failure is remembered.
const FAILURES_MAX: usize = 1024;

pub(crate) struct TunnelDialer {
    socket: Arc<RoutingSocket>,
    attempts: Mutex<HashMap<SocketAddr, Attempt>>,
    failures: Mutex<HashMap<SocketAddr, String>>,
    stop: CancellationToken,
}

struct Attempt {
    /// Changes when the tunnel is in use, and closes when the attempt ends.
    opened: watch::Receiver<()>,
    _running: DropGuard,
}

impl TunnelDialer {
    /// Cancelling `stop` closes all dialed tunnels.
    pub(crate) fn new(socket: Arc<RoutingSocket>, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            socket,
            attempts: Mutex::default(),
            failures: Mutex::default(),
            stop,
        })
    }

    /// Waits for a handshake. Returns `None` if a new tunnel was opened first. The caller must then start another handshake,
    /// because a handshake cannot change its path.
    pub(crate) async fn await_handshake<T>(
        self: &Arc<Self>,
        remote: SocketAddr,
        handshake: impl Future<Output = T>,
    ) -> Option<T> {
        let opened = async { while self.attempt(remote).changed().await.is_err() {} };
        let outcome = tokio::select! {
            biased;
            () = opened => None,
            outcome = handshake => Some(outcome),
        };
        self.attempts.lock().remove(&remote);
        self.failures.lock().remove(&canonical(remote));
        outcome
    }

    /// Returns why the last attempt to open a tunnel failed; `None` if the address has answered since.
    pub(crate) fn failure(&self, remote: SocketAddr) -> Option<String> {
        self.failures.lock().get(&canonical(remote)).cloned()
    }

    /// Joins the running attempt for an address, or starts one.
    fn attempt(self: &Arc<Self>, remote: SocketAddr) -> watch::Receiver<()> {
        let mut attempts = self.attempts.lock();
        attempts.retain(|_, attempt| attempt.opened.has_changed().is_ok());
        let attempt = attempts.entry(remote).or_insert_with(|| {
            let (sender, opened) = watch::channel(());
            let cancel = self.stop.child_token();
            tokio::spawn(
                cancel
                    .clone()
                    .run_until_cancelled_owned(Arc::clone(self).open(remote, sender)),
            );
            Attempt {
                opened,
                _running: cancel.drop_guard(),
            }
        });
        attempt.opened.clone()
    }

    async fn open(self: Arc<Self>, remote: SocketAddr, opened: watch::Sender<()>) {
        let to = canonical(remote);
        sleep(FALLBACK_DELAY).await;
        let (stream, proxy_url) = match connect_by_any_path(to).await {
            Ok(connected) => connected,
            Err(reason) => return self.record_failure(to, reason),
        };
        sleep(HEAD_START).await;
        let path = if proxy_url.is_some() { LinkPath::Proxy } else { LinkPath::Tcp };
        info!(address = %to, path = path.as_str(), "no answer over UDP, so TCP is used");
        let (tunnel, route) = self.socket.add_route(TunnelEnds { remote, local_ip: None }, path);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            let mut carrying = pin!(keep_connected(tunnel, stream, to, proxy_url));
            tokio::select! {
                () = &mut carrying => return,
                () = await_udp(&route) => info!(address = %to, "UDP works again, so TCP is no longer used"),
            }
            drop(route);
            carrying.await;
        }));
        opened.send_replace(());
    }

    fn record_failure(&self, to: SocketAddr, reason: String) {
        let mut failures = self.failures.lock();
        if failures.len() >= FAILURES_MAX {
            failures.clear();
        }
        failures.insert(to, reason);
    }
}

fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Runs a tunnel until it is no longer needed, or a broken connection cannot be replaced.
async fn keep_connected(mut tunnel: Tunnel, mut stream: TcpStream, to: SocketAddr, proxy_url: Option<String>) {
    while let Err(error) = tunnel.carry(stream).await {
        debug!(address = %to, %error, "TCP connection to another peer ended");
        sleep(RECONNECT_DELAY).await;
        if !tunnel.is_needed().await {
            return;
        }
        match connect(to, proxy_url.as_deref()).await {
            Ok(replacement) => stream = replacement,
            Err(_) => return,
        }
    }
}

async fn await_udp(route: &RouteGuard) {
    let mut answers = 0;
    while answers < PROBES_REQUIRED {
        if answers == 0 {
            sleep(PROBE_INTERVAL).await;
        }
        let is_answered = timeout(PROBE_TIMEOUT, route.probe_udp()).await.is_ok();
        answers = if is_answered { answers + 1 } else { 0 };
    }
}

/// Returns the first connection that a peer answers, with the URL of its proxy. The error describes the failure of each path.
///
/// A direct connection is tried even if there is a proxy, because peers are dialed by IP address, which the host names in a
/// typical `NO_PROXY` do not match.
async fn connect_by_any_path(to: SocketAddr) -> Result<(TcpStream, Option<String>), String> {
    let direct = pin!(async {
        let stream = connect(to, None).await.map_err(|error| format!("TCP: {error}"))?;
        Ok::<_, String>((stream, None))
    });
    let Some(url) = proxy::url_for(to) else {
        return direct.await;
    };
    let proxied = pin!(async {
        sleep(HEAD_START).await;
        let stream = connect(to, Some(&url))
            .await
            .map_err(|error| format!("HTTPS_PROXY: {error}"))?;
        Ok::<_, String>((stream, Some(url)))
    });
    match select(direct, proxied).await {
        Either::Left((Ok(connected), _)) | Either::Right((Ok(connected), _)) => Ok(connected),
        Either::Left((Err(direct), proxied)) => proxied.await.map_err(|proxied| format!("{direct}; {proxied}")),
        Either::Right((Err(proxied), direct)) => direct.await.map_err(|direct| format!("{direct}; {proxied}")),
    }
}

async fn connect(to: SocketAddr, proxy_url: Option<&str>) -> io::Result<TcpStream> {
    let connecting = async {
        let mut stream = match proxy_url {
            Some(url) => proxy::connect(url, to).await?,
            None => TcpStream::connect(to).await?,
        };
        greet_listener(&mut stream).await?;
        Ok(stream)
    };
    timeout(CONNECT_TIMEOUT, connecting).await?
}
