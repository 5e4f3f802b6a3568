//! Two links of one peer, each as its own `[link.NAME]` says, over long lines that lose packets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use peer::actors::tasks::link_rates::LinkRates;
use peer::config::cluster::parse_cluster;
use peer::config::flags::Overrides;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::key::ClusterKey;
use peer::transport::message::StreamKind;
use peer_replication::wire::{DATA_PIECE, Frame};
use support::emulated_link::{EmulatedLink, Line};
use support::endpoint::bind;
use tokio::task::JoinSet;

use crate::support;
use crate::support::wait::until_ready;

const CONFIG: &str = r#"
[peer]
datacenter = "shanghai"
[limits]
congestion = "cubic"
[link.beijing]
rate = "5 MB/s"
congestion = "capped"
"#;

/// Wide enough for both: what is lost is lost whatever is sent. At this loss Cubic keeps a dozen packets in flight, 0.2 MB/s.
const LINE: Line = Line {
    rate: 50_000_000,
    delay: Duration::from_millis(50),
    loss: 100,
};

/// What the capped link carries before the two are compared: a second at its rate, more than ten of Cubic's.
const ENOUGH_BYTES: usize = 5_000_000;

/// Small, so that what has arrived is known closely.
const FRAME_BYTES: usize = 16 * 1024;

/// Sends from `source` to a peer in `datacenter` without end, and counts what arrives there.
async fn carry(
    (source, incoming): (&Endpoint, &mut IncomingStreams),
    key: &ClusterKey,
    rates: &LinkRates,
    datacenter: &str,
    tasks: &mut JoinSet<()>,
) -> Arc<AtomicUsize> {
    let (sink, sink_incoming) = bind(key, datacenter);
    let line = EmulatedLink::between(sink.local_addr(), source.local_addr(), LINE);
    let (opened, accepted) = tokio::join!(sink.open(line.front, StreamKind::Subscribe), incoming.recv());
    let (mut opened, mut stream) = (opened.expect("opened"), accepted.expect("accepted").stream);
    // The rate itself is kept by the sender, which does not take part here.
    let _limit = rates.attach(&mut stream, datacenter);
    tasks.spawn(async move {
        let frame = Frame {
            kind: DATA_PIECE,
            body: Bytes::from(vec![7; FRAME_BYTES]),
        };
        while stream.send_frame(frame.clone()).await.is_ok() {}
    });
    let arrived = Arc::new(AtomicUsize::new(0));
    let counted = arrived.clone();
    tasks.spawn(async move {
        let _held = (sink, sink_incoming, line);
        while let Ok(Some(frame)) = opened.recv_frame().await {
            counted.fetch_add(frame.body.len(), Ordering::Relaxed);
        }
    });
    arrived
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "heavy: measures the link in real time"]
async fn each_link_uses_its_own_congestion_settings() {
    let config = parse_cluster(CONFIG, None, &Overrides::default(), "host-1").unwrap_or_else(|faults| panic!("{faults}"));
    let rates = LinkRates::new(config.links, config.datacenter);
    let key = ClusterKey::generate().expect("a key");
    let (source, mut incoming) = bind(&key, "source");
    let mut tasks = JoinSet::new();
    let tokyo = carry((&source, &mut incoming), &key, &rates, "tokyo", &mut tasks).await;
    let beijing = carry((&source, &mut incoming), &key, &rates, "beijing", &mut tasks).await;
    // The other link is the control, so the polls must be frequent.
    until_ready("the capped link carries its bytes", async {
        while beijing.load(Ordering::Relaxed) < ENOUGH_BYTES {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let (capped, cubic) = (beijing.load(Ordering::Relaxed), tokyo.load(Ordering::Relaxed));
    assert!(cubic < capped / 2, "capped {capped} bytes, cubic {cubic} bytes");
    tasks.shutdown().await;
}
