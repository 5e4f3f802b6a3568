//! A job's progress on its target: the row in `peer_meta.progress` and the state that is sent with it.
//!
//! The sink reads the progress after acquiring the fence, sends it to the source in `Subscribe`, and writes it in the transaction
//! of each group.

use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use serde::{Deserialize, Serialize};

use crate::ids::Seq;
use crate::scope::job_scope::JobScope;
use crate::serialization::default_value::is_default;
use crate::stream::binlog_position::BinlogPosition;
use crate::stream::catalog::Catalog;
use crate::stream::fingerprint::Fingerprint;
use crate::stream::position::Position;
use crate::stream::resync_step::ResyncCounts;
use crate::stream::transaction_set::TransactionSet;

/// Everything that a source task needs to resume from the target's position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Number of the last committed group. 0 if nothing is committed yet, in which case the source decides where to start.
    pub seq: Seq,
    /// Transactions of the source that are in the target. Empty at seq 0.
    pub executed: Position,
    /// Identifies the server history that `executed` belongs to, so that a restored or reset source is detected.
    pub fingerprint: Fingerprint,
    /// The server on which the job started, even if it now reads from another server. Empty at seq 0.
    pub source_uuid: String,
    /// The corresponding binlog position; only a hint.
    pub position: BinlogPosition,
    /// One entry per table that is to be copied; empty for a job without a copy.
    pub copy: Vec<CopyRow>,
    /// The tables as they are defined at this position; `SchemaId` n is element n.
    pub tables: Vec<SourceTable>,
    pub catalog: Catalog,
    /// The scope with which the tables were created and copied. `None` before the first commit. Also `None` when a sink sends
    /// progress to its source, because the source already has the scope in its job spec.
    pub scope: Option<Box<JobScope>>,
    /// `TxnPart::acknowledged` of the last transaction.
    pub acknowledged: Option<TransactionSet>,
    /// The scope that the job now requests. Set only when a sink sends progress to its source; `None` if the scope is unchanged.
    pub next_scope: Option<Box<JobScope>>,
    /// Whether the job has failed in the backlog of a resynchronization, and needs a new position. Set only when a sink sends progress
    /// to its source.
    pub skips_backlog: bool,
    /// Transactions that the target has committed only in part. The source must send them again with the same changes, so the
    /// scope cannot change until they are complete.
    pub unfinished: TransactionSet,
    /// Transactions that an operator skipped; the source does not read their rows. Set only when a sink sends progress to its
    /// source.
    pub skips: TransactionSet,
    /// `server_uuid` of the target. Set only when a sink sends progress to its source.
    pub target_uuid: String,
}

impl Progress {
    /// Nothing was committed for this job yet.
    pub fn is_fresh(&self) -> bool {
        self.seq == Seq(0)
    }

    /// Whether a copy was started and all rows of its tables are on the target.
    pub fn has_all_rows(&self) -> bool {
        !self.is_fresh() && self.copy.iter().all(|row| row.is_done)
    }

    /// Whether all rows are copied and the tables also have their indexes.
    pub fn is_copied(&self) -> bool {
        self.has_all_rows() && !self.copy.iter().any(|row| row.lacks_indexes)
    }

    /// Whether any table has all its rows but may still lack indexes.
    pub fn is_index_due(&self) -> bool {
        self.copy.iter().any(|row| row.is_done && row.lacks_indexes)
    }
}

