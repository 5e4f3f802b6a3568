//! Carries the messages of the gossip library over streams of our endpoint.
//!
//! A gossip round is a request, a response and an acknowledgement, and informs both sides. All three travel on one stream, so a
//! peer that can only dial out takes part like any other. Each stream has a task and a bounded queue. A full queue drops packets,
//! so a peer that does not answer never holds up gossip with the others.
//!
//! Both ends hold a certificate of this cluster, and a peer publishes only under the id in its certificate. However, messages also
//! relay facts about other peers, so any member can forge the facts of any other member.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable, Serializable};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use peer_replication::ids::NodeId;
use rand::seq::IteratorRandom;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::transport::accept::IncomingStream;
use crate::transport::endpoint::Endpoint;
use crate::transport::message::{GossipPacket, StreamKind};
use crate::transport::stream::{FrameReceiver, Stream};

/// Maximum number of packets queued for one stream: two rounds of three packets. Older gossip is of little use.
const OUTBOUND_PACKETS_MAX: usize = 6;
/// Capacity of the queue of received packets, which all peers share.
const INBOUND_PACKETS_MAX: usize = 256;
/// Maximum number of dialed addresses. Further addresses are not dialed until a session ends.
const DIALED_MAX: usize = 1_024;
/// Maximum number of streams per peer. Two are usual, one opened by each side. A seed with a second address adds one.
const SESSIONS_PER_PEER_MAX: usize = 6;
/// A stream is closed after this long without a packet.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a request may go unanswered before another stream is opened. That replaces a dead connection much sooner than QUIC's
/// idle timeout. The old stream is still read, because it may only be slow.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before an address is dialed again after a failure.
const REDIAL_DELAY: Duration = Duration::from_secs(1);

/// The library's transport over our endpoint. Clones share queues and tasks.
#[derive(Clone)]
pub(crate) struct GossipTransport {
    shared: Arc<Shared>,
}

struct Shared {
    endpoint: Endpoint,
    sessions: Mutex<Sessions>,
    inbound: mpsc::Sender<(Session, ChitchatMessage)>,
    received: tokio::sync::Mutex<mpsc::Receiver<(Session, ChitchatMessage)>>,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

#[derive(Default)]
struct Sessions {
    /// The latest session that this peer started for each address. Its stream may not be open yet.
    dialed: HashMap<SocketAddr, Session>,
    /// The sessions with an open stream, whichever side opened it, oldest first.
    open: HashMap<NodeId, Vec<Session>>,
}

/// A handle to the task of one stream.
#[derive(Clone)]
struct Session {
    queue: mpsc::Sender<Vec<u8>>,
    state: Arc<Mutex<SessionState>>,
    cancel: CancellationToken,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SessionState {
    Opening,
    Idle,
    /// A request was sent at this time, and nothing has arrived since.
    Waiting(Instant),
}

impl Session {
    fn has_failed(&self) -> bool {
        self.queue.is_closed() || matches!(*self.state.lock(), SessionState::Waiting(since) if since.elapsed() > RESPONSE_TIMEOUT)
    }

    /// Queues a packet, or drops it if the queue is full.
    fn send(&self, packet: Vec<u8>) {
        if self.queue.try_send(packet).is_err() {
            tracing::debug!("gossip packet dropped");
        }
    }

