//! The link between two peers over real endpoints: order, window, rate, lag.

use std::sync::Arc;
use std::time::{Duration, Instant};

use peer::actors::sink::receiver::{self, ReceiverArgs};
use peer::actors::sink::window_budget::WindowBudget;
use peer::actors::source::heartbeat::LatestHeartbeat;
use peer::actors::source::sender::{self, SenderArgs};
use peer::config::job::parse_job;
use peer::transport::endpoint::{Endpoint, IncomingStreams};
use peer::transport::rate_limit::RateLimit;
use peer_flow::byte_channel::{ByteReceiver, ByteSender, channel};
use peer_flow::error::FlowError;
use peer_flow::sink::{ReceivedItem, SinkFeedback, SinkMeter};
use peer_flow::source::{Outgoing, SinkRequests, SourceHeartbeat};
use peer_replication::diagnostic::{Diagnostic, Disposition, ErrorCode};
use peer_replication::job::{Compression, DurablePosition, ErrorReport, JobSpec, LinkSpec, SentTotals};
use peer_replication::stream::{BinlogPosition, Item, Origin, SourceId, TransactionId, TransactionSet, TxnPart};
use peer_schema::row::{Change, Row};
use peer_schema::table::SchemaId;
use support::control_clock::within;
use support::endpoint::wire;
use support::wait::{until_async, until_ready};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::support;

const UUID: &str = "01010101-0101-0101-0101-010101010101";

struct Options {
    window: u64,
    /// What the window may grow by.
    growth: u64,
    rate: u64,
    compression: Compression,
    /// Bound of the sink's channel.
    sink_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            window: 8 << 20,
            growth: 0,
            rate: 0,
            compression: Compression::Lz4,
            sink_bytes: 8 << 20,
        }
    }
}

/// A sender and a receiver at work.
struct Link {
    to_sender: ByteSender<Outgoing>,
    beats: watch::Sender<SourceHeartbeat>,
    arrived: ByteReceiver<ReceivedItem>,
    consumed: watch::Sender<u64>,
    meter: Arc<SinkMeter>,
    sent: watch::Receiver<SentTotals>,
    durable: watch::Receiver<DurablePosition>,
    live: watch::Sender<Arc<JobSpec>>,
    budget: WindowBudget,
    /// Returns how long the sender has waited for credit.
    credit_wait_ms: Box<dyn Fn() -> u64 + Send + Sync>,
    stages: JoinSet<Result<(), FlowError>>,
    _wire: (Endpoint, Endpoint, IncomingStreams, IncomingStreams),
}

/// A job with this rate.
fn job(rate: u64) -> Arc<JobSpec> {
    let text = "name = \"link\"\n[source]\nhost = \"a\"\nuser = \"u\"\npassword = \"\"\n[sink]\nhost = \"b\"\nuser = \"u\"\n\
         password = \"\"\n[[tables]]\nschema = \"s\"\ntable = \"t\"\n";
    let mut spec = parse_job(text).expect("a valid job");
    spec.link.rate_bytes = rate;
    Arc::new(spec)
}

async fn link(options: Options) -> Link {
    let wire = wire().await;
    let (source, sink) = (wire.source.split(), wire.sink.split());
    let (to_sender, items) = channel(1 << 20, 10_000);
    let (to_applier, arrived) = channel(options.sink_bytes, 100_000);
    let (totals, sent) = watch::channel(SentTotals::default());
    let (durable_tx, durable) = watch::channel(DurablePosition::default());
    let (consumed, consumed_rx) = watch::channel(0);
    let (live, live_rx) = watch::channel(job(options.rate));
    let (beats, beats_rx) = watch::channel(SourceHeartbeat::default());
    let meter = Arc::new(SinkMeter::default());
    let budget = WindowBudget::new(options.growth);
    let mut stages = JoinSet::new();
    let send = SenderArgs {
        task: "link-test".into(),
        items,
        heartbeat: LatestHeartbeat::new(beats_rx, watch::channel(TransactionSet::default()).1),
        frames: source.0,
        acks: source.1,
        link: LinkSpec {
            compression: options.compression,
            rate_bytes: options.rate,
            batch_bytes: 256 << 10,
            batch_delay_ms: 0,
        },
        window_bytes: options.window,
        rates: vec![RateLimit::new(options.rate)],
        totals,
        meter: Default::default(),
        requests: SinkRequests {
            durable: durable_tx,
            ..SinkRequests::default()
        },
    };
    let sender_meter = Arc::clone(&send.meter);
    stages.spawn(sender::run(send, CancellationToken::new()));
    let receive = ReceiverArgs {
        peer: "source".into(),
        frames: sink.1,
        acks: sink.0,
        items: to_applier,
        meter: Arc::clone(&meter),
        window_bytes: options.window,
        growth: budget.share(),
        feedback: SinkFeedback {
            answers: tokio::sync::watch::Sender::default(),
            consumed: consumed_rx,
            minimal: watch::channel(Vec::new()).1,
            resumption: watch::channel(None).1,
        },
        live: live_rx,
        scope: Default::default(),
    };
    stages.spawn(async move { receiver::run(receive).await.map(|never| match never {}) });
    Link {
        to_sender,
        beats,
        arrived,
        consumed,
        meter,
        sent,
        durable,
        live,
        budget,
        credit_wait_ms: Box::new(move || sender_meter.read(0).credit.total_ms),
        stages,
        _wire: wire.endpoints,
    }
}

