//! The ordered sequence of items that the source task sends (docs/algorithms/copy.md).
//!
//! Produced by the reader and the interleaver, sent by `wire::batch`, and grouped by `apply::group`. The sink applies items in
//! this order and never compares keys with cursors. The wire format is derived from these types, in which fields and variants are
//! identified by their position (`wire::WIRE_VERSION`).

use std::sync::Arc;

use bincode::{BorrowDecode, Decode, Encode};
use bytes::Bytes;
use peer_schema::row::{Change, Key, Row};
use peer_schema::table::{SchemaId, SourceTable};

use crate::stream::binlog_position::BinlogPosition;
use crate::stream::catalog::Catalog;
use crate::stream::fingerprint::Fingerprint;
use crate::stream::log_details::LogDetails;
use crate::stream::origin::Origin;
use crate::stream::position::Position;
use crate::stream::resync_step::ResyncStep;
use crate::stream::schema_change::Ddl;
use crate::stream::scope_change::ScopeChange;
use crate::stream::transaction_set::{TransactionId, TransactionSet};

/// A transaction, or one part of a large transaction. The parts of a transaction are consecutive in the stream.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(decode_context = "Bytes")]
pub struct TxnPart {
    pub gtid: TransactionId,
    pub is_first: bool,
    /// Whether this is the last part, with which the transaction commits.
    pub is_last: bool,
    /// Original commit time on the source, microseconds since the epoch.
    pub commit_us: u64,
    /// End of the transaction in the binlog.
    pub position: BinlogPosition,
    /// The changes in scope, in order. Empty if the filter removed them all.
    pub changes: Vec<Change>,
    /// The XA PREPARE that this transaction commits or rolls back. The two are always applied together (docs/algorithms/xa.md).
    pub prepared: Option<TransactionId>,
    /// The servers that the transaction passed through before the source. Set in the last part.
    pub origin: Origin,
    /// The target's transactions that the source had already applied when this transaction was committed. `None` unless the
    /// job has a `reverse_job` that has started.
    pub acknowledged: Option<Arc<TransactionSet>>,
    /// Who wrote the transaction, and the binlog location of each change. `None` unless the sink publishes these details.
    pub details: Option<Box<LogDetails>>,
}

impl TxnPart {
    /// Returns a single-part transaction of local origin, with no commit time or binlog position.
    pub fn whole(gtid: TransactionId, changes: Vec<Change>) -> Self {
        Self {
            details: None,
            acknowledged: None,
            gtid,
            is_first: true,
            is_last: true,
            commit_us: 0,
            position: BinlogPosition::default(),
            prepared: None,
            origin: Origin::default(),
            changes,
        }
    }
}

/// The rows in one key range of a table, as of this point in the stream. They include all earlier changes to that range.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(decode_context = "Bytes")]
pub struct Chunk {
    pub table: SchemaId,
    /// The exclusive lower bound of the key range. `None` if the chunk begins with the first row.
    pub low: Option<Key>,
    /// The inclusive upper bound of the key range. `None` if the chunk ends with the last row.
    pub high: Option<Key>,
    /// The rows that were read, in key order, followed by the rows that the stream inserted in the meantime.
    pub rows: Vec<Row>,
    /// Whether this is the last chunk of its table, which completes the table's copy.
    pub is_last: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct CopyPlan {
    pub table: SchemaId,
    /// The source server's estimate of the table's row count, for progress display. `None` if there is no estimate.
    pub rows_estimate: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(decode_context = "Bytes")]
pub enum Item {
    /// The first item of a job that has no progress yet. It gives the stream's starting position and the tables to copy.
    Start {
        /// The position at which the stream starts, called `G0` in docs/algorithms/copy.md.
        executed: Position,
        fingerprint: Fingerprint,
        source_uuid: String,
        /// Tables that will be copied, in order; empty for `start = "now"`.
        copy: Vec<CopyPlan>,
        catalog: Catalog,
    },
    /// Declares a table for the items that follow. Also sent before `Start`.
    Table {
        /// The number by which later items refer to the table.
        id: SchemaId,
        table: SourceTable,
    },
    Txn(TxnPart),
    Chunk(Chunk),
    /// Takes the place of a chunk if the table is resynchronized.
    Resync(Box<ResyncStep>),
    /// The copy of this table restarts. The sink resets its `copy` row, and empties the table unless it is resynchronized.
    Reset {
        table: SchemaId,
    },
    /// A schema change. The stream then pauses until the sink either subscribes again, or commits the change and sends a
    /// `Resumption`.
    Ddl(Box<Ddl>),
    /// The job's scope changes at this point. This is the last item of a stream.
    Scope(Box<ScopeChange>),
    /// The transactions that the job's `reverse_job` had applied when the stream began, which may be after the stream's position.
    ReversePosition(TransactionSet),
}

impl Item {
    /// The kind of item, for error messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Start { .. } => "a start",
            Self::Table { .. } => "a table",
            Self::Txn(_) => "a transaction",
            Self::Chunk(_) => "a chunk",
            Self::Resync(_) => "a step of a resynchronization",
            Self::Reset { .. } => "a reset",
            Self::Ddl(_) => "a schema change",
            Self::Scope(_) => "a change of the job's tables",
            Self::ReversePosition(_) => "the position of the reverse job",
        }
    }
}
