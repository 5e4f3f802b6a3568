//! Carries the messages of the gossip library over streams of our endpoint.
//!
//! Outbound, each address has a bounded queue and a task. A full queue drops packets, so a peer that does not answer never holds
//! up gossip with the others. Inbound, `actors::incoming` hands over each gossip stream, and a task per stream reads it into one
//! bounded queue. Both ends hold a certificate of this cluster, and a peer publishes only under the id in its certificate.
//! However, messages also relay facts about other peers, so any member can forge the facts of any other member.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable, Serializable};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::core::backoff::Backoff;
use crate::core::ids::NodeId;
use crate::transport::endpoint::{Endpoint, IncomingStream};
use crate::transport::stream::Stream;
use crate::wire::message::{GossipPacket, StreamKind};

/// Maximum number of packets queued for one address: two rounds of three packets. Older gossip is of little use.
const OUTBOUND_PACKETS_MAX: usize = 6;
/// Capacity of the queue of received packets, which all peers share.
const INBOUND_PACKETS_MAX: usize = 256;
/// Maximum number of destination addresses, each of which has its own queue and task. Packets to additional addresses are dropped
/// until an idle queue is closed.
const OUTBOUND_QUEUES_MAX: usize = 1_024;
/// Maximum number of inbound streams per peer. One is usual; a peer that connects through two addresses has two.
const READERS_PER_PEER_MAX: usize = 4;
/// An outbound queue and its stream are closed after this long without a packet.
const OUTBOUND_IDLE: Duration = Duration::from_secs(60);
/// Timeout for sending one packet.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request packet may go unanswered before the stream is reopened. A peer that was killed and restarted at the same
/// address needs a new connection, and QUIC takes 15 s to detect that the old one is dead.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Initial and maximum backoff after a stream could not be opened.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The library's transport over our endpoint. Clones share queues and tasks.
#[derive(Clone)]
pub(crate) struct GossipTransport {
    shared: Arc<Shared>,
}

