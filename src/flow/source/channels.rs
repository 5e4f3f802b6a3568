//! The channels between a source and the sender of its task.

use std::collections::HashSet;

use tokio::sync::watch;

use crate::core::job::status::{DurablePosition, ErrorReport, PreparedWait};
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::item::Item;
use crate::core::stream::progress_edit::Resumption;
use crate::core::stream::resync_step::ResyncAnswer;
use crate::core::table::schema::SchemaId;
use crate::wire::weight::item_bytes;

/// Tables for which the sink wants minimal row images.
pub type MinimalTables = HashSet<SchemaId>;

/// A message from the stages of the source task to the sender. Messages are delivered in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outgoing {
    Item(Item),
    /// The prepared XA transactions, sent when they change. `None` if none are left.
    Prepared(Option<PreparedWait>),
    /// The error that ends the subscription. The sender delivers all earlier items, and nothing follows it.
    Failed(ErrorReport),
}

impl Outgoing {
    /// Returns an upper bound on the message's uncompressed size on the link. The same size counts against the byte channel's
    /// limit.
    pub fn wire_bytes(&self) -> usize {
        match self {
            Self::Item(item) => item_bytes(item),
            Self::Prepared(_) => 512,
            Self::Failed(report) => 64 + report.text.reveal().len() + report.fix.reveal().len(),
        }
    }
}

/// Publishes the sink's latest requests to the stages of the source task.
#[derive(Clone, Debug, Default)]
pub struct SinkRequests {
    /// The position that the sink has reported as committed.
    pub durable: watch::Sender<DurablePosition>,
    /// Whether the sink has asked to pause the copy.
    pub copy_held: watch::Sender<bool>,
    /// Tables for which the sink wants minimal images, for `mysql::stages::image_minimizer`.
    pub minimal: watch::Sender<MinimalTables>,
    /// The job's new scope, if its tables differ from those of this stream.
    pub next_scope: watch::Sender<Option<Box<JobScope>>>,
    /// The sink's answer to the latest schema change.
    pub resumption: watch::Sender<Option<Resumption>>,
    /// The sink's answers to the steps of a resynchronization (`flow::answer_queue`).
    pub answers: watch::Sender<Vec<ResyncAnswer>>,
}
