//! The channels between a source and the sender of its task.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use peer_replication::diagnostic::Diagnostic;
use peer_replication::job::{DefinitionProgress, DurablePosition, ErrorReport, PreparedWait, SourcePhase};
use peer_replication::scope::JobScope;
use peer_replication::stream::{BinlogPosition, Item, Resumption, ResyncAnswer, TransactionSet};
use peer_replication::wire::item_bytes;
use peer_schema::table::SchemaId;
use tokio::sync::watch;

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
            Self::Failed(report) => 64 + report.text().reveal().len(),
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
    /// Tables for which the sink wants minimal images, for `peer_mysql::stages::image_minimizer`.
    pub minimal: watch::Sender<MinimalTables>,
    /// The job's new scope, if its tables differ from those of this stream.
    pub next_scope: watch::Sender<Option<Box<JobScope>>>,
    /// The sink's answer to the latest schema change.
    pub resumption: watch::Sender<Option<Resumption>>,
    /// The sink's answers to the steps of a resynchronization (`answer_queue`).
    pub answers: watch::Sender<Vec<ResyncAnswer>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceHeartbeat {
    pub executed: TransactionSet,
    /// The source server's clock, in microseconds since 1970.
    pub source_now_us: u64,
    /// Why the polled server might not be the job's current source, or might be behind its own primary.
    pub doubt: Option<Diagnostic>,
}

/// The stage's position, published at each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InterleaveView {
    pub phase: SourcePhase,
    /// The merged transactions, as a GTID set in canonical form.
    pub read: String,
    pub position: BinlogPosition,
    /// The stream ended with a schema change or a change of scope.
    pub is_over: bool,
}

/// Queue capacity, both for items waiting for the sender and for event batches waiting for the interleaver. The memory budget
/// separately limits their total size in bytes.
pub const QUEUE_ITEMS: usize = 4096;

/// The channels through which the stages share their status and the sink's requests.
#[derive(Debug, Default)]
pub struct SourceWatches {
    pub view: watch::Sender<InterleaveView>,
    pub requests: SinkRequests,
    pub heartbeats: watch::Sender<SourceHeartbeat>,
    pub prepared: watch::Sender<TransactionSet>,
    pub tables_read: watch::Sender<Option<DefinitionProgress>>,
    pub server: watch::Sender<Option<String>>,
    /// See `SourceStatus::statement_read_us`.
    pub statement_read_us: Arc<AtomicU64>,
    pub skipped_tables: watch::Sender<Vec<String>>,
    /// See `SourceStatus::warning`.
    pub warning: watch::Sender<Option<Diagnostic>>,
}
