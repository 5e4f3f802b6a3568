//! Receives frames from the source, passes their items to the applier, and returns credit to the source.
//!
//! Items go to the sink (`peer_flow::sink`) through a byte channel. Received transactions and heartbeats are reported to the meter. A
//! batch's credit is attached to its last item, and is returned when the target has accepted that item rather than on arrival, so
//! a slow target slows the source. The receiver always ends with an error, and only ever passes on complete frames.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use peer_flow::answer_queue::take_all;
use peer_flow::byte_channel::ByteSender;
use peer_flow::error::FlowError;
use peer_flow::sink::{ReceivedItem, SinkFeedback, SinkMeter};
use peer_flow::timer::aligned_ticker;
use peer_replication::job::JobSpec;
use peer_replication::link::GrantWindow;
use peer_replication::scope::JobScope;
use peer_replication::stream::{Item, Resumption, ResyncAnswer, TransactionSet};
use peer_replication::wire::pieces::Pieces;
use peer_replication::wire::{BATCH_BYTES_MAX, DATA, DATA_PIECE, Json, WireError, decode_batch, item_bytes};
use peer_schema::table::SchemaId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::actors::sink::window_budget::WindowShare;
use crate::transport::message::{Message, SinkToSource, SourceToSink};
use crate::transport::stream::{FrameReceiver, FrameSender};

/// The link to the source counts as dead after this long without a frame. The source sends at least one frame per second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Shortest time between two acknowledgements (docs/ARCHITECTURE.md).
const ACK_INTERVAL: Duration = Duration::from_millis(50);

/// How often the receiver checks whether the copy must pause because of replication lag. The lag itself is measured once a
/// second, so each value is checked four times.
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often the sink's input queue is sampled. This gives twenty samples per window of the reported wait percentage.
const SAMPLE_QUEUE_INTERVAL: Duration = Duration::from_millis(250);

/// Once this many bytes of credit have accumulated, they are returned immediately (docs/ARCHITECTURE.md). For a small window, the
/// threshold is lowered to a quarter of the window, because the source would otherwise stall.
const ACK_BYTES: u64 = 1024 * 1024;

/// Number of round trips that the window is sized to cover. One is not enough, because a batch can be applied only when it is
/// complete. On a lossy link that requires retransmissions, which may be lost as well.
const CREDIT_ROUND_TRIPS: u32 = 4;

#[derive(Debug)]
pub struct ReceiverArgs {
    /// The peer that runs the source task, for error reports.
    /// The name of the source task's peer.
    pub peer: String,
    /// Receives frames from the source.
    pub frames: FrameReceiver,
    /// Sends frames to the source.
    pub acks: FrameSender,
    /// Passes items to the applier.
    pub items: ByteSender<ReceivedItem>,
    pub meter: Arc<SinkMeter>,
    /// The initial window: bytes of batches that the source may have in flight.
    pub window_bytes: u64,
    /// The budget from which the window can grow when the link has more capacity.
    pub growth: WindowShare,
    pub feedback: SinkFeedback,
    /// The job's current spec. The source task got the initial spec with the subscription, so only changes to the rate limit and
    /// the table selection are forwarded.
    pub live: watch::Receiver<Arc<JobSpec>>,
    /// The scope of the initial spec in `live`.
    pub scope: JobScope,
}

/// Receives until the connection fails, the source reports an end, or the applier exits.
pub async fn run(mut args: ReceiverArgs) -> Result<Infallible, FlowError> {
    let window = Window::new(args.window_bytes, args.growth);
    let mut receiving = std::pin::pin!(receive(&args.peer, &mut args.frames, &args.items, &args.meter));
    tokio::select! {
        failed = &mut receiving => failed,
        never = sample_queue(&args.items, &args.meter) => match never {},
        failed = acknowledge(&mut args.acks, &args.meter, window, args.feedback, args.live, args.scope) => match failed {
            Err(FlowError::StageEnded(closed)) => Err(closed.into()),
            // The source has ended and accepts no more acknowledgements, but its error report may still arrive.
            _ => receiving.await,
        },
    }
}

async fn sample_queue(items: &ByteSender<ReceivedItem>, meter: &SinkMeter) -> Infallible {
    let mut ticks = aligned_ticker(SAMPLE_QUEUE_INTERVAL);
    loop {
        ticks.tick().await;
        meter.queued(items.depth());
    }
}

