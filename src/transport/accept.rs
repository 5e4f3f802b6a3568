//! Accepts connections from other peers, and the streams that they open on any connection.
//!
//! `endpoint` starts it and receives the streams in its `Incoming`. Each connection and each hello is a tracked task with a
//! timeout. Their numbers are bounded by `handshakes`, `CONNECTIONS_MAX` and the stream limit of `quic`. While the queue is
//! full, new streams get no answer, so the other side waits or times out. Refusals are logged at most once per reason every 10 s.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::ids::NodeId;
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::transport::error::TransportError;
use crate::transport::handshakes::{Admission, Handshake, Handshakes};
use crate::transport::hello::{HelloRefusal, LocalIdentity, priority, validate};
use crate::transport::links::{LinkOrigin, Links};
use crate::transport::message::{Hello, HelloResponse, StreamKind};
use crate::transport::stream::Stream;
use crate::transport::tcp::is_accepted_tunnel;
use crate::transport::tls::peer_of;

/// Maximum accepted streams waiting in the queue. Large enough for every peer of a large cluster to open a stream at the same
/// time.
pub const WAITING_MAX: usize = 64;

/// Maximum incoming and outgoing connections, far more than a cluster has peers. Handshakes in progress are limited
/// separately.
const CONNECTIONS_MAX: usize = 1024;

/// Timeout for a handshake and for a hello. It matches how long the other side waits.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum interval between log lines for the same refusal reason.
const QUIET: Duration = Duration::from_secs(10);

pub(super) struct Acceptor {
    endpoint: quinn::Endpoint,
    context: Arc<AcceptContext>,
}

struct AcceptContext {
    local: LocalIdentity,
    streams: mpsc::Sender<IncomingStream>,
    stop: CancellationToken,
    tasks: TaskTracker,
    refusals: Refusals,
    handshakes: Handshakes,
    links: Links,
}

/// Hands the connections that this peer dials to the acceptor. It does not keep the queue of streams open after a shutdown.
pub(super) struct AcceptorHandle(Weak<AcceptContext>);

impl AcceptorHandle {
    /// Registers a connection that was dialed at `addr`, and starts to accept streams on it. Returns the peer that answered.
    ///
    /// # Errors
    /// That peer has no node ID or is revoked, or the endpoint is shut down.
    pub(super) fn adopt(&self, connection: &Connection, addr: SocketAddr) -> Result<NodeId, TransportError> {
        let context = self.0.upgrade().ok_or(TransportError::ShutDown)?;
        let peer = peer_of(connection)?;
        let admitted = context.local.revocations.admit(connection.clone())?;
        context.handshakes.reached(addr);
        let stop = context.stop.child_token();
        let origin = LinkOrigin::Dialed {
            addr,
            _accepting: stop.clone().drop_guard(),
        };
        context.links.add(peer.clone(), connection.clone(), origin);
        let accepting = Arc::clone(&context).accept_streams(admitted, peer.clone());
        context.tasks.spawn(stop.run_until_cancelled_owned(accepting));
        Ok(peer)
    }
}

impl Acceptor {
    pub(super) fn new(
        endpoint: quinn::Endpoint,
        local: LocalIdentity,
        streams: mpsc::Sender<IncomingStream>,
        links: Links,
        stop: CancellationToken,
        tasks: TaskTracker,
    ) -> Self {
        let refusals = Refusals::default();
        Self {
            endpoint,
            context: Arc::new(AcceptContext {
                local,
                streams,
                stop,
                tasks,
                refusals,
                handshakes: Handshakes::default(),
                links,
            }),
        }
    }

    pub(super) fn handle(&self) -> AcceptorHandle {
        AcceptorHandle(Arc::downgrade(&self.context))
    }

    pub(super) async fn run(self) {
        let stop = self.context.stop.clone();
        // If this task panics, the guard cancels `stop`, which completes `Endpoint::ended`.
        let _ended = stop.clone().drop_guard();
        while let Some(Some(incoming)) = stop.run_until_cancelled(self.endpoint.accept()).await {
            if self.endpoint.open_connections() >= CONNECTIONS_MAX {
                self.context
                    .refusals
                    .log(incoming.remote_address(), ErrorCode::PeerRefused, "too many connections");
                incoming.refuse();
                continue;
            }
            // TCP has already proved the address of a tunnel.
            let is_proven = incoming.remote_address_validated() || is_accepted_tunnel(incoming.remote_address());
            let handshake = match self.context.handshakes.admit(incoming.remote_address(), is_proven) {
                Admission::Begin(handshake) => handshake,
                Admission::Prove => {
                    // This cannot fail, because a Retry is never requested for an address that is already validated.
                    let _ = incoming.retry();
                    continue;
                }
                Admission::Drop => {
                    let addr = incoming.remote_address();
                    self.context.refusals.log(
                        addr,
                        ErrorCode::PeerRefused,
                        "too many concurrent handshakes from unknown addresses",
                    );
                    incoming.ignore();
                    continue;
                }
            };
            let context = self.context.clone();
            self.context.tasks.spawn(async move {
                context
                    .stop
                    .clone()
                    .run_until_cancelled(context.serve(incoming, handshake))
                    .await;
            });
        }
    }
}

