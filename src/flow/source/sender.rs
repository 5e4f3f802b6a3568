//! Batches items and sends them within the sink's credit and the link's rate.
//!
//! Fed by `merge_stage` through a byte channel of `Outgoing`; feeds the link, and reads what the sink sends back. A batch leaves at once when the
//! link is idle. While credit or rate hold it back, later items join it. Heartbeats overtake the items: one that waited behind them would find
//! them all applied, however long the queue is. While the sender waits for anything it sends an empty batch each second, so that the sink can
//! tell a slow link from a dead one. It does not retry: the sink opens a new stream after a failure.

use std::collections::HashSet;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::core::job::spec::LinkSpec;
use crate::core::job::status::{Durable, ErrorReport, PreparedWait, SentTotals};
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::item::Item;
use crate::core::stream::progress_edit::Resumption;
use crate::core::table::schema::SchemaId;
use crate::flow::byte_channel::ByteReceiver;
use crate::flow::error::FlowError;
use crate::flow::source::heartbeat::LatestHeartbeat;
use crate::flow::source::inbox::{Inbox, Piece};
use crate::flow::source::sender_meter::{SendObstacle, SenderMeter};
use crate::flow::source::series::SenderSeries;
use crate::transport::rate_limit::{RateLimit, SendPermit};
use crate::transport::stream::{FrameReceiver, FrameSender};
use crate::wire::batch::{BatchEncoder, encode_batch, item_bytes};
use crate::wire::frame::{DATA, DATA_BYTES_MAX, Frame};
use crate::wire::json::Json;
use crate::wire::message::{Message, SinkToSource, SourceToSink};
use crate::wire::pieces::frames;

/// Time without a frame after which an empty batch is sent. It is a fifth of the silence after which the sink calls the link
/// dead.
const ALIVE_EVERY: Duration = Duration::from_secs(1);

/// One batch takes at most a second's rate divided by this, so that it does not delay a heartbeat.
const BATCHES_PER_SECOND: u64 = 20;

/// No batch is cut smaller than this for the sake of the rate: smaller ones do not compress.
const BATCH_BYTES_MIN: u64 = 4096;

/// Tables of which the sink wants minimal images.
pub type MinimalTables = HashSet<SchemaId>;

/// What the stages of the source task hand to the sender, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outgoing {
    Item(Item),
    /// Prepared XA transactions, when they changed. `None` if none waits any more.
    Prepared(Option<PreparedWait>),
    /// Why the subscription ends. The sender delivers what came before it, and nothing comes behind it.
    Failed(ErrorReport),
}

impl Outgoing {
    /// Bytes it takes on the link before compression, at most. It counts as much in the byte channel.
    pub fn wire_bytes(&self) -> usize {
        match self {
            Self::Item(item) => item_bytes(item),
            Self::Prepared(_) => 512,
            Self::Failed(report) => 64 + report.text.reveal().len() + report.fix.reveal().len(),
        }
    }
}

#[derive(Debug)]
pub struct SenderArgs {
    /// Name of the task, for the metrics.
    pub task: String,
    pub items: ByteReceiver<Outgoing>,
    /// The source's heartbeat, by which the sink measures its lag.
    pub heartbeat: LatestHeartbeat,
    /// To the sink.
    pub frames: FrameSender,
    /// From the sink.
    pub acks: FrameReceiver,
    /// The job's `[link]`.
    pub link: LinkSpec,
    /// Bytes of batches that may be under way, from `Subscribe`; more comes as credit.
    pub window_bytes: u64,
    /// The job's own rate, which the sink may change, then those shared with other jobs.
    pub rates: Vec<RateLimit>,
    pub totals: watch::Sender<SentTotals>,
    pub meter: Arc<SenderMeter>,
    /// What the sink says is committed.
    pub durable: watch::Sender<Durable>,
    /// Whether the sink wants no more of the copy now.
    pub copy_held: watch::Sender<bool>,
    /// Tables of which it wants minimal images, for `mysql::stages::minimal_cut`.
    pub minimal: watch::Sender<MinimalTables>,
    /// What the job replicates, when it asks for other tables than those of this stream.
    pub next_scope: watch::Sender<Option<Box<JobScope>>>,
    /// The sink's answer to the latest schema change.
    pub resumption: watch::Sender<Option<Resumption>>,
}