impl Link {
    async fn send(&self, item: Item) {
        let outgoing = Outgoing::Item(item);
        let weight = outgoing.wire_bytes();
        self.to_sender.send(outgoing, weight).await.expect("the sender runs");
    }

    fn beat(&self, last: u64, source_now_us: u64) {
        self.beats.send_replace(SourceHeartbeat {
            doubt: None,
            executed: TransactionSet::parse(&format!("{UUID}:1-{last}")).expect("a set"),
            source_now_us,
        });
    }

    /// The next item, its credit given back.
    async fn apply(&mut self) -> Option<Item> {
        let arrived = until_ready("an item", self.arrived.recv()).await?.into_item();
        self.consumed.send_modify(|total| *total += arrived.credit);
        Some(arrived.item)
    }
}

fn txn(number: u64, row: Vec<u8>) -> Item {
    Item::Txn(TxnPart {
        acknowledged: None,
        details: None,
        gtid: TransactionId {
            source: SourceId::Server {
                uuid: [1; 16],
                tag: String::new(),
            },
            number,
            padding: (0, 0),
        },
        is_first: true,
        is_last: true,
        prepared: None,
        origin: Origin::default(),
        commit_us: number * 1_000_000,
        position: BinlogPosition {
            file: "binlog.000001".into(),
            offset: number,
        },
        changes: vec![Change::Insert {
            table: SchemaId(0),
            after: Row(row.into()),
        }],
    })
}

/// Bytes that LZ4 cannot shrink.
fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

