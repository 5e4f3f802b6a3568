//! Runs one stream from one source: opens it, sends the position, then receives and applies items until it ends.
//!
//! `actors::sink::task` calls this for each source in turn. A channel bounded in bytes connects `actors::sink::receiver` to the sink.
//! If the stream fails, the complete transactions already received are applied before this returns.

use std::sync::Arc;

use peer_flow::byte_channel::channel;
use peer_flow::error::FlowError;
use peer_flow::patterns::compile_patterns;
use peer_flow::sink::{ApplyJob, LiveLimits, Sink, SinkMeter, SinkReporter, StreamEnd};
use peer_replication::ids::SourceEpoch;
use peer_replication::job::{JobSpec, skip};
use peer_replication::stream::Progress;
use peer_replication::wire::Json;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::actors::sink::args::{SinkArgs, SourcePeer};
use crate::actors::sink::receiver::{self, ReceiverArgs};
use crate::transport::message::{StreamKind, Subscribe};
use crate::transport::stream::Stream;

/// Maximum number of items in the channel. The byte limit is normally reached first, unless the transactions are empty.
const ITEMS_MAX: usize = 16 * 1024;

/// How a subscription ended, other than with an error on the target.
#[derive(Debug)]
pub(crate) enum SubscriptionEnd {
    Stopped,
    /// A schema change or a change to the job's table selection was committed, so the sink must subscribe again.
    SchemaChanged,
    /// Rows with minimal images caused a conflict or must be compared: subscribe again to get full images.
    FullImagesNeeded(FlowError),
    /// The source failed, or the link to it failed.
    SourceFailed(FlowError),
}

/// Subscribes to `peer`, starting at the sink's position. Only errors of the target are returned as `Err`.
/// `skipping_request` is the version of the last `peer resync JOB` whose backlog could not be applied.
pub(crate) async fn run<S: Sink>(
    args: &SinkArgs,
    sink: &mut S,
    meter: &Arc<SinkMeter>,
    peer: &SourcePeer,
    src_epoch: SourceEpoch,
    skipping_request: Option<u64>,
    stop: &CancellationToken,
) -> Result<SubscriptionEnd, FlowError> {
    let window_bytes = args.window_bytes.min(args.memory_bytes / 4).max(1);
    // Changes to the spec after this point are forwarded over the stream.
    let mut live = args.live.clone();
    let asked = live.borrow_and_update().clone();
    compile_patterns(&asked.selection).await?;
    let scope = asked.scope();
    // If the target has no progress yet, use the scope from the job's spec.
    let recorded = sink.progress().scope.as_deref().filter(|_| !sink.progress().is_fresh());
    let present = recorded.unwrap_or(&scope).clone();
    let next_scope = Some(scope.clone()).filter(|next| *next != present);
    meter.set_resync_pending(scope.resyncs() != present.resyncs());
    let spec = match &next_scope {
        Some(_) => Arc::new(asked.with_scope(&present)),
        None if sink.progress().is_fresh() && args.may_recover() => Arc::new(asked.for_recovery()),
        None => asked,
    };
    let progress = Progress {
        skips: skip::set_of(&args.skips).subtract(sink.progress().executed.gtids()),
        target_uuid: sink.server_id().to_owned(),
        // The scope is omitted here because it is sent as part of the spec.
        scope: None,
        next_scope: next_scope.map(Box::new),
        skips_backlog: skipping_request.is_some() && skipping_request == present.open_request(&scope),
        ..sink.progress().clone()
    };
    let opening = open(args, &spec, progress, sink, peer, src_epoch, window_bytes);
    let stream = tokio::select! {
        () = stop.cancelled() => return Ok(SubscriptionEnd::Stopped),
        opened = opening => match opened {
            Ok(stream) => stream,
            Err(error) => return Ok(SubscriptionEnd::SourceFailed(error)),
        },
    };
    let (acks, frames) = stream.split();
    let (items, arrived) = channel(usize::try_from(args.memory_bytes / 2).unwrap_or(usize::MAX), ITEMS_MAX);
    let (report, feedback) = SinkReporter::new(Arc::clone(meter));
    let receive = ReceiverArgs {
        peer: peer.name.clone(),
        frames,
        acks,
        items,
        meter: Arc::clone(meter),
        window_bytes,
        growth: args.windows.share(),
        feedback,
        live,
        scope,
    };
    // The receiver runs in a separate task, so that decoding continues while the target is busy. Dropping the `JoinSet` aborts
    // that task.
    let mut receiving = JoinSet::new();
    receiving.spawn(receiver::run(receive));
    let job = ApplyJob {
        spec,
        limits: LiveLimits::new(args.live.clone(), args.memory_bytes / 4),
        restarts: args.restarts,
        event_count: args.event_count,
        skips: args.skips.clone(),
        resolve_request: args.resolve_request.clone(),
        cluster_id: args.request.cluster_id.clone(),
        spill: args.spill.clone(),
        other_writers: args.other_writers.clone(),
    };
    match sink.apply(&job, arrived, &report, stop).await? {
        StreamEnd::Stopped => Ok(SubscriptionEnd::Stopped),
        StreamEnd::SchemaChanged => Ok(SubscriptionEnd::SchemaChanged),
        StreamEnd::FullImagesNeeded(error) => Ok(SubscriptionEnd::FullImagesNeeded(error)),
        StreamEnd::Drained => Ok(SubscriptionEnd::SourceFailed(match receiving.join_next().await {
            Some(Ok(Err(error))) => error,
            Some(Err(panicked)) if panicked.is_panic() => std::panic::resume_unwind(panicked.into_panic()),
            _ => FlowError::Ended("the sink task was receiving"),
        })),
    }
}

async fn open<S: Sink>(
    args: &SinkArgs,
    spec: &JobSpec,
    progress: Progress,
    sink: &S,
    peer: &SourcePeer,
    src_epoch: SourceEpoch,
    window_bytes: u64,
) -> Result<Stream, FlowError> {
    let subscribe = Subscribe {
        job: args.request.job.name.clone(),
        incarnation: args.request.job.incarnation,
        epoch: sink.epoch(),
        src_epoch,
        sink: args.request.owner.clone(),
        spec: Json::new(spec.clone()),
        progress: Json::new(progress),
        window_bytes,
    };
    let mut stream = args.endpoint.open(peer.destination(), StreamKind::Subscribe).await?;
    stream.send(&subscribe).await?;
    Ok(stream)
}