/// Sends until the items end (Ok, everything delivered to the link), the stream fails, or `stop` (Ok, at once: what was
/// not committed is asked for again).
pub async fn run(args: SenderArgs, stop: CancellationToken) -> Result<(), FlowError> {
    let SenderArgs {
        task,
        items,
        heartbeat,
        frames,
        mut acks,
        link,
        window_bytes,
        rates,
        totals,
        meter,
        durable,
        copy_held,
        minimal,
        next_scope,
        resumption,
    } = args;
    let wishes = SinkWishes {
        durable,
        copy_held,
        minimal,
        next_scope,
        resumption,
    };
    let granted = watch::Sender::new(window_bytes);
    let inbox = Inbox::new(items, &link);
    let mut sender = Sender {
        heartbeat,
        frames,
        link,
        granted: granted.subscribe(),
        window_bytes,
        sent: 0,
        encoder: BatchEncoder::default(),
        rates: rates.clone(),
        totals,
        meter,
        series: SenderSeries::of(&task),
    };
    tokio::select! {
        sent = sender.send_all(inbox) => sent,
        failed = read_acks(&mut acks, &granted, &rates, &wishes) => failed.map(|never| match never {}),
        () = stop.cancelled() => Ok(()),
    }
}

/// Where the stages of the source task see what the sink said last.
struct SinkWishes {
    durable: watch::Sender<Durable>,
    copy_held: watch::Sender<bool>,
    minimal: watch::Sender<MinimalTables>,
    next_scope: watch::Sender<Option<Box<JobScope>>>,
    resumption: watch::Sender<Option<Resumption>>,
}

/// Follows what the sink sends back until the stream ends.
async fn read_acks(
    acks: &mut FrameReceiver,
    granted: &watch::Sender<u64>,
    rates: &[RateLimit],
    wishes: &SinkWishes,
) -> Result<Infallible, FlowError> {
    loop {
        match acks.recv::<SinkToSource>().await? {
            SinkToSource::Credit { bytes } => granted.send_modify(|total| *total = total.saturating_add(bytes)),
            SinkToSource::Durable { executed, seq } => {
                wishes.durable.send_replace(Durable { executed, seq });
            }
            SinkToSource::Rate { bytes_per_s } => {
                if let Some(own) = rates.first() {
                    own.set_rate(bytes_per_s);
                }
            }
            SinkToSource::HoldCopy { is_held } => {
                wishes.copy_held.send_replace(is_held);
            }
            SinkToSource::MinimalImages { tables } => {
                wishes.minimal.send_replace(tables.into_iter().map(SchemaId).collect());
            }
            SinkToSource::Resume { resumption } => {
                wishes.resumption.send_replace(Some(resumption.into_inner()));
            }
            SinkToSource::Scope { scope } => {
                wishes.next_scope.send_replace(Some(Box::new(scope.into_inner())));
            }
        }
    }
}

struct Sender {
    heartbeat: LatestHeartbeat,
    frames: FrameSender,
    link: LinkSpec,
    /// Bytes of batches the sink ever allowed, the first window included.
    granted: watch::Receiver<u64>,
    window_bytes: u64,
    /// Bytes of batches ever sent.
    sent: u64,
    encoder: BatchEncoder,
    rates: Vec<RateLimit>,
    totals: watch::Sender<SentTotals>,
    meter: Arc<SenderMeter>,
    series: SenderSeries,
}

impl Sender {
    async fn send_all(&mut self, mut inbox: Inbox) -> Result<(), FlowError> {
        while self.staying_alive(inbox.wait()).await? {
            match inbox.front() {
                None => {}
                Some(Piece::Item { .. }) => self.send_batch(&mut inbox).await?,
                Some(Piece::Prepared(_) | Piece::Failed(_)) => {
                    let is_end = self.send_message(inbox.pop()).await?;
                    if is_end {
                        break;
                    }
                }
            }
        }
        Ok(self.frames.finish().await?)
    }

    /// Sends a piece that is no item. Returns true if it was the end.
    async fn send_message(&mut self, piece: Option<Piece>) -> Result<bool, FlowError> {
        let (message, is_end) = match piece {
            Some(Piece::Prepared(message)) => (message, false),
            Some(Piece::Failed(report)) => {
                let disposition = report.class;
                let report = Json::new(report);
                (SourceToSink::Failed { report, disposition }, true)
            }
            Some(Piece::Item { .. }) | None => return Ok(false),
        };
        self.send_frame(message.to_frame()).await?;
        Ok(is_end)
    }

