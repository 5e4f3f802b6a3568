//! The QUIC endpoint, which handles incoming and outgoing connections on one port.
//!
//! `node` creates one per peer. Gossip and the actors use it to open and accept streams. Every wait has a timeout. QUIC configuration
//! is in `quic`, admission is in `accept` and `hello`, and the fallback to TCP is in `tcp`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_ok;
use parking_lot::Mutex;
use peer_cluster::membership::LinkPath;
use peer_flow::login::SERVER_NAME;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::NodeId;
use peer_replication::link::Congestion;
use quinn::{Connection, VarInt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::transport::accept::{Acceptor, AcceptorHandle, IncomingStream, WAITING_MAX};
use crate::transport::config::EndpointConfig;
use crate::transport::error::TransportError;
use crate::transport::hello::{LocalIdentity, greet};
use crate::transport::key::ClusterKey;
use crate::transport::links::{Destination, Links};
use crate::transport::message::{Request, Response, StreamKind};
use crate::transport::quic;
use crate::transport::revocation::RevocationFilter;
use crate::transport::stream::Stream;
use crate::transport::tcp::{RoutingSocket, TunnelDialer, TunnelListener};

/// Overall timeout for opening a stream. It is shorter than any timeout in the layers above.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for opening a stream on an existing connection, whose peer may have been killed. If it expires, a new connection is
/// tried for the rest of [`OPEN_TIMEOUT`]. The timeout covers ten round trips on the slowest known links, plus delays on a busy
/// peer.
const REUSED_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a shutdown waits for the other peers to be notified.
const SHUT_DOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// QUIC application code for a clean close.
const LEAVING: VarInt = VarInt::from_u32(0);

const _: () = assert!(REUSED_TIMEOUT.as_millis() * 2 < OPEN_TIMEOUT.as_millis());

/// This peer's end of all connections, shared by its clones. Dropping the last clone closes it abruptly; [`Endpoint::shutdown`]
/// closes it cleanly.
#[derive(Clone)]
pub struct Endpoint {
    shared: Arc<Shared>,
}

struct Shared {
    endpoint: quinn::Endpoint,
    /// Configuration for outgoing connections. It is replaced when the key is rotated.
    client: Mutex<quinn::ClientConfig>,
    congestion: Congestion,
    windows: quic::Windows,
    local: LocalIdentity,
    local_addr: SocketAddr,
    advertise: Option<SocketAddr>,
    links: Links,
    acceptor: AcceptorHandle,
    socket: Arc<RoutingSocket>,
    dialer: Arc<TunnelDialer>,
    stop: CancellationToken,
    /// Cancelled after `stop`, because the tunnels must still carry the packets that close the connections.
    stop_tunnels: CancellationToken,
    tasks: TaskTracker,
}

/// Queue of streams opened by other peers. It holds at most [`WAITING_MAX`]; further streams wait on the opening side.
#[derive(Debug)]
pub struct IncomingStreams {
    streams: mpsc::Receiver<IncomingStream>,
}

impl IncomingStreams {
    /// The next stream; `None` once the endpoint is shut down. Cancel-safe.
    pub async fn recv(&mut self) -> Option<IncomingStream> {
        self.streams.recv().await
    }
}

impl Endpoint {
    /// Binds the port and starts to accept. Needs a tokio runtime.
    ///
    /// # Errors
    /// The port, the key or the node id cannot be used.
    pub fn bind(config: EndpointConfig) -> Result<(Self, IncomingStreams), TransportError> {
        let windows = quic::Windows::new(config.memory_bytes);
        let quic::Bound {
            endpoint,
            client,
            socket,
            listener,
        } = quic::bind(&config, windows)?;
        let bind_error = |error: std::io::Error| TransportError::Bind {
            addr: config.listen,
            reason: error.to_string(),
        };
        let local_addr = endpoint.local_addr().map_err(bind_error)?;
        let revocations = RevocationFilter::default();
        revocations.set_list(config.revoked);
        let local = LocalIdentity {
            node_id: config.node_id,
            cluster_name: config.cluster_name,
            wire_version: config.wire_version,
            send_window_max: windows.send_bytes,
            revocations,
        };
        let (streams, incoming) = mpsc::channel(WAITING_MAX);
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let links = Links::default();
        let accepting = Acceptor::new(
            endpoint.clone(),
            local.clone(),
            streams,
            links.clone(),
            stop.clone(),
            tasks.clone(),
        );
        let acceptor = accepting.handle();
        tasks.spawn(accepting.run());
        let stop_tunnels = CancellationToken::new();
        let listener = TunnelListener::new(listener, Arc::clone(&socket), links.clone());
        let ended = stop.clone().drop_guard();
        tokio::spawn(stop_tunnels.clone().run_until_cancelled_owned(async move {
            // If the listener panics, the guard completes `Endpoint::ended`.
            let _ended = ended;
            listener.run().await;
        }));
        let shared = Shared {
            endpoint,
            client: Mutex::new(client),
            congestion: config.congestion,
            windows,
            local,
            local_addr,
            advertise: config.advertise,
            links,
            acceptor,
            dialer: TunnelDialer::new(Arc::clone(&socket), stop_tunnels.clone()),
            socket,
            stop,
            stop_tunnels,
            tasks,
        };
        Ok((
            Self {
                shared: Arc::new(shared),
            },
            IncomingStreams { streams: incoming },
        ))
    }

    /// Completes when the endpoint no longer accepts connections, after a shutdown or a panic.
    pub(crate) fn ended(&self) -> impl Future<Output = ()> + use<> {
        self.shared.stop.clone().cancelled_owned()
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.shared.local_addr
    }

    pub fn advertise_addr(&self) -> SocketAddr {
        self.shared.advertise.unwrap_or(self.shared.local_addr)
    }

    pub fn node_id(&self) -> &NodeId {
        &self.shared.local.node_id
    }

    /// Opens a stream to a peer, on an existing connection if possible, whichever side dialed it. Takes at most 5 s.
    ///
    /// # Errors
    /// The key, cluster name or version does not match, the peer does not answer, or this endpoint is shut down.
    pub async fn open(&self, to: impl Into<Destination>, kind: StreamKind) -> Result<Stream, TransportError> {
        let to = to.into();
        let late = TransportError::TimedOut {
            addr: to.addr,
            after: OPEN_TIMEOUT,
        };
        timeout(OPEN_TIMEOUT, self.open_unbounded(&to, kind))
            .await
            .unwrap_or(Err(late))
    }

    /// Sends one request to a peer, on a new stream. The caller must apply a timeout to the response.
    ///
    /// # Errors
    /// Any error of `open`. Also fails if the stream ends before the response, which happens if the other peer's version does not
    /// know the request.
    pub async fn request(&self, to: impl Into<Destination>, question: &Request) -> Result<Response, TransportError> {
        let mut stream = self.open(to, StreamKind::Control).await?;
        stream.send(question).await?;
        stream.recv().await
    }

    /// Returns whether dialing `address` from here reaches the given peer.
    pub async fn reaches(&self, peer: &NodeId, address: &str) -> bool {
        let Ok(address) = address.parse::<SocketAddr>() else {
            return false;
        };
        self.open(address, StreamKind::Control)
            .await
            .is_ok_and(|stream| stream.peer() == peer)
    }

    /// Returns the peers whose connections showed a sign of life since the last call.
    pub(crate) fn take_heard(&self) -> BTreeSet<NodeId> {
        self.shared.links.take_heard()
    }

    /// Returns whether a peer is reached only through connections that it dialed.
    pub fn is_inbound_only(&self, peer: &NodeId) -> bool {
        self.shared.links.is_inbound_only(peer)
    }

    /// Returns the path that a new stream would take; `None` if there is no connection.
    pub fn path(&self, to: impl Into<Destination>) -> Option<LinkPath> {
        let connection = self.shared.links.find(&to.into())?;
        Some(self.shared.socket.path(&connection))
    }

    /// Returns why the fallback to TCP failed for an address that does not answer, such as `TCP: timed out`.
    pub(crate) fn tcp_failure(&self, addr: SocketAddr) -> Option<String> {
        self.shared.dialer.failure(addr)
    }

    async fn open_unbounded(&self, to: &Destination, kind: StreamKind) -> Result<Stream, TransportError> {
        let Shared { links, local, stop, .. } = &*self.shared;
        if stop.is_cancelled() {
            return Err(TransportError::ShutDown);
        }
        if let Some(connection) = links.find(to) {
            match timeout(REUSED_TIMEOUT, greet(&connection, local, kind)).await {
                Ok(Err(error)) if !error.is_connection_lost() => return Err(error),
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(_)) | Err(_) => links.retire(&connection),
            }
        }
        let dialed = async { greet(&self.dial(to).await?, local, kind).await };
        // Try the remaining connection as well, because the peer may accept no new one.
        let remaining = links.find(to);
        let attempts = remaining.iter().map(|connection| greet(connection, local, kind).boxed());
        select_ok(attempts.chain([dialed.boxed()])).await.map(|(stream, _)| stream)
    }

    /// Returns the connection to the destination's address, and dials if there is none.
    async fn dial(&self, to: &Destination) -> Result<Connection, TransportError> {
        let addr = to.addr;
        let _dialing = self.shared.links.dial_lock(addr).lock_owned().await;
        let (peer, connection) = match self.shared.links.dialed_at(addr) {
            Some(found) => found,
            None => {
                let connection = self.handshake(addr).await?;
                (self.shared.acceptor.adopt(&connection, addr)?, connection)
            }
        };
        if !to.accepts(&peer) {
            return Err(TransportError::lost(addr, "a different peer answers at this address"));
        }
        Ok(connection)
    }

    async fn handshake(&self, addr: SocketAddr) -> Result<Connection, TransportError> {
        loop {
            let client = self.shared.client.lock().clone();
            let connecting = self.shared.endpoint.connect_with(client, addr, SERVER_NAME);
            let connecting = connecting.map_err(|error| match error {
                quinn::ConnectError::EndpointStopping => TransportError::ShutDown,
                other => TransportError::lost(addr, other),
            })?;
            let remote = connecting.remote_address();
            if let Some(outcome) = self.shared.dialer.await_handshake(remote, connecting).await {
                return outcome.map_err(|error| TransportError::from_connection(addr, &error));
            }
        }
    }

    /// Switches to another key of the same cluster. New connections present and require its certificates; existing connections
    /// are kept.
    ///
    /// # Errors
    /// The key cannot be used. Nothing is changed.
    pub fn reload_key(&self, key: &ClusterKey) -> Result<(), Diagnostic> {
        let Shared { congestion, windows, .. } = &*self.shared;
        let (client, server) = quic::configs(key, self.node_id(), *congestion, *windows)?;
        self.shared.endpoint.set_server_config(Some(server));
        *self.shared.client.lock() = client;
        Ok(())
    }

    pub fn revocations(&self) -> &RevocationFilter {
        &self.shared.local.revocations
    }

    /// Connections that are open now, in both directions.
    pub fn connections(&self) -> usize {
        self.shared.endpoint.open_connections()
    }

    /// Closes every connection, and waits up to 1 s for the other peers to be notified. Open streams are aborted, so finish them
    /// first.
    pub async fn shutdown(&self) {
        self.shared.close();
        let peers_notified = async {
            self.shared.endpoint.wait_idle().await;
            self.shared.tasks.wait().await;
        };
        // A peer that cannot be notified detects the loss by itself.
        let _ = timeout(SHUT_DOWN_TIMEOUT, peers_notified).await;
        self.shared.stop_tunnels.cancel();
    }
}

impl Shared {
    fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.endpoint.close(LEAVING, b"leaving");
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.close();
        self.stop_tunnels.cancel();
    }
}