fn number_of(item: &Item) -> u64 {
    let Item::Txn(part) = item else { panic!("{item:?}") };
    part.gtid.number
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_is_kept_under_load() {
    let mut link = link(Options {
        window: 1 << 20,
        ..Options::default()
    })
    .await;
    let to_sender = link.to_sender.clone();
    let feeding = tokio::spawn(async move {
        for number in 1..=20_000 {
            let outgoing = Outgoing::Item(txn(number, noise(number, (number % 700) as usize)));
            let weight = outgoing.wire_bytes();
            to_sender.send(outgoing, weight).await.expect("the sender runs");
        }
    });
    for number in 1..=20_000 {
        let item = link.apply().await.expect("more items");
        assert_eq!(item, txn(number, noise(number, (number % 700) as usize)));
    }
    feeding.await.expect("fed");
    let sent = *link.sent.borrow();
    assert!(sent.batches < 10_000, "20000 transactions went in {} batches", sent.batches);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_transaction_arrives_in_parts() {
    let mut link = link(Options::default()).await;
    let Item::Txn(mut part) = txn(1, Vec::new()) else {
        unreachable!("a transaction")
    };
    part.changes = (0..500)
        .map(|at| Change::Insert {
            table: SchemaId(0),
            after: Row(noise(at, 10_000).into()),
        })
        .collect();
    link.send(Item::Txn(part.clone())).await;
    let mut changes = Vec::new();
    loop {
        let Item::Txn(piece) = link.apply().await.expect("a part") else {
            panic!("not a part")
        };
        assert_eq!(piece.is_first, changes.is_empty());
        changes.extend(piece.changes);
        if piece.is_last {
            break;
        }
        assert!(changes.len() < 500);
    }
    assert!(changes == part.changes, "all rows in order");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_consumer_bounds_the_bytes_in_flight() {
    const WINDOW: u64 = 1 << 20;
    const ROW: usize = 10_000;
    let mut link = link(Options {
        window: WINDOW,
        sink_bytes: 256 << 10,
        ..Options::default()
    })
    .await;
    let to_sender = link.to_sender.clone();
    let feeding = tokio::spawn(async move {
        for number in 1..=1000_u64 {
            let outgoing = Outgoing::Item(txn(number, noise(number, ROW)));
            let weight = outgoing.wire_bytes();
            to_sender.send(outgoing, weight).await.expect("the sender runs");
        }
    });
    let is_half_full = link.sent.wait_for(|sent| sent.bytes_wire >= WINDOW / 2);
    until_ready("the window is used", is_half_full)
        .await
        .expect("the sender runs");
    until_async("the sender is blocked on credit", || async {
        ((link.credit_wait_ms)() >= 500).then_some(())
    })
    .await;
    let sent = *link.sent.borrow();
    assert!(
        sent.bytes_wire <= WINDOW,
        "{} bytes left with a window of {WINDOW}",
        sent.bytes_wire
    );
    assert!(link.to_sender.depth().bytes <= 1 << 20, "{:?}", link.to_sender.depth());
    assert!(link.arrived.depth().bytes <= 256 << 10, "{:?}", link.arrived.depth());
    assert!(!feeding.is_finished());
    for number in 1..=1000 {
        assert_eq!(number_of(&link.apply().await.expect("more")), number);
    }
    feeding.await.expect("fed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frame_larger_than_the_window_passes_alone() {
    let mut link = link(Options {
        window: 100_000,
        ..Options::default()
    })
    .await;
    for number in 1..=5 {
        link.send(txn(number, noise(number, 400_000))).await;
        assert_eq!(number_of(&link.apply().await.expect("more")), number);
    }
}

/// Pauses tokio's clock, but advances it by a microsecond for every 10 ms of real time.
///
/// On a paused clock, quinn's estimate of the round trip can decay until its pacing delay rounds to zero. Its driver then spins until
/// time passes, whereas tokio advances the clock only when every task is idle.
fn pause_clock_for_bulk_transfer() {
    tokio::time::pause();
    let (ticker, mut ticks) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        while ticker.blocking_send(()).is_ok() {
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    tokio::spawn(async move {
        while ticks.recv().await.is_some() {
            tokio::time::advance(Duration::from_micros(1)).await;
        }
    });
}

/// The clock is virtual, so the rates do not depend on the speed of the machine.
#[tokio::test]
#[ignore = "heavy: transfers several megabytes"]
async fn link_respects_its_rate_limit() {
    const RATE: u64 = 2_000_000;
    let mut link = link(Options {
        rate: RATE,
        ..Options::default()
    })
    .await;
    pause_clock_for_bulk_transfer();
    let to_sender = link.to_sender.clone();
    let feeding = tokio::spawn(async move {
        for number in 1.. {
            let outgoing = Outgoing::Item(txn(number, noise(number, 1000)));
            let weight = outgoing.wire_bytes();
            if to_sender.send(outgoing, weight).await.is_err() {
                break;
            }
        }
    });
    let started = tokio::time::Instant::now();
    while started.elapsed() < Duration::from_secs(3) {
        link.apply().await.expect("more");
    }
    let carried = link.sent.borrow().bytes_wire as f64 / started.elapsed().as_secs_f64();
    assert!(carried <= RATE as f64 * 1.10, "{carried} bytes a second at a rate of {RATE}");
    assert!(carried >= RATE as f64 * 0.85, "{carried} bytes a second at a rate of {RATE}");

    link.live.send_replace(job(RATE / 4));
    let settle = tokio::time::Instant::now();
    while settle.elapsed() < Duration::from_millis(500) {
        link.apply().await.expect("more");
    }
    let (before, started) = (link.sent.borrow().bytes_wire, tokio::time::Instant::now());
    while started.elapsed() < Duration::from_secs(2) {
        link.apply().await.expect("more");
    }
    let carried = (link.sent.borrow().bytes_wire - before) as f64 / started.elapsed().as_secs_f64();
    assert!(
        carried <= RATE as f64 / 4.0 * 1.15,
        "{carried} bytes a second after the rate was cut to {}",
        RATE / 4
    );
    feeding.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_link_sends_each_transaction_immediately() {
    let mut link = link(Options::default()).await;
    for number in 1..=50 {
        link.send(txn(number, noise(number, 200))).await;
        link.apply().await.expect("an item");
    }
    assert_eq!(link.sent.borrow().batches, 50);
}

#[tokio::test]
async fn lag_is_zero_when_idle_and_grows_when_stuck() {
    let mut link = link(Options::default()).await;
    tokio::time::pause();
    let set = |last: u64| TransactionSet::parse(&format!("{UUID}:1-{last}")).expect("a set");
    let applied = |meter: &SinkMeter, last| meter.record_empty(1, &set(last));
    link.send(txn(1, Vec::new())).await;
    link.beat(1, 1_000_000);
    link.apply().await.expect("the transaction");
    applied(&link.meter, 1);
    for second in 2..4 {
        link.beat(1, second * 1_000_000);
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(link.meter.status().lag_ms, Some(0), "idle");
    }
    link.send(txn(4, Vec::new())).await;
    link.beat(4, 4_100_000);
    link.apply().await.expect("the transaction");
    let mut last = 0;
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let lag = link.meter.status().lag_ms.expect("heard");
        assert!(lag > last, "{lag} after {last}");
        last = lag;
    }
    assert!(
        (1_200..3_000).contains(&last),
        "stuck for 1.2 s, committed 0.1 s before: {last}"
    );
    applied(&link.meter, 4);
    assert_eq!(link.meter.status().lag_ms, Some(0), "applied again");
}

/// A heartbeat behind the rows would be as old as their queue, and find everything before it applied.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "heavy: measures the link in real time"]
async fn p9_rate_limited_link_reports_lag_until_the_last_row() {
    const ROWS: u64 = 100;
    let mut link = link(Options {
        rate: 30_000,
        ..Options::default()
    })
    .await;
    for number in 1..=ROWS {
        link.send(txn(number, noise(number, 1_000))).await;
    }
    let set = |last: u64| TransactionSet::parse(&format!("{UUID}:1-{last}")).expect("a set");
    let (begun, mut heard) = (Instant::now(), 0_u64);
    for number in 1..=ROWS {
        link.apply().await.expect("the transaction");
        link.meter.record_empty(1, &set(number));
        let elapsed = begun.elapsed();
        link.beat(ROWS, (ROWS * 1_000_000) + elapsed.as_micros() as u64);
        if number < ROWS && link.meter.status().lag_ms.is_some() {
            heard += 1;
            let lag = link.meter.status().lag_ms.expect("heard");
            assert!(lag > 0, "{number} of {ROWS} rows are there after {elapsed:?}");
        }
    }
    assert!(heard > ROWS / 2, "only {heard} rows were waited for with a heartbeat");
    let has_no_lag = until_async("nothing is missing any more", async || {
        link.meter.status().lag_ms.filter(|lag_ms| *lag_ms == 0)
    });
    within(Duration::from_secs(5), "a lag of zero", has_no_lag).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_report_arrives_after_preceding_data() {
    let mut link = link(Options::default()).await;
    for number in 1..=10 {
        link.send(txn(number, noise(number, 100))).await;
    }
    let mut report = ErrorReport::new(
        String::new(),
        Disposition::Fatal,
        Diagnostic::stating(ErrorCode::MissingPrivilege, "source", "binlog purged", "copy again"),
    );
    link.to_sender
        .send(Outgoing::Failed(report.clone()), 100)
        .await
        .expect("the sender runs");
    for number in 1..=10 {
        assert_eq!(number_of(&link.apply().await.expect("an item")), number);
    }
    assert!(link.apply().await.is_none(), "the end");
    let mut ends = Vec::new();
    while let Some(end) = link.stages.join_next().await {
        ends.push(end.expect("no panic"));
    }
    let reported = ends.iter().find_map(|end| {
        if let Err(FlowError::Reported(report)) = end {
            Some(report)
        } else {
            None
        }
    });
    report.diagnostics.0[0].subjects.source_peer = Some("source".into());
    assert_eq!(reported.map(|report| &**report), Some(&report));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn source_learns_the_committed_position() {
    let mut link = link(Options::default()).await;
    let set = TransactionSet::parse(&format!("{UUID}:1-7")).expect("a set");
    link.send(txn(7, Vec::new())).await;
    link.apply().await.expect("an item");
    link.meter.committed(peer_flow::sink::Committed {
        seq: peer_replication::ids::Seq(3),
        added: &set,
        durable: &set.clone().into(),
        transactions: 1,
        rows: 1,
        position: None,
    });
    link.consumed.send_modify(|_| {});
    let durable = until_ready("the position", link.durable.wait_for(|durable| durable.seq == 3)).await;
    let durable = durable.expect("the sender runs").clone();
    assert_eq!(durable.executed, set.to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "heavy: measures the link in real time"]
async fn window_grows_and_returns_its_budget_on_close() {
    const GROWTH: u64 = 512 << 10;
    let mut link = link(Options {
        window: 64 << 10,
        growth: GROWTH,
        ..Options::default()
    })
    .await;
    let left = |link: &Link| link.budget.share().take(u64::MAX);
    let to_sender = link.to_sender.clone();
    let feeding = tokio::spawn(async move {
        for number in 1.. {
            let outgoing = Outgoing::Item(txn(number, noise(number, 4096)));
            let weight = outgoing.wire_bytes();
            if to_sender.send(outgoing, weight).await.is_err() {
                return;
            }
        }
    });
    assert_eq!(left(&link), GROWTH);
    // The loop takes 50 ms and more: 64 KiB are 1.3 MB/s, which this link carries many times over.
    let grown = until_ready("the window grows", async {
        while left(&link) == GROWTH {
            link.apply().await.expect("an item");
        }
    });
    grown.await;
    link.stages.shutdown().await;
    assert_eq!(left(&link), GROWTH, "the stream is over");
    feeding.await.expect("the sender is gone");
}
