//! The ordered sequence of items that the source task sends (docs/algorithms/copy.md).
//!
//! Made by the reader and the merger, carried by `wire::batch`, grouped by `core::apply::group`. The sink applies items in this order and never
//! compares keys with cursors.

use std::sync::Arc;

use crate::core::row::change::{Change, Key, Row};
use crate::core::stream::catalog::Catalog;
use crate::core::stream::fingerprint::Fingerprint;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::log_details::LogDetails;
use crate::core::stream::origin::Origin;
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::stream::schema_change::Ddl;
use crate::core::stream::scope_change::ScopeChange;
use crate::core::table::schema::{SchemaId, TableSchema};

/// A transaction, or one part of a large one. Parts of one transaction follow each other with nothing between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnPart {
    pub gtid: Gtid,
    pub is_first: bool,
    /// This is its last part: it commits here.
    pub is_last: bool,
    /// The largest `sequence_number` it depends on, within its binlog file.
    pub last_committed: i64,
    /// Its own number within its binlog file.
    pub sequence_number: i64,
    /// Original commit time on the source, microseconds since the epoch.
    pub commit_us: u64,
    /// End of the transaction in the binlog.
    pub position: BinlogPosition,
    /// Changes in scope, in order; empty when the filter left none.
    pub changes: Vec<Change>,
    /// The XA PREPARE that this transaction commits or rolls back: applied with it, never without (docs/algorithms/xa.md).
    pub prepared: Option<Gtid>,
    /// Where it was before it came to the source, in the last part of the transaction.
    pub origin: Origin,
    /// The transactions of the target that the source had when it committed this one; `None` unless the job has a `reverse_job` that has begun.
    pub acknowledged: Option<Arc<GtidSet>>,
    /// Who wrote it, and where each change stands in the binlog; `None` unless the sink publishes that.
    pub details: Option<Box<LogDetails>>,
}

impl TxnPart {
    /// A local transaction in one part, without a time or a place in the binlog.
    pub(crate) fn whole(gtid: Gtid, changes: Vec<Change>) -> Self {
        Self {
            details: None,
            acknowledged: None,
            gtid,
            is_first: true,
            is_last: true,
            last_committed: 0,
            sequence_number: 0,
            commit_us: 0,
            position: BinlogPosition::default(),
            prepared: None,
            origin: Origin::default(),
            changes,
        }
    }
}

/// A key range of a table, read at one point of the sequence, with everything the stream changed in it folded in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    pub table: SchemaId,
    /// Rows have keys greater than this. `None` if the chunk begins with the first row.
    pub low: Option<Key>,
    /// Rows have keys up to this. `None` if the chunk ends with the last row.
    pub high: Option<Key>,
    /// The rows: those that were read in key order, then those the stream added meanwhile.
    pub rows: Vec<Row>,
    /// This is the last chunk of its table: the copy of the table is done with it.
    pub is_last: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyPlan {
    pub table: SchemaId,
    /// The source server's estimate of its rows, to show progress. `None` if it has none.
    pub rows_estimate: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// First of all when there is no progress yet: where the copy (or "now") begins, and what is to be copied.
    Start {
        /// `G0` of docs/algorithms/copy.md.
        executed: Position,
        fingerprint: Fingerprint,
        source_uuid: String,
        /// Tables that will be copied, in order; empty for `start = "now"`.
        copy: Vec<CopyPlan>,
        catalog: Catalog,
    },
    /// Names a table for the items that follow; sent before `Start` too.
    Table {
        /// Its number from now on.
        id: SchemaId,
        table: TableSchema,
    },
    Txn(TxnPart),
    Chunk(Chunk),
    /// The copy of this table starts anew: the sink empties it and its `copy` row (docs/algorithms/copy.md steps 11, 13).
    Reset {
        table: SchemaId,
    },
    /// A schema change. No item follows until the sink has committed it and sent a `Resumption`, or has subscribed again.
    Ddl(Box<Ddl>),
    /// The job replicates other tables from here on. It is the last item of a stream.
    Scope(Box<ScopeChange>),
}

impl Item {
    /// What it is, for errors.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Start { .. } => "a start",
            Self::Table { .. } => "a table",
            Self::Txn(_) => "a transaction",
            Self::Chunk(_) => "a chunk",
            Self::Reset { .. } => "a reset",
            Self::Ddl(_) => "a schema change",
            Self::Scope(_) => "a change of the job's tables",
        }
    }
}
