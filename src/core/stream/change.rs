//! Changes of rows, and the ordered sequence of items that the source task sends (docs/algorithms/copy.md).
//!
//! Made by the reader and the merger, carried by `wire::batch`, grouped by `core::apply::group`. The sink applies items in this order and never
//! compares keys with cursors.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::core::copy::scope_change::ScopeChange;
use crate::core::ddl::schema_change::Ddl;
use crate::core::row::image::PartialRow;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::log_details::LogDetails;
use crate::core::stream::origin::Origin;
use crate::core::stream::position::Position;
use crate::core::table::schema::{SchemaId, TableName, TableSchema};

/// One row image: null bitmap of all columns, then the binlog encoding of each value that is not NULL, in ordinal order.
///
/// The same bytes a FULL image of a rows event holds (the columns-present bitmap left out): CHAR without trailing
/// spaces, BINARY without trailing zero bytes. `core::row::layout` reads it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Row(pub Bytes);

impl Row {
    /// Bytes the row occupies in memory, with its share of the collections around it.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.0.len() as u64 + 48
    }

    /// Copies the row into memory of its own: a row of the stream is a slice that keeps its whole event.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }
}

/// One row changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A row appeared.
    Insert {
        /// Its table.
        table: SchemaId,
        /// The new row.
        after: Row,
    },
    /// A row changed.
    Update {
        /// Its table.
        table: SchemaId,
        /// The row as it was.
        before: Row,
        /// The row as it is.
        after: Row,
    },
    /// A row went.
    Delete {
        /// Its table.
        table: SchemaId,
        /// The row as it was.
        before: Row,
    },
    /// A row changed or went, and its images lack columns. `before` has the key, or every column of a table without a key.
    Partial {
        /// Its table.
        table: SchemaId,
        /// What is known of the row as it was.
        before: PartialRow,
        /// What is known of the row as it is: other columns are unchanged. `None` if the row went.
        after: Option<PartialRow>,
    },
    /// An update or delete by which the engine of the source changed rows of other tables, for their foreign keys. The binlog does not have
    /// those changes: the engine of the target makes them again.
    Cascade(Box<Change>),
}

impl Change {
    /// Its table.
    #[must_use]
    pub fn table(&self) -> SchemaId {
        match self {
            Self::Insert { table, .. }
            | Self::Update { table, .. }
            | Self::Delete { table, .. }
            | Self::Partial { table, .. } => *table,
            Self::Cascade(change) => change.table(),
        }
    }

    /// Its rows, whole or not, the one before first.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        let (first, second) = self.first_and_second();
        std::iter::once(first).chain(second)
    }

    /// Returns the row before and after the change, whole or not.
    #[must_use]
    pub fn images(&self) -> (Option<&Row>, Option<&Row>) {
        match (self.plain(), self.first_and_second()) {
            (Self::Insert { .. }, (after, _)) => (None, Some(after)),
            (_, (before, after)) => (Some(before), after),
        }
    }

    fn first_and_second(&self) -> (&Row, Option<&Row>) {
        match self {
            Self::Insert { after: row, .. } | Self::Delete { before: row, .. } => (row, None),
            Self::Update { before, after, .. } => (before, Some(after)),
            Self::Partial { before, after, .. } => (&before.row, after.as_ref().map(|after| &after.row)),
            Self::Cascade(change) => change.first_and_second(),
        }
    }

    /// Bytes the change occupies in memory.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let (first, second) = self.first_and_second();
        first.memory_bytes() + second.map_or(0, Row::memory_bytes)
    }

    /// The change of the row alone.
    #[must_use]
    pub fn plain(&self) -> &Self {
        match self {
            Self::Cascade(change) => change.plain(),
            plain => plain,
        }
    }

    /// Copies the change into memory of its own.
    #[must_use]
    pub fn detached(self) -> Self {
        match self {
            Self::Insert { table, after } => Self::Insert {
                table,
                after: after.detached(),
            },
            Self::Update { table, before, after } => Self::Update {
                table,
                before: before.detached(),
                after: after.detached(),
            },
            Self::Delete { table, before } => Self::Delete {
                table,
                before: before.detached(),
            },
            Self::Partial { table, before, after } => Self::Partial {
                table,
                before: before.detached(),
                after: after.as_ref().map(PartialRow::detached),
            },
            Self::Cascade(change) => Self::Cascade(Box::new(change.detached())),
        }
    }
}

/// Bytes that changes occupy in memory: what they count in queues and where a large transaction is cut.
#[must_use]
pub fn memory_bytes(changes: &[Change]) -> u64 {
    changes.iter().map(Change::memory_bytes).sum()
}

