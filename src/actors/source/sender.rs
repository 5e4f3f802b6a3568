//! Batches items and sends them within the sink's credit and the link's rate limit.
//!
//! `interleave_stage` supplies `Outgoing` values through a byte channel. The sender writes them to the link and reads the sink's
//! replies. A batch is sent immediately when the link is idle; while it waits for credit or the rate limit, later items are added
//! to it. Heartbeats bypass the queue, because a queued heartbeat would arrive with all earlier items applied and hide the
//! backlog. While waiting, the sender sends an empty batch every second, so that the sink can distinguish a slow link from a dead
//! one. It does not retry: the sink opens a new stream after a failure.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use peer_flow::byte_channel::ByteReceiver;
use peer_flow::error::FlowError;
use peer_flow::source::{Outgoing, SenderSeries, SinkRequests};
use peer_replication::job::{DurablePosition, LinkSpec, SentTotals};
use peer_replication::stream::ResyncAnswer;
use peer_replication::text::wall_time::rfc3339;
use peer_replication::wire::pieces::frames;
use peer_replication::wire::{BatchEncoder, DATA, DATA_BYTES_MAX, Frame, Json, encode_batch};
use peer_schema::table::SchemaId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::actors::source::heartbeat::LatestHeartbeat;
use crate::actors::source::inbox::{Inbox, Piece};
use crate::actors::source::sender_meter::{SenderMeter, WaitReason};
use crate::transport::message::{Message, SinkToSource, SourceToSink};
use crate::transport::rate_limit::{RateLimit, SendPermit};
use crate::transport::stream::{FrameReceiver, FrameSender};

/// An empty batch is sent after this long without a frame. The sink declares the link dead after five times this interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Under a rate limit, batches are kept small enough that this many can be sent per second. A larger batch would delay the
/// heartbeats behind it.
const BATCHES_PER_SECOND: u64 = 20;

/// The rate limit never reduces a batch below this size, because smaller batches do not compress.
const BATCH_BYTES_MIN: u64 = 4096;

#[derive(Debug)]
pub struct SenderArgs {
    /// Name of the task, for the metrics.
    pub task: String,
    pub items: ByteReceiver<Outgoing>,
    /// The source's heartbeat, by which the sink measures its lag.
    pub heartbeat: LatestHeartbeat,
    /// Sends frames to the sink.
    pub frames: FrameSender,
    /// Receives frames from the sink.
    pub acks: FrameReceiver,
    /// The job's `[link]`.
    pub link: LinkSpec,
    /// Initial limit on bytes of batches in flight, from `Subscribe`. Credit extends it.
    pub window_bytes: u64,
    /// The rate limits. The first is the job's own, which the sink may change; the rest are shared with other jobs.
    pub rates: Vec<RateLimit>,
    pub totals: watch::Sender<SentTotals>,
    pub meter: Arc<SenderMeter>,
    pub requests: SinkRequests,
}

/// Sends until the items end, the stream fails, or `stop` is cancelled. When the items end, it returns `Ok` after passing
/// everything to the link. On `stop`, it returns `Ok` immediately; the sink requests uncommitted items again.
pub async fn run(mut args: SenderArgs, stop: CancellationToken) -> Result<(), FlowError> {
    let granted = watch::Sender::new(args.window_bytes);
    let inbox = Inbox::new(args.items, &args.link);
    let mut sender = Sender {
        heartbeat: args.heartbeat,
        frames: args.frames,
        link: args.link,
        granted: granted.subscribe(),
        window_bytes: args.window_bytes,
        sent: 0,
        encoder: BatchEncoder::default(),
        rates: args.rates.clone(),
        totals: args.totals,
        meter: args.meter,
        series: SenderSeries::new(&args.task),
    };
    tokio::select! {
        sent = sender.send_all(inbox) => sent,
        failed = read_acks(&mut args.acks, &granted, &args.rates, &args.requests) => failed.map(|never| match never {}),
        () = stop.cancelled() => Ok(()),
    }
}

/// Maximum bytes of answers that wait for the end of a transaction. A sink that follows the protocol stays far below this.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// Reads and handles the sink's messages until the stream ends.
async fn read_acks(
    acks: &mut FrameReceiver,
    granted: &watch::Sender<u64>,
    rates: &[RateLimit],
    requests: &SinkRequests,
) -> Result<Infallible, FlowError> {
    loop {
        match acks.recv::<SinkToSource>().await? {
            SinkToSource::Credit { bytes } => granted.send_modify(|total| *total = total.saturating_add(bytes)),
            SinkToSource::Durable { executed, seq } => {
                requests.durable.send_replace(DurablePosition { executed, seq });
            }
            SinkToSource::Rate { bytes_per_s } => {
                if let Some(own) = rates.first() {
                    own.set_rate(bytes_per_s);
                }
            }
            SinkToSource::HoldCopy { is_held } => {
                requests.copy_held.send_replace(is_held);
            }
            SinkToSource::MinimalImages { tables } => {
                requests.minimal.send_replace(tables.into_iter().map(SchemaId).collect());
            }
            SinkToSource::Resume(resumption) => {
                requests.resumption.send_replace(Some(resumption.into_inner()));
            }
            SinkToSource::Compared { chunk, marked } => {
                let queued: usize = requests.answers.borrow().iter().map(|answer| answer.marked.len() + 64).sum();
                if queued > ANSWER_BYTES_MAX {
                    return Err(FlowError::out_of_order(
                        "more answers than questions",
                        "one answer for each step",
                    ));
                }
                let marked = marked.into();
                requests
                    .answers
                    .send_modify(|answers| answers.push(ResyncAnswer { chunk, marked }));
            }
            SinkToSource::Scope(scope) => {
                requests.next_scope.send_replace(Some(Box::new(scope.into_inner())));
            }
        }
    }
}