struct Shared {
    endpoint: Endpoint,
    own: SocketAddr,
    outbound_queues: Mutex<HashMap<SocketAddr, OutboundQueue>>,
    readers: Mutex<HashMap<NodeId, Vec<CancellationToken>>>,
    inbound: mpsc::Sender<(SocketAddr, ChitchatMessage)>,
    received: tokio::sync::Mutex<mpsc::Receiver<(SocketAddr, ChitchatMessage)>>,
    started: Instant,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

struct OutboundQueue {
    queue: mpsc::Sender<Packet>,
    /// When the last packet came from that address, in milliseconds since the carrier started.
    received_ms: Arc<AtomicU64>,
}

struct Packet {
    bytes: Vec<u8>,
    asks: bool,
}

impl GossipTransport {
    pub(crate) fn new(endpoint: Endpoint, cancel: CancellationToken) -> Self {
        let (inbound, received) = mpsc::channel(INBOUND_PACKETS_MAX);
        let own = endpoint.advertise_addr();
        let shared = Shared {
            endpoint,
            own,
            outbound_queues: Mutex::default(),
            readers: Mutex::default(),
            inbound,
            received: tokio::sync::Mutex::new(received),
            started: Instant::now(),
            cancel,
            tasks: TaskTracker::new(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Reads packets from a stream that another peer opened, until the stream ends or the carrier is stopped.
    pub(crate) fn feed(&self, incoming: IncomingStream) {
        if incoming.peer == *self.shared.endpoint.node_id() {
            return;
        }
        let token = self.shared.cancel.child_token();
        self.shared.admit(incoming.peer.clone(), token.clone());
        let shared = Arc::clone(&self.shared);
        self.shared.tasks.spawn(async move {
            let _ended = token.clone().drop_guard();
            tokio::select! {
                () = token.cancelled() => {}
                () = shared.read(incoming.stream) => {}
            }
        });
    }

    /// Waits until all of the carrier's tasks have ended. The caller must cancel them first.
    pub(crate) async fn ended(&self) {
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Shared {
    fn outbound_queues(&self) -> MutexGuard<'_, HashMap<SocketAddr, OutboundQueue>> {
        self.outbound_queues
            .lock()
            .expect("no code panics while it holds the outbound queues")
    }

    /// Registers the cancellation token of a new reader. If the peer has too many readers, the oldest is cancelled.
    fn admit(&self, peer: NodeId, token: CancellationToken) {
        let mut readers = self.readers.lock().expect("no code panics while it holds the readers");
        readers.retain(|_, tokens| {
            tokens.retain(|token| !token.is_cancelled());
            !tokens.is_empty()
        });
        let tokens = readers.entry(peer).or_default();
        if tokens.len() == READERS_PER_PEER_MAX {
            tokens.remove(0).cancel();
        }
        tokens.push(token);
    }

    async fn read(&self, mut stream: Stream) {
        loop {
            let packet: GossipPacket = match stream.recv().await {
                Ok(packet) => packet,
                Err(error) => {
                    tracing::debug!(%error, peer = %stream.peer(), "gossip stream ended");
                    return;
                }
            };
            let message = ChitchatMessage::deserialize(&mut packet.bytes.as_slice());
            let (Ok(from), Ok(message)) = (packet.from.parse(), message) else {
                tracing::warn!(peer = %stream.peer(), address = packet.from, "invalid gossip packet, stream closed");
                return;
            };
            if let Some(outbound) = self.outbound_queues().get(&from) {
                outbound.received_ms.store(self.now_ms(), Ordering::Relaxed);
            }
            // This blocks while the inbound queue is full. QUIC flow control then slows down the sender, whose own queue drops
            // packets.
            if self.inbound.send((from, message)).await.is_err() {
                return;
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Queues a packet for sending, or drops it if the destination's queue is full.
    fn send(self: &Arc<Self>, to: SocketAddr, packet: Packet) {
        if to == self.own {
            return;
        }
        let mut outbound_queues = self.outbound_queues();
        if !outbound_queues.contains_key(&to) {
            if outbound_queues.len() >= OUTBOUND_QUEUES_MAX || self.cancel.is_cancelled() {
                return;
            }
            outbound_queues.insert(to, self.open_outbound(to));
        }
        if outbound_queues[&to].queue.try_send(packet).is_err() {
            tracing::debug!(address = %to, "gossip packet dropped");
        }
    }

    fn open_outbound(self: &Arc<Self>, to: SocketAddr) -> OutboundQueue {
        let (queue, packets) = mpsc::channel(OUTBOUND_PACKETS_MAX);
        let received_ms = Arc::new(AtomicU64::new(0));
        let run = OutboundTask {
            shared: Arc::clone(self),
            to,
            packets,
            received_ms: Arc::clone(&received_ms),
        };
        let cancel = self.cancel.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = run.run() => {}
            }
        });
        OutboundQueue { queue, received_ms }
    }
}

struct OutboundTask {
    shared: Arc<Shared>,
    to: SocketAddr,
    packets: mpsc::Receiver<Packet>,
    received_ms: Arc<AtomicU64>,
}

enum StreamEnd {
    Idle,
    Lost,
}

impl OutboundTask {
    async fn run(mut self) {
        let mut pause = DELAY_MIN;
        loop {
            let Some(packet) = self.next().await else { return };
            let opened = self.shared.endpoint.open(self.to, StreamKind::Gossip).await;
            match opened {
                Ok(stream) => {
                    let opened_ms = self.shared.now_ms();
                    if let StreamEnd::Idle = self.pump(stream, packet).await {
                        return;
                    }
                    if self.received_ms.load(Ordering::Relaxed) > opened_ms {
                        pause = DELAY_MIN;
                    }
                }
                Err(error) => tracing::debug!(%error, address = %self.to, "cannot open gossip stream"),
            }
            sleep(pause).await;
            pause = Backoff::doubling(DELAY_MIN, DELAY_MAX).after(pause);
            while self.packets.try_recv().is_ok() {} // digests of before the pause
        }
    }

    /// Sends packets until the stream fails, a request goes unanswered, or the stream becomes idle.
    async fn pump(&mut self, mut stream: Stream, mut packet: Packet) -> StreamEnd {
        let mut asked_ms = None;
        loop {
            let now_ms = self.shared.now_ms();
            let received_ms = self.received_ms.load(Ordering::Relaxed);
            asked_ms = asked_ms.filter(|asked| received_ms < *asked);
            if packet.asks {
                let waited_ms = now_ms - *asked_ms.get_or_insert(now_ms);
                if u128::from(waited_ms) > RESPONSE_TIMEOUT.as_millis() {
                    return StreamEnd::Lost;
                }
            }
            let message = GossipPacket {
                bytes: packet.bytes,
                from: self.shared.own.to_string(),
            };
            match timeout(SEND_TIMEOUT, stream.send(&message)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return StreamEnd::Lost,
            }
            packet = match self.next().await {
                Some(packet) => packet,
                None => return StreamEnd::Idle,
            };
        }
    }

    /// Returns the next packet; `None` if the queue was idle and is now closed.
    async fn next(&mut self) -> Option<Packet> {
        loop {
            if let Ok(packet) = timeout(OUTBOUND_IDLE, self.packets.recv()).await {
                return packet;
            }
            let mut outbound_queues = self.shared.outbound_queues();
            if self.packets.is_empty() {
                outbound_queues.remove(&self.to);
                return None;
            }
        }
    }
}

/// The socket for one run of the gossip library. The inbound queue outlives it, and is reused after a library restart.
struct GossipSocket {
    shared: Arc<Shared>,
}

// The library declares these methods with `async_trait`. They are expanded by hand to avoid a macro dependency for three methods.
impl Transport for GossipTransport {
    fn open<'a, 'f>(&'a self, _listen: SocketAddr) -> BoxFuture<'f, anyhow::Result<Box<dyn Socket>>>
    where
        'a: 'f,
        Self: 'f,
    {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { Ok(Box::new(GossipSocket { shared }) as Box<dyn Socket>) })
    }
}

impl Socket for GossipSocket {
    fn send<'a, 'f>(&'a mut self, to: SocketAddr, message: ChitchatMessage) -> BoxFuture<'f, anyhow::Result<()>>
    where
        'a: 'f,
        Self: 'f,
    {
        let asks = matches!(message, ChitchatMessage::Syn { .. } | ChitchatMessage::SynAck { .. });
        let bytes = message.serialize_to_vec();
        self.shared.send(to, Packet { bytes, asks });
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
            received.ok_or_else(|| anyhow::anyhow!("the gossip transport is closed"))
        })
    }
}
