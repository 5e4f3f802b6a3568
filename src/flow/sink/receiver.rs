//! Takes frames from the source, hands their items to the applier and gives the source credit back.
//!
//! Fed by the link; feeds the sink (`flow::sink`) through a byte channel, and the meter with what arrived and with heartbeats.
//! Credit for a batch travels with its last item and goes back when that was applied, not when it arrived: a slow
//! target slows the source. It ends with an error in any case; what it handed over before is whole frames.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, timeout};

use crate::core::ids::NodeId;
use crate::core::job::spec::JobSpec;
use crate::core::link::window::GrantWindow;
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::item::Item;
use crate::core::stream::progress_edit::Resumption;
use crate::core::table::schema::SchemaId;
use crate::flow::byte_channel::ByteSender;
use crate::flow::error::FlowError;
use crate::flow::sink::SinkFeedback;
use crate::flow::sink::meter::{SinkMeter, StallSource};
use crate::flow::sink::window_budget::WindowShare;
use crate::transport::stream::{FrameReceiver, FrameSender};
use crate::wire::batch::{BATCH_BYTES_MAX, decode_batch, item_bytes};
use crate::wire::error::WireError;
use crate::wire::frame::{DATA, DATA_PIECE};
use crate::wire::json::Json;
use crate::wire::message::{Message, SinkToSource, SourceToSink};
use crate::wire::pieces::Pieces;

/// Silence after which the path to the source is dead. The source sends at least one frame a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Shortest time between two acknowledgements (docs/ARCHITECTURE.md).
const ACK_EVERY: Duration = Duration::from_millis(50);

/// How often the lag is checked to decide whether the copy must wait. The lag is measured once a second, and this is a quarter of
/// that.
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often the queue in front of the sink is sampled. That gives twenty samples in the period over which waits are reported.
const SAMPLE_QUEUE_EVERY: Duration = Duration::from_millis(250);

/// Credit that is given back at once (docs/ARCHITECTURE.md); less when the window is small, or the source would wait for it.
const ACK_BYTES: u64 = 1024 * 1024;

/// An item and the credit that its application sets free.
#[derive(Debug)]
pub struct Arrived {
    pub item: Item,
    /// Bytes of the batch that ends with it, else 0.
    pub credit: u64,
}

#[derive(Debug)]
pub struct ReceiverArgs {
    /// Who is at the other end, for reports.
    pub peer: NodeId,
    /// From the source.
    pub frames: FrameReceiver,
    /// To the source.
    pub acks: FrameSender,
    /// To the applier.
    pub items: ByteSender<Arrived>,
    pub meter: Arc<SinkMeter>,
    /// The initial window: bytes of batches that the source may have in flight.
    pub window_bytes: u64,
    /// What that may grow by when the link holds more.
    pub growth: WindowShare,
    pub feedback: SinkFeedback,
    /// The job's spec. The source has its initial value; the rate and the tables are sent again when they change.
    pub live: watch::Receiver<Arc<JobSpec>>,
    /// The tables that this first value asks for.
    pub scope: JobScope,
}

/// Receives until the path dies, the source reports an end, or the applier leaves.
pub async fn run(args: ReceiverArgs) -> Result<Infallible, FlowError> {
    let ReceiverArgs {
        peer,
        mut frames,
        mut acks,
        items,
        meter,
        window_bytes,
        growth,
        feedback,
        live,
        scope,
    } = args;
    let window = Window::new(window_bytes, growth);
    let mut receiving = std::pin::pin!(receive(&peer, &mut frames, &items, &meter));
    tokio::select! {
        failed = &mut receiving => failed,
        never = sample_queue(&items, &meter) => match never {},
        failed = acknowledge(&mut acks, &meter, window, feedback, live, scope) => match failed {
            Err(FlowError::StageEnded(closed)) => Err(closed.into()),
            // The source has ended and takes no more acknowledgements, but its error report may still arrive.
            _ => receiving.await,
        },
    }
}

async fn sample_queue(items: &ByteSender<Arrived>, meter: &SinkMeter) -> Infallible {
    loop {
        tokio::time::sleep(SAMPLE_QUEUE_EVERY).await;
        meter.queued(items.depth());
    }
}