    /// Queues a request. Returns false if the stream is not open yet.
    fn request(&self, packet: Vec<u8>) -> bool {
        let mut state = self.state.lock();
        if *state == SessionState::Idle {
            *state = SessionState::Waiting(Instant::now());
        }
        self.send(packet);
        *state != SessionState::Opening
    }
}

impl GossipTransport {
    pub(crate) fn new(endpoint: Endpoint, cancel: CancellationToken) -> Self {
        let (inbound, received) = mpsc::channel(INBOUND_PACKETS_MAX);
        let shared = Shared {
            endpoint,
            sessions: Mutex::default(),
            inbound,
            received: tokio::sync::Mutex::new(received),
            cancel,
            tasks: TaskTracker::new(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Gossips on a stream that another peer opened, until the stream ends or the transport is stopped.
    pub(crate) fn feed(&self, incoming: IncomingStream) {
        if incoming.peer != *self.shared.endpoint.node_id() {
            self.shared.spawn_session(async { Some(incoming.stream) });
        }
    }

    /// Dials an address, unless a stream to it works or is being opened.
    pub(crate) fn connect(&self, to: SocketAddr) {
        self.shared.session_to(to);
    }

    /// Waits until all tasks have ended. The caller must cancel them first.
    pub(crate) async fn ended(&self) {
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Shared {
    /// Starts a gossip round. The library picks addresses without knowing which of them can be dialed. If this one has no open
    /// stream, another peer gets the request too. Otherwise a peer behind NAT would lose most of its rounds, and look dead.
    fn request(self: &Arc<Self>, to: SocketAddr, packet: Vec<u8>) {
        if self.session_to(to).is_some_and(|session| session.request(packet.clone())) {
            return;
        }
        let sessions = self.sessions.lock();
        let newest = sessions.open.values().filter_map(|sessions| sessions.last());
        let idle = newest.filter(|session| *session.state.lock() == SessionState::Idle && !session.has_failed());
        if let Some(substitute) = idle.choose(&mut rand::rng()) {
            substitute.request(packet);
        }
    }

    /// Returns the session for an address, and starts one if the last has failed.
    fn session_to(self: &Arc<Self>, to: SocketAddr) -> Option<Session> {
        let dialed = &mut self.sessions.lock().dialed;
        if let Some(session) = dialed.get(&to).filter(|session| !session.has_failed()) {
            return Some(session.clone());
        }
        dialed.retain(|_, session| !session.has_failed());
        if to == self.endpoint.advertise_addr() || dialed.len() >= DIALED_MAX || self.cancel.is_cancelled() {
            return None;
        }
        let endpoint = self.endpoint.clone();
        let session = self.spawn_session(async move {
            match endpoint.open(to, StreamKind::Gossip).await {
                Ok(stream) if stream.peer() != endpoint.node_id() => return Some(stream),
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, address = %to, "cannot open gossip stream"),
            }
            sleep(REDIAL_DELAY).await;
            None
        });
        dialed.insert(to, session.clone());
        Some(session)
    }

    fn spawn_session(self: &Arc<Self>, opening: impl Future<Output = Option<Stream>> + Send + 'static) -> Session {
        let (queue, packets) = mpsc::channel(OUTBOUND_PACKETS_MAX);
        let session = Session {
            queue,
            state: Arc::new(Mutex::new(SessionState::Opening)),
            cancel: self.cancel.child_token(),
        };
        let shared = Arc::clone(self);
        let handle = session.clone();
        self.tasks.spawn(session.cancel.clone().run_until_cancelled_owned(async move {
            if let Some(stream) = opening.await {
                shared.run(stream, session, packets).await;
            }
        }));
        handle
    }

    /// Sends and receives packets until the stream fails or becomes idle.
    async fn run(&self, stream: Stream, session: Session, mut packets: mpsc::Receiver<Vec<u8>>) {
        let peer = stream.peer().clone();
        *session.state.lock() = SessionState::Idle;
        self.register(peer.clone(), session.clone());
        let (mut sender, receiver) = stream.split();
        let write = async {
            while let Some(bytes) = packets.recv().await
                && sender.send(&GossipPacket { bytes }).await.is_ok()
            {}
        };
        tokio::select! {
            () = write => {}
            () = self.read(receiver, &session, &peer) => {}
        }
    }

    /// Records an open session. If the peer has too many, the oldest is cancelled.
    fn register(&self, peer: NodeId, session: Session) {
        let open = &mut self.sessions.lock().open;
        open.retain(|_, sessions| {
            sessions.retain(|session| !session.queue.is_closed());
            !sessions.is_empty()
        });
        let sessions = open.entry(peer).or_default();
        if sessions.len() == SESSIONS_PER_PEER_MAX {
            sessions.remove(0).cancel.cancel();
        }
        sessions.push(session);
    }

    async fn read(&self, mut receiver: FrameReceiver, session: &Session, peer: &NodeId) {
        while let Ok(received) = timeout(IDLE_MAX, receiver.recv::<GossipPacket>()).await {
            let packet = match received {
                Ok(packet) => packet,
                Err(error) => return tracing::debug!(%error, %peer, "gossip stream ended"),
            };
            let Ok(message) = ChitchatMessage::deserialize(&mut packet.bytes.as_slice()) else {
                return tracing::warn!(%peer, "invalid gossip packet, stream closed");
            };
            *session.state.lock() = SessionState::Idle;
            // This blocks while the inbound queue is full. QUIC flow control then slows down the sender, whose own queue drops
            // packets.
            if self.inbound.send((session.clone(), message)).await.is_err() {
                return;
            }
        }
    }
}

/// The socket for one run of the gossip library. The inbound queue outlives it, and is reused after a library restart.
struct GossipSocket {
    shared: Arc<Shared>,
    /// The session of the last received message. The library sends its reply before it receives the next message.
    reply_to: Option<Session>,
}

// The library declares these methods with `async_trait`. They are expanded by hand to avoid a macro dependency for three methods.
impl Transport for GossipTransport {
    fn open<'a, 'f>(&'a self, _listen: SocketAddr) -> BoxFuture<'f, anyhow::Result<Box<dyn Socket>>>
    where
        'a: 'f,
        Self: 'f,
    {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { Ok(Box::new(GossipSocket { shared, reply_to: None }) as Box<dyn Socket>) })
    }
}

impl Socket for GossipSocket {
    fn send<'a, 'f>(&'a mut self, to: SocketAddr, message: ChitchatMessage) -> BoxFuture<'f, anyhow::Result<()>>
    where
        'a: 'f,
        Self: 'f,
    {
        let packet = message.serialize_to_vec();
        if matches!(message, ChitchatMessage::Syn { .. }) {
            self.shared.request(to, packet);
        } else if let Some(session) = self.reply_to.take() {
            session.send(packet);
        }
        Box::pin(async { Ok(()) })
    }

    /// Cancel-safe, because acquiring the lock and receiving from the queue are both cancel-safe.
    fn recv<'a, 'f>(&'a mut self) -> BoxFuture<'f, anyhow::Result<(SocketAddr, ChitchatMessage)>>
    where
        'a: 'f,
        Self: 'f,
    {
        Box::pin(async {
            let received = self.shared.received.lock().await.recv().await;
            let (session, message) = received.ok_or_else(|| anyhow::anyhow!("the gossip transport is closed"))?;
            self.reply_to = Some(session);
            // The library uses the sender's address only as the destination of its reply, which `send` ignores.
            Ok((self.shared.endpoint.advertise_addr(), message))
        })
    }
}
