//! The QUIC endpoint, which handles incoming and outgoing connections on one port.
//!
//! `node` creates one per peer. Gossip and flow use it to open and accept streams. Every wait has a timeout. QUIC configuration
//! is in `quic`, and admission is in `accept` and `hello`.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quinn::VarInt;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::core::access::revocation::RevocationList;
use crate::core::ids::NodeId;
use crate::core::link::congestion::Congestion;
use crate::transport::accept::{Acceptor, WAITING_MAX};
use crate::transport::error::TransportError;
use crate::transport::handshakes::Handshakes;
use crate::transport::hello::{LocalIdentity, greet};
use crate::transport::key::{ClusterKey, KeyError};
use crate::transport::links::{Link, Links};
use crate::transport::quic;
use crate::transport::revocation::RevocationFilter;
use crate::transport::stream::Stream;
use crate::wire::message::{self, Request, Response, StreamKind};

/// Overall timeout for opening a stream. It is shorter than any timeout in the layers above.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for opening a stream on an existing connection, whose peer may have been killed. If it expires, a new connection is
/// tried for the rest of [`OPEN_TIMEOUT`]. The timeout covers ten round trips on the slowest known links, plus delays on a busy
/// peer.
const REUSED_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a shutdown waits for the other peers to be notified.
const SHUT_DOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Default of `limits.memory`.
const MEMORY_BYTES: u64 = 64 << 20;

/// QUIC application code for a clean close.
const LEAVING: VarInt = VarInt::from_u32(0);

const _: () = assert!(REUSED_TIMEOUT.as_millis() * 2 < OPEN_TIMEOUT.as_millis());

#[derive(Clone, Debug)]
pub struct EndpointConfig {
    /// UDP address to bind. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The address at which other peers reach this one, if it differs from `listen`.
    pub advertise: Option<SocketAddr>,
    pub node_id: NodeId,
    pub key: ClusterKey,
    /// The cluster's name. Peers with a different cluster name are refused.
    pub cluster_name: String,
    /// The wire version to use. It differs from [`message::WIRE_VERSION`] only in tests.
    pub wire_version: u32,
    /// Initial congestion control of a connection, used until [`Stream::set_congestion`] selects the algorithm configured for the
    /// link.
    pub congestion: Congestion,
    /// Rate of the fastest link in bytes per second; 0 if unknown.
    pub link_rate: u64,
    /// The value of `limits.memory`. The QUIC windows are fractions of it.
    pub memory_bytes: u64,
    /// The revoked peers at startup, which are refused from the first packet on.
    pub revoked: RevocationList,
}

impl EndpointConfig {
    /// Returns a configuration that uses this build's wire version and advertises the listen address.
    pub fn new(listen: SocketAddr, node_id: NodeId, key: ClusterKey, cluster_name: impl Into<String>) -> Self {
        let cluster_name = cluster_name.into();
        Self {
            listen,
            advertise: None,
            node_id,
            key,
            cluster_name,
            wire_version: message::WIRE_VERSION,
            congestion: Congestion::default(),
            link_rate: 0,
            memory_bytes: MEMORY_BYTES,
            revoked: RevocationList::default(),
        }
    }
}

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
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// A stream that another peer opened and that was accepted.
#[derive(Debug)]
pub struct IncomingStream {
    /// The other peer's node ID, from its certificate.
    pub peer: NodeId,
    pub addr: SocketAddr,
    pub kind: StreamKind,
    /// The stream, after the hello.
    pub stream: Stream,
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
        let quic::Bound { endpoint, client } = quic::bind(&config, windows)?;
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
        let handshakes = Handshakes::default();
        let acceptor = Acceptor::new(
            endpoint.clone(),
            local.clone(),
            streams,
            handshakes.clone(),
            stop.clone(),
            tasks.clone(),
        );
        tasks.spawn(acceptor.run());
        let links = Links::new(handshakes);
        let shared = Shared {
            endpoint,
            client: Mutex::new(client),
            congestion: config.congestion,
            windows,
            local,
            local_addr,
            advertise: config.advertise,
            links,
            stop,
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

    /// Opens a stream to the peer at an address, reusing an existing connection if possible. Takes at most 5 s.
    ///
    /// # Errors
    /// The key, cluster name or version does not match, the peer does not answer, or this endpoint is shut down.
    pub async fn open(&self, addr: SocketAddr, kind: StreamKind) -> Result<Stream, TransportError> {
        let opened = timeout(OPEN_TIMEOUT, self.open_unbounded(addr, kind)).await;
        opened.unwrap_or_else(|_| {
            self.shared.links.forget(addr);
            Err(TransportError::TimedOut {
                addr,
                after: OPEN_TIMEOUT,
            })
        })
    }

    /// Sends one request to the peer at an address, on a new stream. The caller must apply a timeout to the response.
    ///
    /// # Errors
    /// Any error of `open`. Also fails if the stream ends before the response, which happens if the other peer's version does not
    /// know the request.
    pub async fn request(&self, addr: SocketAddr, question: &Request) -> Result<Response, TransportError> {
        let mut stream = self.open(addr, StreamKind::Control).await?;
        stream.send(question).await?;
        stream.recv().await
    }

    /// Returns whether connecting to `address` from here reaches the given peer.
    pub async fn reaches(&self, peer: &NodeId, address: &str) -> bool {
        let Ok(address) = address.parse() else { return false };
        self.open(address, StreamKind::Control)
            .await
            .is_ok_and(|stream| stream.peer() == peer)
    }

    async fn open_unbounded(&self, addr: SocketAddr, kind: StreamKind) -> Result<Stream, TransportError> {
        let link = self.link(addr).await?;
        if !link.is_reused {
            return greet(&link.connection, &self.shared.local, kind).await;
        }
        match timeout(REUSED_TIMEOUT, greet(&link.connection, &self.shared.local, kind)).await {
            Ok(Err(error)) if !error.is_connection_lost() => Err(error),
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(_)) | Err(_) => {
                self.shared.links.forget(addr);
                let link = self.link(addr).await?;
                greet(&link.connection, &self.shared.local, kind).await
            }
        }
    }

    async fn link(&self, addr: SocketAddr) -> Result<Link, TransportError> {
        if self.shared.stop.is_cancelled() {
            return Err(TransportError::ShutDown);
        }
        let client = self.client().clone();
        self.shared.links.get(&self.shared.endpoint, &client, addr).await
    }

    fn client(&self) -> MutexGuard<'_, quinn::ClientConfig> {
        // Poisoning can be ignored, because the configuration is replaced in one step.
        self.shared.client.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Switches to another key of the same cluster. New connections present and require its certificates; existing connections
    /// are kept.
    ///
    /// # Errors
    /// The key cannot be used. Nothing is changed.
    pub fn reload_key(&self, key: &ClusterKey) -> Result<(), KeyError> {
        let Shared { congestion, windows, .. } = &*self.shared;
        let (client, server) = quic::configs(key, self.node_id(), *congestion, *windows)?;
        self.shared.endpoint.set_server_config(Some(server));
        *self.client() = client;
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
    }
}
