//! The interface between the source task and each kind of source.

mod channels;
mod series;

pub use channels::{InterleaveView, MinimalTables, Outgoing, QUEUE_ITEMS, SinkRequests, SourceHeartbeat, SourceWatches};
pub use series::{CopySeries, ReaderSeries, SenderSeries, SenderWaitSeries};

use std::convert::Infallible;

use futures_util::future::BoxFuture;
use peer_replication::ids::JobId;
use peer_replication::job::JobSpec;
use peer_replication::stream::Progress;

use crate::byte_channel::ByteSender;
use crate::error::FlowError;

/// Produces the items of one subscription. It knows nothing about the link that carries them.
pub trait Source: Send {
    /// Sends the items that follow `job.progress` to `job.out`, in source order, until it fails or the future is dropped.
    fn run(self: Box<Self>, job: SourceJob<'_>) -> BoxFuture<'_, Result<Infallible, FlowError>>;
}

/// What a source needs to serve one subscription.
pub struct SourceJob<'a> {
    pub id: JobId,
    /// The label of the task's metrics.
    pub task: String,
    pub spec: JobSpec,
    /// What the target has committed. It comes from another peer, and must be validated.
    pub progress: Progress,
    /// Maximum bytes of rows that the source may buffer, in addition to those in `out`.
    pub budget_bytes: usize,
    pub out: ByteSender<Outgoing>,
    pub watches: &'a SourceWatches,
}
