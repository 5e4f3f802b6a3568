//! Serves one subscription: runs a [`Source`] and the sender together, and publishes their status.
//!
//! Any failure of the source ends the subscription, and the sink subscribes again.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use peer_flow::byte_channel::{ByteSender, channel};
use peer_flow::error::FlowError;
use peer_flow::join::join_next;
use peer_flow::source::{Outgoing, QUEUE_ITEMS, SenderWaitSeries, Source, SourceJob, SourceWatches};
use peer_flow::timer::aligned_ticker;
use peer_replication::ids::JobId;
use peer_replication::job::{DurablePosition, JobSpec, SentTotals, SourceStatus};
use peer_replication::stream::Progress;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::actors::source::heartbeat::LatestHeartbeat;
use crate::actors::source::sender::{self, SenderArgs};
use crate::actors::source::sender_meter::SenderMeter;
use crate::transport::message::SourceToSink;
use crate::transport::rate_limit::RateLimit;
use crate::transport::stream::Stream;

/// Time allowed for the sender to report to the sink why the flow ended.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The wall clock as RFC 3339 text, for error reports only.
pub type TimestampFn = Arc<dyn Fn() -> String + Send + Sync>;

pub struct SourceArgs {
    pub source: Box<dyn Source>,
    pub job: JobId,
    pub spec: JobSpec,
    /// The target's progress, from `Subscribe`.
    pub progress: Progress,
    /// Bytes of batches that may be in flight, from `Subscribe`.
    pub window_bytes: u64,
    /// The stream to the sink. Its `Subscribe` message has already been read.
    pub stream: Stream,
    /// The job's own rate limit, followed by the limits shared with other jobs.
    pub rates: Vec<RateLimit>,
    /// Maximum bytes of rows buffered between the reader and the link.
    pub budget_bytes: usize,
    pub wall: TimestampFn,
    pub status: watch::Sender<SourceStatus>,
}

/// Serves one subscription until it fails or `stop` is cancelled. A failure on this side is reported to the sink before the
/// stream ends.
///
/// # Errors
/// The failure that ended the subscription.
pub async fn run(args: SourceArgs, stop: CancellationToken) -> Result<(), FlowError> {
    let (mut frames, acks) = args.stream.split();
    frames.send(&SourceToSink::Accepted { source_uuid: None }).await?;
    let (out, items) = channel(args.budget_bytes / 2, QUEUE_ITEMS);
    let watches = SourceWatches::default();
    watches.requests.durable.send_replace(DurablePosition {
        executed: args.progress.executed.to_string(),
        seq: args.progress.seq.0,
    });
    watches.requests.next_scope.send_replace(args.progress.next_scope.clone());
    let task = format!("{}/source", args.job.name);
    let sent = watch::Sender::default();
    let meter = Arc::default();
    let sending = SenderArgs {
        task: task.clone(),
        items,
        heartbeat: LatestHeartbeat::new(watches.heartbeats.subscribe(), watches.prepared.subscribe()),
        frames,
        acks,
        link: args.spec.link.clone(),
        window_bytes: args.window_bytes,
        rates: args.rates,
        totals: sent.clone(),
        meter: Arc::clone(&meter),
        requests: watches.requests.clone(),
    };
    let mut sender = JoinSet::new();
    sender.spawn(sender::run(sending, stop.clone()));
    let publishing = publish(
        &watches,
        &sent,
        &meter,
        out.clone(),
        SenderWaitSeries::new(&task),
        &args.status,
    );
    let running = args.source.run(SourceJob {
        id: args.job,
        task,
        spec: args.spec,
        progress: args.progress,
        budget_bytes: args.budget_bytes / 2,
        out: out.clone(),
        watches: &watches,
    });
    tokio::select! {
        // Poll the stop signal first. Otherwise a sender that exited because of the same stop would be reported as having ended
        // early.
        biased;
        () = stop.cancelled() => Ok(()),
        // After a schema or scope change has halted the stream, the sink may close it and subscribe again. That is not an
        // error.
        sent = join_next(&mut sender) => match sent {
            _ if watches.view.borrow().is_over || stop.is_cancelled() => Ok(()),
            sent => sent.and(Err(FlowError::Ended("the source was read"))),
        },
        failed = running => {
            let Err(error) = failed;
            // Check again, because a stop may have arrived after its `select!` branch was polled and may be the reason why the
            // stage ended.
            if stop.is_cancelled() {
                return Ok(());
            }
            report_failure(&error, &args.wall, out, &mut sender).await;
            Err(error)
        }
        never = publishing => match never {},
    }
}

/// Sends the error to the sink after the items that are already queued, and waits for the sender to finish.
async fn report_failure(
    error: &FlowError,
    wall: &TimestampFn,
    out: ByteSender<Outgoing>,
    sender: &mut JoinSet<Result<(), FlowError>>,
) {
    let last = Outgoing::Failed(error.report(wall()));
    let bytes = last.wire_bytes();
    let delivering = async {
        // If the sender is gone, the sink sees the stream end without a reason.
        let _gone = out.send(last, bytes).await;
        drop(join_next(sender).await);
    };
    drop(timeout(REPORT_TIMEOUT, delivering).await);
}

async fn publish(
    watches: &SourceWatches,
    sent: &watch::Sender<SentTotals>,
    meter: &SenderMeter,
    queue: ByteSender<Outgoing>,
    mut series: SenderWaitSeries,
    status: &watch::Sender<SourceStatus>,
) -> Infallible {
    let mut ticks = aligned_ticker(STATUS_INTERVAL);
    loop {
        ticks.tick().await;
        let view = watches.view.borrow().clone();
        let waits = meter.read(queue.depth().bytes as u64);
        series.update(waits);
        status.send_replace(SourceStatus {
            phase: view.phase,
            read: view.read,
            position: view.position,
            durable: watches.requests.durable.borrow().clone(),
            sent: *sent.borrow(),
            waits,
            tables_read: *watches.tables_read.borrow(),
            server: watches.server.borrow().clone(),
            statement_read_us: watches.statement_read_us.load(Ordering::Relaxed),
            skipped_tables: watches.skipped_tables.borrow().clone(),
            warning: watches.warning.borrow().clone(),
        });
    }
}