impl AcceptContext {
    /// Completes the handshake of one connection, then accepts its streams until it closes.
    async fn serve(self: Arc<Self>, incoming: quinn::Incoming, handshake: Handshake) {
        let addr = incoming.remote_address();
        let (connection, peer) = match timeout(WELCOME_TIMEOUT, complete_handshake(incoming, addr, &self.local)).await {
            Ok(Ok(known)) => known,
            Ok(Err(error)) => {
                if matches!(
                    error,
                    TransportError::KeyMismatch { .. } | TransportError::Nameless { .. } | TransportError::Revoked { .. }
                ) {
                    let fault = error.diagnostic();
                    self.refusals.log(addr, fault.code, &error.to_string());
                }
                return;
            }
            Err(_) => return,
        };
        handshake.succeeded();
        self.links
            .add(peer.clone(), Connection::clone(&connection), LinkOrigin::Accepted);
        Arc::clone(&self).accept_streams(Arc::clone(&connection), peer).await;
        // If either side rejects the other's certificate, the failure is visible only in the connection's close reason.
        let ended = connection
            .close_reason()
            .map(|reason| TransportError::from_connection(addr, &reason));
        if matches!(ended, Some(TransportError::KeyMismatch { .. })) {
            self.refusals.log(addr, ErrorCode::ClusterKeyMismatch, "key does not match");
        }
    }

    /// Accepts the streams of one connection until it closes.
    async fn accept_streams(self: Arc<Self>, connection: Arc<Connection>, peer: NodeId) {
        while let Ok((send, recv)) = connection.accept_bi().await {
            let context = self.clone();
            let peer = peer.clone();
            let connection = connection.clone();
            self.tasks.spawn(async move {
                let welcome = timeout(WELCOME_TIMEOUT, context.accept_stream(connection, peer, (send, recv)));
                // Ignore errors. Either the other side disconnected, or it was refused and has been notified.
                let _ = context.stop.run_until_cancelled(welcome).await;
            });
        }
        self.local.revocations.on_close(&connection);
    }

    /// Reads and answers the hello of one stream, then queues the stream for its consumer.
    async fn accept_stream(
        &self,
        connection: Arc<Connection>,
        peer: NodeId,
        halves: (SendStream, RecvStream),
    ) -> Result<(), TransportError> {
        let addr = connection.remote_address();
        let mut stream = Stream::new(halves, connection, self.local.send_window_max, peer.clone());
        let hello: Hello = stream.recv().await?;
        if let Err(HelloRefusal { code, text }) = validate(&self.local, &hello, &peer) {
            self.refusals.log(addr, code, &text);
            stream
                .send(&HelloResponse::Refused {
                    code: code.to_string(),
                    text,
                })
                .await?;
            return stream.finish().await;
        }
        let Ok(place) = self.streams.reserve().await else {
            return Ok(());
        };
        stream.set_priority(priority(hello.kind));
        stream.send(&HelloResponse::Accepted).await?;
        place.send(IncomingStream {
            peer,
            addr,
            kind: hello.kind,
            stream,
        });
        Ok(())
    }
}

async fn complete_handshake(
    incoming: quinn::Incoming,
    addr: SocketAddr,
    local: &LocalIdentity,
) -> Result<(Arc<Connection>, NodeId), TransportError> {
    let failed = |error: quinn::ConnectionError| TransportError::from_connection(addr, &error);
    let connection = incoming.accept().map_err(failed)?.await.map_err(failed)?;
    let peer = peer_of(&connection)?;
    Ok((local.revocations.admit(connection)?, peer))
}

/// For each error code, when it was last logged and how many lines have been suppressed since. There are only a few codes.
#[derive(Debug, Default)]
struct Refusals {
    by_code: Mutex<HashMap<ErrorCode, (Instant, u64)>>,
}

impl Refusals {
    fn log(&self, addr: SocketAddr, code: ErrorCode, text: &str) {
        if let Some(held_back) = self.admit(code, Instant::now()) {
            warn!(address = %addr, reason = %code, error = text, held_back, "another peer was refused");
        }
    }

    /// If a line may be logged now, returns how many lines were suppressed.
    fn admit(&self, code: ErrorCode, now: Instant) -> Option<u64> {
        let mut by_code = self.by_code.lock();
        match by_code.get_mut(&code) {
            Some((last, held_back)) if now.duration_since(*last) < QUIET => {
                *held_back += 1;
                None
            }
            Some(entry) => Some(std::mem::replace(entry, (now, 0)).1),
            None => {
                by_code.insert(code, (now, 0));
                Some(0)
            }
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_logging_is_rate_limited() {
        let refusals = Refusals::default();
        let start = Instant::now();
        assert_eq!(refusals.admit(ErrorCode::ClusterKeyMismatch, start), Some(0));
        assert_eq!(refusals.admit(ErrorCode::ClusterKeyMismatch, start + QUIET / 2), None);
        assert_eq!(refusals.admit(ErrorCode::ClusterKeyMismatch, start + QUIET / 2), None);
        assert_eq!(refusals.admit(ErrorCode::ClusterNameMismatch, start + QUIET / 2), Some(0));
        assert_eq!(refusals.admit(ErrorCode::ClusterKeyMismatch, start + QUIET), Some(2));
    }
}