async fn receive(
    peer: &str,
    frames: &mut FrameReceiver,
    items: &ByteSender<ReceivedItem>,
    meter: &SinkMeter,
) -> Result<Infallible, FlowError> {
    let mut pieces = Pieces::new(BATCH_BYTES_MAX);
    loop {
        let frame = timeout(SILENCE_MAX, frames.recv_frame())
            .await
            .map_err(|_| FlowError::Silent { limit: SILENCE_MAX })??;
        let frame = frame.ok_or(FlowError::Ended("the sink task was receiving"))?;
        if matches!(frame.kind, DATA | DATA_PIECE) {
            if let Some(body) = pieces.push(frame)? {
                forward_batch(body, items, meter).await?;
            }
        } else {
            handle_message(peer, SourceToSink::from_frame(&frame)?, meter)?;
        }
    }
}

/// Passes the items of a batch to the applier. Waits while the applier's queue is full.
async fn forward_batch(body: Bytes, items: &ByteSender<ReceivedItem>, meter: &SinkMeter) -> Result<(), FlowError> {
    let bytes_wire = body.len() as u64;
    let batch = decode_batch(body)?;
    let weights: Vec<usize> = batch.iter().map(item_bytes).collect();
    meter.batch(bytes_wire, weights.iter().sum::<usize>() as u64);
    let last = batch.len().saturating_sub(1);
    for (at, (item, weight)) in batch.into_iter().zip(weights).enumerate() {
        match &item {
            Item::Txn(part) if part.is_last => meter.received(&part.gtid, part.prepared.as_ref(), part.commit_us),
            Item::Ddl(ddl) if !ddl.has_rows() => meter.received(&ddl.gtid, None, ddl.commit_us),
            _ => {}
        }
        let credit = if at == last { bytes_wire } else { 0 };
        items.send(ReceivedItem { item, credit }, weight).await?;
    }
    Ok(())
}

fn handle_message(peer: &str, message: SourceToSink, meter: &SinkMeter) -> Result<(), FlowError> {
    match message {
        SourceToSink::Accepted { .. } => Ok(()),
        SourceToSink::Heartbeat {
            executed,
            source_now_us,
            doubt,
        } => {
            let executed = TransactionSet::parse(&executed).map_err(|error| WireError::malformed("a heartbeat", error))?;
            meter.set_source_doubt(doubt.map(Json::into_inner));
            meter.heartbeat(executed, source_now_us);
            Ok(())
        }
        SourceToSink::Prepared(waiting) => {
            meter.prepared(waiting.into_inner());
            Ok(())
        }
        SourceToSink::Failed { report, disposition } => {
            let mut report = report.into_inner();
            report.class = disposition;
            Err(FlowError::reported(peer, report))
        }
    }
}

/// The bytes that the source may have in flight, and the window's share of the budget.
struct Window {
    grant: GrantWindow,
    growth: WindowShare,
    bytes: u64,
    began: Instant,
}

impl Window {
    fn new(bytes: u64, growth: WindowShare) -> Self {
        Self {
            grant: GrantWindow::new(bytes, Duration::ZERO),
            growth,
            bytes,
            began: Instant::now(),
        }
    }

    /// Returns the credit to grant after `bytes` were applied. If the window is too small to keep the link busy, extra credit is
    /// added to enlarge it.
    fn release(&mut self, bytes: u64, round_trip: Duration) -> u64 {
        let lacks = self
            .grant
            .on_credit(bytes, round_trip * CREDIT_ROUND_TRIPS + ACK_INTERVAL, self.began.elapsed());
        let more = self.growth.take(lacks);
        self.grant.grow(more);
        bytes + more
    }
}

async fn send_minimal(acks: &mut FrameSender, minimal: &mut watch::Receiver<Vec<SchemaId>>) -> Result<(), FlowError> {
    let tables = minimal.borrow_and_update().iter().map(|table| table.0).collect();
    Ok(acks.send(&SinkToSource::MinimalImages { tables }).await?)
}

