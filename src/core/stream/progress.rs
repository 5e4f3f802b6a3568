//! Where a job stands in its target: the row of `peer_meta.progress` and what travels with it.
//!
//! Read by the sink after it acquired the fence, carried to the source in `Subscribe`; written in the transaction of each group.

use serde::{Deserialize, Serialize};

use crate::core::ids::Seq;
use crate::core::stream::change::{BinlogPosition, CopyRow};
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::position::Position;
use crate::core::table::job_scope::JobScope;
use crate::core::table::schema::TableSchema;

/// Everything a source task needs to go on where the target is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Number of the last committed group; 0: nothing yet, the source decides where to start.
    pub seq: Seq,
    /// Transactions of the source that are in the target. Empty at seq 0.
    pub executed: Position,
    /// Server the set came from; empty at seq 0.
    pub source_uuid: String,
    /// Where that was in the binlog; a hint.
    pub position: BinlogPosition,
    /// One entry per table that is to be copied; empty for a job without a copy.
    pub copy: Vec<CopyRow>,
    /// The tables as they are defined at this position; `SchemaId` n is element n.
    #[serde(rename = "shapes")]
    pub tables: Vec<TableSchema>,
    /// What the tables and the copy were made with. `None` if an earlier version made them, and to the
    /// source, whose spec has it.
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
    /// `server_uuid` of the target. Only in what a sink sends to its source; empty if the sink is of an older version.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target_uuid: String,
    /// The sink understands where a transaction was before. Only in what a sink sends to its source; false if the sink is of an older version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_origins: bool,
}

impl Progress {
    /// Nothing was committed for this job yet.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.seq == Seq(0)
    }

    /// A copy was begun, and all rows of its tables are on the target.
    #[must_use]
    pub fn has_all_rows(&self) -> bool {
        !self.is_fresh() && self.copy.iter().all(|row| row.is_done)
    }

    /// The same, and the tables have their indexes.
    #[must_use]
    pub fn is_copied(&self) -> bool {
        self.has_all_rows() && !self.copy.iter().any(|row| row.lacks_indexes)
    }

    /// A table has all its rows and may lack indexes.
    #[must_use]
    pub fn is_index_due(&self) -> bool {
        self.copy.iter().any(|row| row.is_done && row.lacks_indexes)
    }
}
