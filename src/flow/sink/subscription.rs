//! One stream from one source: opens it, sends the position, receives and applies until it ends.
//!
//! Called by `flow::sink::task` for each source in turn. Joins `flow::sink::receiver` and the sink by a channel bounded in bytes. When the stream dies,
//! what came as whole transactions is still applied before this returns.

use std::sync::Arc;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::core::ids::SourceEpoch;
use crate::core::job::skip;
use crate::core::job::spec::JobSpec;
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::progress::Progress;
use crate::flow::byte_channel::channel;
use crate::flow::error::FlowError;
use crate::flow::patterns::compile_patterns;
use crate::flow::sink::live_limits::LiveLimits;
use crate::flow::sink::meter::SinkMeter;
use crate::flow::sink::receiver::{self, ReceiverArgs};
use crate::flow::sink::task::{SinkArgs, SourcePeer};
use crate::flow::sink::{ApplyJob, Sink, SinkReporter, StreamEnd};
use crate::transport::stream::Stream;
use crate::wire::json::Json;
use crate::wire::message::{StreamKind, Subscribe};

/// Maximum number of items in the channel. The limit on bytes is reached long before, except with empty transactions.
const ITEMS_MAX: usize = 16 * 1024;

/// How a subscription ended without a fault of the target.
#[derive(Debug)]
pub(crate) enum SubscriptionEnd {
    Stopped,
    /// A schema change, or a change of the job's tables, is committed: subscribe again.
    SchemaChanged,
    /// Rows that came with minimal images do not fit, or are to be compared: subscribe again, they come whole.
    WholeImagesNeeded(FlowError),
    /// The source or the way to it failed.
    SourceFailed(FlowError),
}

/// Subscribes at `peer` from the sink's progress. An error is one of the target.
pub(crate) async fn run<S: Sink>(
    args: &SinkArgs,
    sink: &mut S,
    meter: &Arc<SinkMeter>,
    peer: &SourcePeer,
    src_epoch: SourceEpoch,
    stop: &CancellationToken,
) -> Result<SubscriptionEnd, FlowError> {
    let window_bytes = args.window_bytes.min(args.memory_bytes / 4).max(1);
    // What changes after this look is passed on over the stream.
    let mut live = args.live.clone();
    let asked = live.borrow_and_update().clone();
    compile_patterns(&asked.selection).await?;
    let scope = asked.scope();
    // A target without progress takes the requested scope.
    let recorded = sink.progress().scope.as_deref().filter(|_| !sink.progress().is_fresh());
    let present = recorded.unwrap_or(&scope).clone();
    let next_scope = Some(scope.clone()).filter(|next| *next != present);
    let spec = match &next_scope {
        Some(_) => Arc::new(asked.with_scope(&present)),
        None => asked,
    };
    let opening = open(args, &spec, next_scope, sink, peer, src_epoch, window_bytes);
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
        peer: peer.id.clone(),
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
    // A task of its own: decoding goes on while the target works. Dropping the set ends it.
    let mut receiving = JoinSet::new();
    receiving.spawn(receiver::run(receive));
    let job = ApplyJob {
        spec,
        limits: LiveLimits::new(args.live.clone(), args.memory_bytes / 4),
        restarts: args.restarts,
        skips: args.skips.clone(),
        conflict_order: args.conflict_order.clone(),
        cluster_id: args.cluster_id.clone(),
        spill: args.spill.clone(),
    };
    match sink.apply(&job, arrived, &report, stop).await? {
        StreamEnd::Stopped => Ok(SubscriptionEnd::Stopped),
        StreamEnd::SchemaChanged => Ok(SubscriptionEnd::SchemaChanged),
        StreamEnd::WholeImagesNeeded(error) => Ok(SubscriptionEnd::WholeImagesNeeded(error)),
        StreamEnd::Drained => Ok(SubscriptionEnd::SourceFailed(match receiving.join_next().await {
            Some(Ok(Err(error))) => error,
            Some(Err(panicked)) if panicked.is_panic() => std::panic::resume_unwind(panicked.into_panic()),
            _ => FlowError::Ended {
                while_: "the sink task was receiving",
            },
        })),
    }
}

async fn open<S: Sink>(
    args: &SinkArgs,
    spec: &JobSpec,
    next_scope: Option<JobScope>,
    sink: &S,
    peer: &SourcePeer,
    src_epoch: SourceEpoch,
    window_bytes: u64,
) -> Result<Stream, FlowError> {
    let progress = Progress {
        skips: skip::set_of(&args.skips).subtract(sink.progress().executed.gtids()),
        target_uuid: sink.server_id().to_owned(),
        // It stands in the spec.
        scope: None,
        next_scope: next_scope.map(Box::new),
        ..sink.progress().clone()
    };
    let subscribe = Subscribe {
        job: args.job.name.clone(),
        incarnation: args.job.incarnation,
        epoch: sink.epoch(),
        src_epoch,
        sink: args.owner.clone(),
        spec: Json::new(spec.clone()),
        progress: Json::new(progress),
        window_bytes,
    };
    let mut stream = args.endpoint.open(peer.addr, StreamKind::Subscribe).await?;
    stream.send(&subscribe).await?;
    Ok(stream)
}