async fn receive(
    peer: &NodeId,
    frames: &mut FrameReceiver,
    items: &ByteSender<Arrived>,
    meter: &SinkMeter,
) -> Result<Infallible, FlowError> {
    let mut pieces = Pieces::new(BATCH_BYTES_MAX);
    loop {
        let frame = timeout(SILENCE_MAX, frames.recv_frame())
            .await
            .map_err(|_| FlowError::Silent { limit: SILENCE_MAX })??;
        let frame = frame.ok_or(FlowError::Ended {
            while_: "the sink task was receiving",
        })?;
        if matches!(frame.kind, DATA | DATA_PIECE) {
            if let Some(body) = pieces.take(frame)? {
                hand_over(body, items, meter).await?;
            }
        } else {
            follow(peer, SourceToSink::from_frame(&frame)?, meter)?;
        }
    }
}

/// Hands the items of a batch to the applier, waiting for room.
async fn hand_over(body: Bytes, items: &ByteSender<Arrived>, meter: &SinkMeter) -> Result<(), FlowError> {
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
        items.send(Arrived { item, credit }, weight).await?;
    }
    Ok(())
}

fn follow(peer: &NodeId, message: SourceToSink, meter: &SinkMeter) -> Result<(), FlowError> {
    match message {
        SourceToSink::Accepted { .. } => Ok(()),
        SourceToSink::Heartbeat {
            executed,
            source_now_us,
            doubt,
        } => {
            let executed = GtidSet::parse(&executed).map_err(|error| WireError::Malformed {
                what: "a heartbeat",
                reason: error.to_string(),
            })?;
            meter.set_cause(StallSource::SourceAddress, doubt.map(Json::into_inner));
            meter.heartbeat(executed, source_now_us);
            Ok(())
        }
        SourceToSink::Prepared { waiting } => {
            meter.prepared(waiting.into_inner());
            Ok(())
        }
        SourceToSink::Failed { report, disposition } => {
            let mut report = report.into_inner();
            report.class = disposition;
            Err(FlowError::Reported {
                peer: peer.clone(),
                report: Box::new(report),
            })
        }
    }
}

/// What the source may have under way, and what it has taken of the budget.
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

    /// The credit for bytes that were applied: more of it when the link holds more than the window.
    fn give_back(&mut self, bytes: u64, round_trip: Duration) -> u64 {
        let lacks = self.grant.gave_back(bytes, round_trip + ACK_EVERY, self.began.elapsed());
        let more = self.growth.take(lacks);
        self.grant.grow(more);
        bytes + more
    }
}

async fn send_minimal(acks: &mut FrameSender, minimal: &mut watch::Receiver<Vec<SchemaId>>) -> Result<(), FlowError> {
    let tables = minimal.borrow_and_update().iter().map(|table| table.0).collect();
    Ok(acks.send(&SinkToSource::MinimalImages { tables }).await?)
}

/// A schema change can renumber tables, so the new list of those with minimal images must arrive first.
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
    Ok(acks.send(&SinkToSource::Resume { resumption }).await?)
}

/// Sends credit and durable positions at most each 50 ms, or after enough bytes.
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
    } = feedback;
    let at_once = ACK_BYTES.min(window.bytes / 4);
    let (mut granted, mut durable_seq) = (0, 0);
    let (mut sent_rate, mut is_copy_held) = (None, false);
    let mut polls = tokio::time::interval(COPY_POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sent_at = Instant::now();
    let is_applier_gone = |_| FlowError::StageEnded(crate::flow::byte_channel::ChannelClosed);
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
                    acks.send(&SinkToSource::Scope { scope: Json::new(scope) }).await?;
                }
                if sent_rate.replace(bytes_per_s) != Some(bytes_per_s) {
                    acks.send(&SinkToSource::Rate { bytes_per_s }).await?;
                }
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
        let due = sent_at + ACK_EVERY;
        while *consumed.borrow_and_update() - granted < at_once {
            tokio::select! {
                changed = consumed.changed() => changed.map_err(is_applier_gone)?,
                Ok(()) = resumption.changed() => send_resumption(acks, &mut minimal, &mut resumption).await?,
                () = tokio::time::sleep_until(due) => break,
            }
        }
        let total = *consumed.borrow_and_update();
        if total > granted {
            let bytes = window.give_back(total - granted, acks.round_trip());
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