async fn send_answers(acks: &mut FrameSender, answers: &watch::Sender<Vec<ResyncAnswer>>) -> Result<(), FlowError> {
    for ResyncAnswer { chunk, marked } in take_all(answers) {
        let marked = marked.into();
        acks.send(&SinkToSource::Compared { chunk, marked }).await?;
    }
    Ok(())
}

/// A schema change can renumber tables, so the updated list of tables with minimal images must reach the source before the stream
/// resumes.
async fn send_resumption(
    acks: &mut FrameSender,
    minimal: &mut watch::Receiver<Vec<SchemaId>>,
    resumption: &mut watch::Receiver<Option<Resumption>>,
) -> Result<(), FlowError> {
    if minimal.has_changed().unwrap_or(false) {
        send_minimal(acks, minimal).await?;
    }
    let Some(resumption) = resumption.borrow_and_update().clone().map(Json::new) else {
        return Ok(());
    };
    Ok(acks.send(&SinkToSource::Resume(resumption)).await?)
}

/// Sends credit and the committed position to the source. It normally waits 50 ms between acknowledgements, but sends immediately
/// once enough credit has accumulated.
async fn acknowledge(
    acks: &mut FrameSender,
    meter: &SinkMeter,
    mut window: Window,
    feedback: SinkFeedback,
    mut live: watch::Receiver<Arc<JobSpec>>,
    mut sent_scope: JobScope,
) -> Result<Infallible, FlowError> {
    let SinkFeedback {
        mut consumed,
        mut minimal,
        mut resumption,
        answers,
    } = feedback;
    let mut answered = answers.subscribe();
    answered.mark_changed();
    let at_once = ACK_BYTES.min(window.bytes / 4);
    let mut granted = 0;
    let mut durable_seq = 0;
    let mut sent_rate = None;
    let mut is_copy_held = false;
    let mut polls = aligned_ticker(COPY_POLL_INTERVAL);
    let mut sent_at = Instant::now();
    let is_applier_gone = |_| FlowError::StageEnded(peer_flow::byte_channel::ChannelClosed);
    loop {
        tokio::select! {
            changed = consumed.changed() => changed.map_err(is_applier_gone)?,
            _ = polls.tick() => {
                let is_held = meter.copy_held().is_some();
                if std::mem::replace(&mut is_copy_held, is_held) != is_held {
                    acks.send(&SinkToSource::HoldCopy { is_held }).await?;
                }
                continue;
            }
            Ok(()) = live.changed() => {
                let (bytes_per_s, scope) = {
                    let spec = live.borrow_and_update();
                    (spec.link.rate_bytes, spec.scope())
                };
                if sent_scope != scope {
                    sent_scope.clone_from(&scope);
                    acks.send(&SinkToSource::Scope(Json::new(scope))).await?;
                }
                if sent_rate.replace(bytes_per_s) != Some(bytes_per_s) {
                    acks.send(&SinkToSource::Rate { bytes_per_s }).await?;
                }
                continue;
            }
            Ok(()) = answered.changed() => {
                send_answers(acks, &answers).await?;
                continue;
            }
            Ok(()) = minimal.changed() => {
                send_minimal(acks, &mut minimal).await?;
                continue;
            }
            Ok(()) = resumption.changed() => {
                send_resumption(acks, &mut minimal, &mut resumption).await?;
                continue;
            }
        }
        let due = sent_at + ACK_INTERVAL;
        while *consumed.borrow_and_update() - granted < at_once {
            tokio::select! {
                changed = consumed.changed() => changed.map_err(is_applier_gone)?,
                Ok(()) = resumption.changed() => send_resumption(acks, &mut minimal, &mut resumption).await?,
                Ok(()) = answered.changed() => send_answers(acks, &answers).await?,
                () = tokio::time::sleep_until(due) => break,
            }
        }
        let total = *consumed.borrow_and_update();
        if total > granted {
            let bytes = window.release(total - granted, acks.round_trip());
            acks.send(&SinkToSource::Credit { bytes }).await?;
            granted = total;
        }
        let durable = meter.durable();
        if durable.seq != durable_seq {
            durable_seq = durable.seq;
            acks.send(&SinkToSource::Durable {
                executed: durable.executed,
                seq: durable.seq,
            })
            .await?;
        }
        sent_at = Instant::now();
    }
}