struct Sender {
    heartbeat: LatestHeartbeat,
    frames: FrameSender,
    link: LinkSpec,
    /// Total bytes of batches that the sink has granted, including the initial window.
    granted: watch::Receiver<u64>,
    window_bytes: u64,
    /// Total bytes of batches sent so far.
    sent: u64,
    encoder: BatchEncoder,
    rates: Vec<RateLimit>,
    totals: watch::Sender<SentTotals>,
    meter: Arc<SenderMeter>,
    series: SenderSeries,
}

impl Sender {
    async fn send_all(&mut self, mut inbox: Inbox) -> Result<(), FlowError> {
        while self.with_keepalive(inbox.wait()).await? {
            match inbox.front() {
                None => {}
                Some(Piece::Item { .. }) => match self.send_batch(&mut inbox).await {
                    // The sink would otherwise see only a closed stream, and ask for the same row forever.
                    Err(error @ FlowError::TooLarge { .. }) => {
                        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
                        let report = error.report(rfc3339(now.as_secs() * 1000));
                        self.send_message(Some(Piece::Failed(report))).await?;
                        break;
                    }
                    sent => sent?,
                },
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

    /// Sends a piece that is not an item. Returns true if it ends the stream.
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
        self.update_window();
        let meter = Arc::clone(&self.meter);
        meter.timed(WaitReason::Credit, self.wait_for_credit(1)).await?;
        self.wait_for_more(inbox).await;
        let permits = meter.timed(WaitReason::Rate, self.wait_for_permits()).await?;
        // The charges keep the items' bytes counted against the channel until the frame has been passed to the link.
        let (items, _charges) = inbox.collect(self.batch_bytes());
        let body = encode_batch(&items, self.link.compression, &mut self.encoder).map_err(too_large)?;
        let bytes = body.len() as u64;
        meter.timed(WaitReason::Credit, self.wait_for_credit(bytes)).await?;
        for frame in frames(body) {
            self.send_frame(frame).await?;
        }
        drop(permits);
        self.sent += bytes;
        let raw = self.encoder.raw_bytes() as u64;
        let in_flight = self.in_flight();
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
        Ok(self.meter.timed(WaitReason::Link, self.frames.send_frame(frame)).await?)
    }

    /// Updates the estimate of the window size from the unused credit. Unused credit never exceeds the window, and equals it when
    /// the link is idle.
    fn update_window(&mut self) {
        let free = self.granted.borrow().saturating_sub(self.sent);
        self.window_bytes = self.window_bytes.max(free);
    }

    /// Returns the number of bytes sent for which no credit has been returned yet. This is an underestimate if the window has
    /// grown since the link was last idle.
    fn in_flight(&self) -> u64 {
        (self.sent + self.window_bytes).saturating_sub(*self.granted.borrow())
    }

    /// Waits until there is credit for `bytes`, or until nothing is in flight. The second condition lets through a frame that is
    /// larger than the window.
    async fn wait_for_credit(&mut self, bytes: u64) -> Result<(), FlowError> {
        let mut granted = self.granted.clone();
        let sent = self.sent;
        let window = self.window_bytes;
        let room = async move {
            granted
                .wait_for(|granted| *granted >= sent + bytes || *granted >= sent + window)
                .await
                .is_ok()
        };
        // The wait cannot fail in practice, because the watch channel's sending half stays alive while this sender runs.
        if self.with_keepalive(room).await? {
            Ok(())
        } else {
            Err(FlowError::Ended("the sender waited for credit"))
        }
    }

    /// If the link is busy, waits for more items to fill the batch, for at most the job's batch delay.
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
        self.with_keepalive(async move {
            let mut permits = Vec::with_capacity(rates.len());
            for rate in &rates {
                permits.push(rate.acquire().await);
            }
            permits
        })
        .await
    }

    /// Returns the current target size of a batch, in bytes.
    fn batch_bytes(&self) -> usize {
        let slowest = self.rates.iter().map(RateLimit::rate).filter(|rate| *rate > 0).min();
        let by_rate = slowest.map_or(u64::MAX, |rate| (rate / BATCHES_PER_SECOND).max(BATCH_BYTES_MIN));
        usize::try_from(self.link.batch_bytes.min(by_rate))
            .unwrap_or(usize::MAX)
            .clamp(1, DATA_BYTES_MAX / 2)
    }

    /// Awaits `work` while forwarding heartbeats, and sends an empty batch for each second without a heartbeat. Heartbeats and
    /// empty batches need no credit.
    async fn with_keepalive<T>(&mut self, work: impl Future<Output = T>) -> Result<T, FlowError> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                heartbeat = self.heartbeat.next() => self.send_frame(heartbeat.to_frame()).await?,
                done = &mut work => return Ok(done),
                () = tokio::time::sleep(KEEPALIVE_INTERVAL) => {
                    let body = encode_batch(&[], self.link.compression, &mut self.encoder)?;
                    self.send_frame(Frame { kind: DATA, body }).await?;
                }
            }
        }
    }
}

fn too_large(error: peer_replication::wire::WireError) -> FlowError {
    match error {
        peer_replication::wire::WireError::TooLong { found, max, .. } => FlowError::TooLarge {
            what: "a row or a chunk",
            bytes: found,
            bytes_max: max,
        },
        other => other.into(),
    }
}
