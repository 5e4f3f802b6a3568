//! The interface between the source task and each kind of source.

pub mod channels;
pub mod series;

use std::convert::Infallible;

use futures_util::future::BoxFuture;
use peer_replication::ids::JobId;
use peer_replication::job::spec::JobSpec;
use peer_replication::stream::progress::Progress;

use crate::byte_channel::ByteSender;
use crate::error::FlowError;
use crate::source::channels::{Outgoing, SourceWatches};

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