    async fn send_batch(&mut self, inbox: &mut Inbox) -> Result<(), FlowError> {
        self.learn_window();
        let meter = Arc::clone(&self.meter);
        meter.timed(SendObstacle::Credit, self.wait_for_credit(1)).await?;
        self.wait_for_more(inbox).await;
        let permits = meter.timed(SendObstacle::Rate, self.wait_for_permits()).await?;
        // The charges keep the items' bytes counted until the frame is handed over.
        let (items, _charges) = inbox.collect(self.batch_bytes());
        let body = encode_batch(&items, self.link.compression, &mut self.encoder).map_err(too_large)?;
        let bytes = body.len() as u64;
        meter.timed(SendObstacle::Credit, self.wait_for_credit(bytes)).await?;
        for frame in frames(body) {
            self.send_frame(frame).await?;
        }
        drop(permits);
        self.sent += bytes;
        let (raw, in_flight) = (self.encoder.raw_bytes() as u64, self.in_flight());
        self.series.sent(raw, bytes);
        self.totals.send_modify(|totals| {
            totals.batches += 1;
            totals.items += items.len() as u64;
            totals.bytes_raw += raw;
            totals.bytes_wire += bytes;
            totals.bytes_in_flight = in_flight;
        });
        Ok(())
    }

    async fn send_frame(&mut self, frame: Frame) -> Result<(), FlowError> {
        self.rates.iter().for_each(|rate| rate.charge(frame.body.len() as u64));
        Ok(self.meter.timed(SendObstacle::Link, self.frames.send_frame(frame)).await?)
    }

    /// Learns the size of the window. Unused credit never exceeds it, and equals it when the link is idle.
    fn learn_window(&mut self) {
        let free = self.granted.borrow().saturating_sub(self.sent);
        self.window_bytes = self.window_bytes.max(free);
    }

    /// Returns the bytes that were sent and not credited back. The result is too small by as much as the window has grown since
    /// the link was last idle.
    fn in_flight(&self) -> u64 {
        (self.sent + self.window_bytes).saturating_sub(*self.granted.borrow())
    }

    /// Waits until `bytes` may be sent: there is credit for them, or nothing is under way (a frame larger than the window).
    async fn wait_for_credit(&mut self, bytes: u64) -> Result<(), FlowError> {
        let mut granted = self.granted.clone();
        let (sent, window) = (self.sent, self.window_bytes);
        let room = async move {
            granted
                .wait_for(|granted| *granted >= sent + bytes || *granted >= sent + window)
                .await
                .is_ok()
        };
        // The other half of the watch lives as long as this sender runs.
        if self.staying_alive(room).await? {
            Ok(())
        } else {
            Err(FlowError::Ended {
                while_: "the sender waited for credit",
            })
        }
    }

    /// On a link that is not idle, waits for a fuller batch for as long as the job allows.
    async fn wait_for_more(&self, inbox: &Inbox) {
        let delay = Duration::from_millis(self.link.batch_delay_ms);
        if delay.is_zero() || self.in_flight() == 0 {
            return;
        }
        let full = self.batch_bytes();
        let deadline = tokio::time::Instant::now() + delay;
        while inbox.waiting_bytes() < full && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn wait_for_permits(&mut self) -> Result<Vec<SendPermit>, FlowError> {
        let rates = self.rates.clone();
        self.staying_alive(async move {
            let mut permits = Vec::with_capacity(rates.len());
            for rate in &rates {
                permits.push(rate.turn().await);
            }
            permits
        })
        .await
    }

    /// Bytes a batch aims at now.
    fn batch_bytes(&self) -> usize {
        let slowest = self.rates.iter().map(RateLimit::rate).filter(|rate| *rate > 0).min();
        let by_rate = slowest.map_or(u64::MAX, |rate| (rate / BATCHES_PER_SECOND).max(BATCH_BYTES_MIN));
        usize::try_from(self.link.batch_bytes.min(by_rate))
            .unwrap_or(usize::MAX)
            .clamp(1, DATA_BYTES_MAX / 2)
    }

    /// Waits for `work`, passes heartbeats on and sends an empty batch for each second without one. Neither needs credit.
    async fn staying_alive<T>(&mut self, work: impl Future<Output = T>) -> Result<T, FlowError> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                heartbeat = self.heartbeat.next() => self.send_frame(heartbeat.to_frame()).await?,
                done = &mut work => return Ok(done),
                () = tokio::time::sleep(ALIVE_EVERY) => {
                    let body = encode_batch(&[], self.link.compression, &mut self.encoder)?;
                    self.send_frame(Frame { kind: DATA, body }).await?;
                }
            }
        }
    }
}

fn too_large(error: crate::wire::error::WireError) -> FlowError {
    match error {
        crate::wire::error::WireError::TooLong { found, max, .. } => FlowError::TooLarge {
            what: "a row or a chunk",
            bytes: found,
            bytes_max: max,
        },
        other => other.into(),
    }
}