/// The copy progress of one table, as stored in `peer_meta.copy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRow {
    pub table: TableName,
    /// Last key that was copied. `None` if nothing is copied yet.
    pub cursor: Option<Key>,
    pub rows: u64,
    /// The source's estimate of the table's row count when the copy began, for progress display. `None` if unknown.
    pub rows_estimate: Option<u64>,
    /// All rows of the table are on the target.
    pub is_done: bool,
    /// The target table may lack plain indexes (`copy::deferred_index`), which are added once all rows are copied. The source
    /// ignores this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_indexes: bool,
    /// The transactions that the source had executed when this table's definition was read and its copy started. Their changes to
    /// the table are ignored, because the copy already includes them. Empty for a table that existed when the job started.
    #[serde(default, skip_serializing_if = "TransactionSet::is_empty")]
    pub since: TransactionSet,
    /// What happens to the rows that the target table already had.
    #[serde(default, skip_serializing_if = "ExistingRowsAction::is_none")]
    pub old_rows: ExistingRowsAction,
    #[serde(default, skip_serializing_if = "ResyncCounts::is_zero")]
    pub resync: ResyncCounts,
    #[serde(default, skip_serializing_if = "is_default")]
    pub reconciliation: TopicRepair,
}

/// How a table is reconciled with its topic (docs/algorithms/reconciliation.md). Only a Kafka sink sets these fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicRepair {
    /// The greatest effect among the events that have yet to be reconciled.
    pub effect: RowEffect,
    /// Whether it runs whatever the table's size, because an operator or the initial copy needs it.
    pub is_requested: bool,
    /// Whether the topic never got the table's earlier rows, so that missing rows stay unpublished.
    pub is_partial: bool,
    /// Whether the job has given it up, so that the topic may differ until `peer resync`.
    pub is_stale: bool,
    /// Whether the source must send no chunks for now.
    pub is_deferred: bool,
}

/// What an event may have done to a table without logging rows. Each variant includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowEffect {
    /// Rows have other values outside their keys.
    Values,
    /// Rows have come or gone.
    #[default]
    Rows,
    /// Every row has another record key or partition.
    Keys,
}

impl CopyRow {
    pub fn started(table: TableName, rows_estimate: Option<u64>) -> Self {
        Self {
            table,
            cursor: None,
            rows: 0,
            rows_estimate,
            is_done: false,
            lacks_indexes: false,
            since: TransactionSet::default(),
            old_rows: ExistingRowsAction::None,
            resync: ResyncCounts::default(),
            reconciliation: TopicRepair::default(),
        }
    }

    /// Whether the target table has all its rows and indexes.
    pub fn is_complete(&self) -> bool {
        self.is_done && !self.lacks_indexes
    }

    /// Whether the table's last or current copy is a resynchronization in place.
    pub fn is_compared(&self) -> bool {
        self.old_rows == ExistingRowsAction::Compared
    }

    /// Whether the table's topic may differ from it, because its reconciliation has not ended.
    pub fn is_reconciling(&self) -> bool {
        self.old_rows == ExistingRowsAction::Published && !self.is_done
    }

    /// Whether the table's reconciliation must still read its topic. Once its old keys are deleted, a table with a new key is
    /// simply copied.
    pub fn needs_fold(&self) -> bool {
        self.is_reconciling() && (self.reconciliation.effect != RowEffect::Keys || self.reconciliation.is_deferred)
    }

    /// Whether the target table may have stale rows, because its resynchronization has not ended.
    pub fn is_resyncing(&self) -> bool {
        self.is_compared() && !self.is_done
    }
}

/// What happens to the rows that the target table had before its copy started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExistingRowsAction {
    #[default]
    None,
    /// The table is emptied before its first chunk. If a staging table is used, it is created with the target table's
    /// definition.
    Emptied,
    /// The table or its staging table is created from the source's definition before its first chunk.
    Dropped,
    /// The old rows are compared with the source's, and only differences are written (docs/algorithms/resync.md).
    Compared,
    /// The old rows are in a topic. The source sends all rows, and the sink publishes those that differ
    /// (docs/algorithms/reconciliation.md).
    Published,
}

impl ExistingRowsAction {
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// Whether the source sends every change, including changes to rows that have not been copied yet.
    pub fn receives_all_changes(self) -> bool {
        matches!(self, Self::Compared | Self::Published)
    }

    /// Whether the table must be emptied or recreated before its first chunk.
    pub fn needs_clearing(self) -> bool {
        matches!(self, Self::Emptied | Self::Dropped)
    }
}
