//! Where a job stands in its target: the row of `peer_meta.progress` and what travels with it.
//!
//! Read by the sink after it acquired the fence, carried to the source in `Subscribe`; written in the transaction of each group.

use serde::{Deserialize, Serialize};

use crate::core::ids::Seq;
use crate::core::row::change::Key;
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::catalog::Catalog;
use crate::core::stream::fingerprint::Fingerprint;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::position::{BinlogPosition, Position};
use crate::core::table::schema::{TableName, TableSchema};

/// Everything a source task needs to go on where the target is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Number of the last committed group; 0: nothing yet, the source decides where to start.
    pub seq: Seq,
    /// Transactions of the source that are in the target. Empty at seq 0.
    pub executed: Position,
    /// Proves which history `executed` belongs to.
    #[serde(default)]
    pub fingerprint: Fingerprint,
    /// The server at which the job began, whichever one it reads now; empty at seq 0.
    pub source_uuid: String,
    /// Where that was in the binlog; a hint.
    pub position: BinlogPosition,
    /// One entry per table that is to be copied; empty for a job without a copy.
    pub copy: Vec<CopyRow>,
    /// The tables as they are defined at this position; `SchemaId` n is element n.
    pub tables: Vec<TableSchema>,
    #[serde(default)]
    pub catalog: Catalog,
    /// What the tables and the copy were made with. `None` at seq 0, and in what a sink sends to its source, whose spec has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Box<JobScope>>,
    /// `TxnPart::acknowledged` of the last transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<GtidSet>,
    /// What the job asks for instead. Only in what a sink sends to its source; `None` if nothing changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_scope: Option<Box<JobScope>>,
    /// Transactions of which the target has a part. They must come again with the same changes, so the scope stays until they have.
    #[serde(default, skip_serializing_if = "GtidSet::is_empty")]
    pub unfinished: GtidSet,
    /// Transactions that an operator skipped: the source does not read their rows. Only in what a sink sends to its source.
    #[serde(default, skip_serializing_if = "GtidSet::is_empty")]
    pub skips: GtidSet,
    /// `server_uuid` of the target. Only in what a sink sends to its source.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target_uuid: String,
}

impl Progress {
    /// Nothing was committed for this job yet.
    pub fn is_fresh(&self) -> bool {
        self.seq == Seq(0)
    }

    /// A copy was begun, and all rows of its tables are on the target.
    pub fn has_all_rows(&self) -> bool {
        !self.is_fresh() && self.copy.iter().all(|row| row.is_done)
    }

    /// The same, and the tables have their indexes.
    pub fn is_copied(&self) -> bool {
        self.has_all_rows() && !self.copy.iter().any(|row| row.lacks_indexes)
    }

    /// A table has all its rows and may lack indexes.
    pub fn is_index_due(&self) -> bool {
        self.copy.iter().any(|row| row.is_done && row.lacks_indexes)
    }
}

/// How far the copy of one table is, as `peer_meta.copy` has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRow {
    pub table: TableName,
    /// Last key that was copied. `None` if nothing is copied yet.
    pub cursor: Option<Key>,
    pub rows: u64,
    /// The source's estimate of its rows when the copy began, to show progress. `None` if it is unknown.
    pub rows_estimate: Option<u64>,
    /// All rows of the table are on the target.
    pub is_done: bool,
    /// The target's table may lack plain indexes (`core::copy::late_index`), which it gets when all rows are there. Nothing to the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_indexes: bool,
    /// The definition is that of the source after these transactions, and the copy began after them: what they did to the table is
    /// ignored. Empty for a table that was there when the job began.
    #[serde(default, skip_serializing_if = "GtidSet::is_empty")]
    pub since: GtidSet,
    /// What becomes of rows that the target's table had before.
    #[serde(default, skip_serializing_if = "OldRows::is_none")]
    pub old_rows: OldRows,
}

impl CopyRow {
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

/// What becomes of the rows that the target's table had before its copy began. Of a copied table that is decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OldRows {
    #[default]
    None,
    /// The table is emptied before its first chunk, or its staging table is created in the form of the target's table.
    Emptied,
    /// The table or its staging table is created from the source's definition before its first chunk.
    Dropped,
    /// They stay, unless a chunk has a row with the same key.
    Merged,
    /// Consumers have them, and no chunk can take one back. So the source sends every change, also of rows that are not copied again yet.
    Published,
}

impl OldRows {
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// Chunks meet them.
    pub fn are_met(self) -> bool {
        self == Self::Merged
    }

    /// The table must be emptied or made anew before its first chunk.
    pub fn is_due(self) -> bool {
        matches!(self, Self::Emptied | Self::Dropped)
    }
}
