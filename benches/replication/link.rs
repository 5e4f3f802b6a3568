//! What a link of known rate, round trip and loss carries from one peer to another: two endpoints with a relay of datagrams between them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use peer::transport::config::EndpointConfig;
use peer::transport::endpoint::Endpoint;
use peer::transport::key::ClusterKey;
use peer::transport::message::StreamKind;
use peer_replication::ids::NodeId;
use peer_replication::link::Congestion;
use peer_replication::wire::{DATA_PIECE, Frame};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::support::emulated_link::{Bottleneck, Line};
use crate::support::random::Random;

/// Before the clock runs, and so many round trips: as often what is in flight may double.
const WARM_UP: Duration = Duration::from_secs(2);
const WARM_UP_ROUND_TRIPS: u32 = 15;
const FRAME_BYTES: usize = 64 * 1024;
/// A part in 10,000 of the line's rate is configured: headers and acknowledgements take the rest.
const CONFIGURED: u64 = 9_500;

/// Sends incompressible frames until it is dropped.
pub struct Flow {
    bytes: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl Flow {
    /// Starts a flow between two endpoints with this `limits.memory`.
    pub async fn start(bottleneck: &Bottleneck, memory_bytes: u64, congestion: Congestion) -> Self {
        let key = ClusterKey::generate().expect("a key");
        let bind = |name: &str| {
            let listen = "127.0.0.1:0".parse().expect("an address");
            let config = EndpointConfig {
                congestion,
                memory_bytes,
                ..EndpointConfig::new(listen, NodeId(name.into()), key.clone(), "bench")
            };
            Endpoint::bind(config).expect("an endpoint")
        };
        let ((source, mut incoming), (sink, sink_incoming)) = (bind("source"), bind("sink"));
        let relay = bottleneck.connect(sink.local_addr(), source.local_addr());
        let (stream, accepted) = tokio::join!(sink.open(relay.front, StreamKind::Subscribe), incoming.recv());
        let (mut receiving, mut sending) = (stream.expect("a stream"), accepted.expect("a stream").stream);
        let (mut tasks, bytes) = (JoinSet::new(), Arc::new(AtomicU64::new(0)));
        tasks.spawn(async move {
            let mut random = Random(3);
            let body: Bytes = (0..FRAME_BYTES).map(|_| random.below(256) as u8).collect();
            let frame = Frame { kind: DATA_PIECE, body };
            while sending.send_frame(frame.clone()).await.is_ok() {}
        });
        let counted = Arc::clone(&bytes);
        tasks.spawn(async move {
            let _held = (source, incoming, sink, sink_incoming, relay);
            while let Ok(Some(frame)) = receiving.recv_frame().await {
                counted.fetch_add(frame.body.len() as u64, Ordering::Relaxed);
            }
        });
        Self { bytes, _tasks: tasks }
    }

    /// Returns the bytes that have arrived.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Returns the bytes per second that arrive over `line`.
async fn throughput(line: Line, memory_bytes: u64, congestion: Congestion, seconds: u64) -> f64 {
    let flow = Flow::start(&Bottleneck::new(line), memory_bytes, congestion).await;
    sleep(WARM_UP + line.delay * 2 * WARM_UP_ROUND_TRIPS).await;
    let (began, before) = (Instant::now(), flow.bytes());
    sleep(Duration::from_secs(seconds)).await;
    (flow.bytes() - before) as f64 / began.elapsed().as_secs_f64()
}

/// Mbit/s, round trip in ms, lost packets of 10,000, and the memory limits of the peers in MiB: 16 is a stream's window of 4 MiB, 64, the default, one of 16.
const LINES: [(u64, u64, u64, &[u64]); 10] = [
    (100, 0, 0, &[64]),
    (100, 0, 10, &[64]),
    (100, 60, 0, &[64]),
    (100, 60, 10, &[64]),
    // Holds as much as the last but one, and needs a fifth of its CPU.
    (200, 300, 0, &[16, 64]),
    (200, 300, 10, &[16, 64]),
    (1000, 0, 0, &[64]),
    (1000, 0, 10, &[64]),
    (1000, 60, 0, &[16, 64]),
    (1000, 60, 10, &[16, 64]),
];

/// Every line with each kind of congestion control; `link-200` only those of 200 Mbit/s.
pub async fn run(seconds: u64, wants: impl Fn(&str) -> bool) {
    for (mbit, round_trip_ms, loss, memories) in LINES {
        if !wants("link") && !wants(&format!("link-{mbit}")) {
            continue;
        }
        let rate = mbit * 125_000;
        let line = Line {
            rate,
            delay: Duration::from_millis(round_trip_ms / 2),
            loss,
        };
        for memory in memories {
            let capped = Congestion::Capped(rate / 10_000 * CONFIGURED);
            for (name, congestion) in [
                ("adaptive", Congestion::Adaptive),
                ("cubic", Congestion::Cubic),
                ("capped", capped),
            ] {
                let carried = throughput(line, memory << 20, congestion, seconds).await;
                println!(
                    "link {mbit:>4} Mbit/s {round_trip_ms:>4} ms {:>4.1} % loss {memory:>3} MiB  {name:<8} {:>6.1} MB/s {:>4.0} %",
                    loss as f64 / 100.0,
                    carried / 1e6,
                    carried / rate as f64 * 100.0,
                );
            }
        }
    }
}