/// An offset in the source's binlog. It is shown to operators, and tells when a chunk can close. A stream never begins from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogPosition {
    /// File name, `binlog.000003`.
    pub file: String,
    /// Byte offset in it.
    pub offset: u64,
}

/// A transaction, or one part of a large one. Parts of one transaction follow each other with nothing between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnPart {
    /// The transaction's GTID.
    pub gtid: Gtid,
    /// This is its first part.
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

/// The values of a row key, each the canonical column bytes; compared by `core::row::key`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(pub Vec<Vec<u8>>);

impl Key {
    /// Bytes the key occupies in memory, with its share of the collections around it.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.0.iter().map(|value| value.len() as u64 + 24).sum::<u64>() + 48
    }
}

/// A key range of a table, read at one point of the sequence, with everything the stream changed in it folded in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The table.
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

/// A table that will be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyPlan {
    /// The table.
    pub table: SchemaId,
    /// The source server's estimate of its rows, to show progress. `None` if it has none.
    pub rows_estimate: Option<u64>,
}

/// One element of the sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// First of all when there is no progress yet: where the copy (or "now") begins, and what is to be copied.
    Start {
        /// `G0` of docs/algorithms/copy.md.
        executed: Position,
        /// The source server.
        source_uuid: String,
        /// Tables that will be copied, in order; empty for `start = "now"`.
        copy: Vec<CopyPlan>,
    },
    /// Names a table for the items that follow; sent before `Start` too.
    Table {
        /// Its number from now on.
        id: SchemaId,
        /// The definition.
        table: TableSchema,
    },
    /// A transaction or a part of one.
    Txn(TxnPart),
    /// A piece of the copy.
    Chunk(Chunk),
    /// The copy of this table starts anew: the sink empties it and its `copy` row (docs/algorithms/copy.md steps 11, 13).
    Reset {
        /// The table.
        table: SchemaId,
    },
    /// A schema change. It is the last item of a stream: the next begins with the new schemas.
    Ddl(Box<Ddl>),
    /// The job replicates other tables from here on. It is the last item of a stream, too.
    Scope(Box<ScopeChange>),
}

impl Item {
    /// What it is, for errors.
    #[must_use]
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

/// How far the copy of one table is, as `peer_meta.copy` has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRow {
    /// The table.
    pub table: TableName,
    /// Last key that was copied. `None` if nothing is copied yet.
    pub cursor: Option<Key>,
    /// Rows copied so far.
    pub rows: u64,
    /// The source's estimate of its rows when the copy began, to show progress. `None` if it is unknown.
    pub rows_estimate: Option<u64>,
    /// All rows of the table are on the target.
    pub is_done: bool,
    /// The target's table may lack plain indexes (`core::copy::late_index`), which it gets when all rows are there. Nothing to the source.
    #[serde(default, rename = "is_bare", skip_serializing_if = "std::ops::Not::not")]
    pub lacks_indexes: bool,
    /// The definition is that of the source after these transactions, and the copy began after them: what they did to the table is
    /// ignored. Empty for a table that was there when the job began.
    #[serde(default, skip_serializing_if = "GtidSet::is_empty")]
    pub since: GtidSet,
    /// What becomes of rows that the target's table had before.
    #[serde(default, skip_serializing_if = "OldRows::is_none")]
    pub old_rows: OldRows,
}

/// What becomes of the rows that the target's table had before its copy began. Of a copied table that is decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OldRows {
    /// There are none.
    #[default]
    None,
    /// Each chunk takes the place of those in its range, in one transaction: the table is never empty.
    Replaced,
    /// The table is emptied before its first chunk.
    Emptied,
    /// The table is made anew before its first chunk.
    Dropped,
    /// They stay, unless a chunk has a row with the same key.
    Merged,
    /// Consumers have them, and no chunk can take one back. So the source sends every change, also of rows that are not copied again yet.
    Published,
}

impl OldRows {
    /// There are none.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// Chunks meet them.
    #[must_use]
    pub fn are_met(self) -> bool {
        matches!(self, Self::Replaced | Self::Merged)
    }

    /// The table must be emptied or made anew before its first chunk.
    #[must_use]
    pub fn is_due(self) -> bool {
        matches!(self, Self::Emptied | Self::Dropped)
    }
}

impl CopyRow {
    /// A table of which nothing is copied yet.
    #[must_use]
    pub fn begun(table: TableName, rows_estimate: Option<u64>) -> Self {
        Self {
            table,
            cursor: None,
            rows: 0,
            rows_estimate,
            is_done: false,
            lacks_indexes: false,
            since: GtidSet::default(),
            old_rows: OldRows::None,
        }
    }
}
