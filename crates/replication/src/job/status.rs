//! What a running job reports about itself: the typed body of `peer status`.
//!
//! Produced by the flows and forwarded by the task actors. Times are either durations or microseconds by the source's clock. This
//! module contains no decision logic.

use itertools::Itertools;
use peer_schema::table::{SourceTable, TableKind};
use serde::{Deserialize, Serialize};

use crate::apply::commit_sizes::RecentCommits;
use crate::apply::row_by_row::RowByRow;
use crate::apply::writer_limit::WriterLimit;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::redactable::Redactable;
use crate::ids::{Epoch, NodeId, Seq};
use crate::link::wait_clock::WaitTime;
use crate::scope::job_scope::JobScope;
use crate::stream::binlog_position::BinlogPosition;
use crate::stream::resync_step::ResyncCounts;
use crate::verify::continuous::ContinuousReport;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SinkPhase {
    /// The sink is acquiring the fence, or choosing and connecting to the source.
    #[default]
    Starting,
    Copying,
    /// The copy is complete, and changes are being applied.
    Streaming,
}

/// How far the copy of a table has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum TableCopyState {
    Waiting,
    Copying,
    Resyncing,
    /// All rows are copied, and indexes are being built.
    Indexing,
    Done,
}

impl TableCopyState {
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub fn has_all_rows(self) -> bool {
        match self {
            Self::Waiting | Self::Copying | Self::Resyncing => false,
            Self::Indexing | Self::Done => true,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableProgress {
    pub schema: String,
    pub table: String,
    pub state: TableCopyState,
    /// Rows copied or compared.
    pub rows: u64,
    /// The source's estimate of rows; `None` if it is not known.
    pub rows_estimate: Option<u64>,
    /// What the last resynchronization has found; `None` if the table was copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resync: Option<ResyncCounts>,
}

impl TableProgress {
    /// Returns the estimated row count, corrected by the number of rows copied so far.
    pub fn expected_rows(&self) -> Option<u64> {
        let has_all_rows = self.state.has_all_rows();
        self.rows_estimate
            .map(|estimate| if has_all_rows { self.rows } else { estimate.max(self.rows) })
    }
}

/// Counters since the sink task started on this peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTotals {
    /// Source transactions applied.
    pub transactions: u64,
    /// Rows written, including copied rows.
    pub rows: u64,
    pub bytes_raw: u64,
    pub bytes_wire: u64,
    /// Transactions committed on the target.
    pub groups: u64,
    /// Number of conflicting rows. Unlike the other counters, it covers the job's whole life. A conflict that pauses the job is
    /// counted once.
    pub conflicts: u64,
}

/// XA transactions that are prepared on the source but not yet committed or rolled back. Their rows have not been applied, so the
/// source must retain its binlog from the oldest of them onwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedWait {
    pub transactions: u64,
    /// XID of the oldest transaction, in the syntax of `XA COMMIT`.
    pub xid: String,
    pub gtid: String,
    /// When the oldest transaction was prepared, by the source's clock.
    pub prepared_us: u64,
}

/// The sink flow's status, published on a watch channel at least once per second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SinkStatus {
    pub phase: SinkPhase,
    /// Why the sink is blocked; `None` if it is not. The reason is either the source task's last error, or that no peer is
    /// eligible to run the source task.
    pub reason: Option<Diagnostic>,
    /// Why the target may differ from the source until an operator acts, although changes still arrive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<Diagnostic>,
    /// What an operator must know about the job's servers, most urgent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Diagnostic>,
    /// `host:port` of the server that the sink has chosen from `hosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// The sink's epoch; 0 until it has acquired the fence.
    pub epoch: Epoch,
    pub source: Option<NodeId>,
    /// All GTIDs received, canonical text.
    pub received: String,
    /// All GTIDs committed on the target, canonical text.
    pub applied: String,
    /// The number of the last commit on the target.
    pub seq: Seq,
    /// Source's executed set at the last heartbeat, without transactions that are only prepared.
    pub read: String,
    /// Binlog file of the last applied transaction.
    pub binlog_file: String,
    pub binlog_pos: u64,
    /// Replication lag, as defined in docs/algorithms/lag.md; `None` before the first heartbeat.
    pub lag_ms: Option<u64>,
    /// Whether the target has caught up with the source, as defined in docs/reference/status.md.
    pub caught_up: bool,
    /// Whether the sink is stalled. This is true if `reason` is set, and also if a lagging job has made no progress for several
    /// seconds.
    pub is_stalled: bool,
    /// `Progress::source_uuid`.
    pub source_uuid: String,
    /// Rows per second over the last seconds.
    pub rows_per_s: f64,
    /// Rows copied per second over the last few seconds; `None` if no copy is running, or it has only just started.
    pub copy_rows_per_s: Option<f64>,
    /// Copy progress of each table; empty if the job has no copy.
    pub tables: Vec<TableProgress>,
    pub totals: TaskTotals,
    /// Bytes that were received and that the sink still holds, after decompression.
    pub queue_bytes: u64,
    /// Time that changes spent waiting for the target.
    pub target_wait: WaitTime,
    /// Why the copy is waiting; `None` if it is not waiting or no copy is running.
    pub copy_held: Option<CopySuspension>,
    /// `JobScope::digest` of the scope that was used to create and copy the target's tables; empty if unknown.
    pub scope: String,
    /// Whether rows were committed since the task's last start or failure. If so, the task's errors count as resolved, even if
    /// the job still lags.
    pub has_recovered: bool,
    pub work: SinkWork,
    pub details: SinkDetails,
}

impl SinkStatus {
    /// Whether the target has all tables of `scope`, and all resynchronizations that it requests have ended.
    pub fn has_copied(&self, scope: &JobScope) -> bool {
        self.scope == scope.digest() && self.phase == SinkPhase::Streaming
    }
}

/// The measurements that `peer status` shows as the sink reports them. A field that is added here appears at the top level of its
/// JSON, which viewers may read, so text that may contain values from rows must be `Redactable`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SinkDetails {
    /// The source's XA transactions that are prepared but not yet committed or rolled back; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prepared: Option<PreparedStatus>,
    /// The large transaction being applied, which is invisible on the target until it commits; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction: Option<LargeTransaction>,
    /// Number and size of the target transactions in the last minute, excluding the copy; absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commits: Option<RecentCommits>,
    /// The limit on parallel connections after the target refused one; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writer_limit: Option<WriterLimit>,
    /// Whether the target must read the rows that it is changing from disk; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_disk: bool,
    /// Tables whose changes were applied row by row since the sink task started, most rows first; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub row_by_row: Vec<RowByRow>,
    /// The job's tables, grouped by the kind of their contracts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub table_kinds: Vec<KindGroup>,
    /// The first topics that may lack deletes, because an operator has accepted that or the job has skipped a statement; absent if
    /// there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_deletes: Vec<String>,
    /// The first dropped or renamed tables whose keys are being deleted from their topics; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_tables: Vec<String>,
    /// The result of the continuous comparison; absent if the job has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification: Option<ContinuousReport>,
}

/// What the target is busy with. Its fields appear under `sink` in the JSON of `peer status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkWork {
    /// The long-running operation that the target is executing; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now: Option<Activity>,
    /// The lock that the sink is waiting for, and its holder; absent if no lock wait is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<LockWait>,
}

/// A long-running operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The statement, or a short description of the operation.
    pub what: Redactable,
    /// Whether `what` names a statement, such as `ALTER TABLE shop.orders`, rather than an activity, such as `writing rows`.
    pub is_statement: bool,
    pub for_ms: u64,
}

impl Activity {
    pub fn new(what: Redactable, is_statement: bool) -> Self {
        Self {
            what,
            is_statement,
            for_ms: 0,
        }
    }
}

/// A lock that another session holds and that a session of the job is waiting for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockWait {
    /// The session that holds the lock; `None` if the job's account lacks the privileges to see that session. In that case it may
    /// be uncertain whether there is a lock at all.
    pub holder: Option<LockHolder>,
    /// SQL to run on the target that ends the wait, or helps to identify the lock's holder.
    pub fix: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    /// The session's connection id on the server.
    pub session: u64,
    /// `user@host`.
    pub account: String,
    /// The session's state, such as `idle in a transaction` or `running SELECT`.
    pub state: String,
    /// How long the session has been in that state.
    pub for_ms: u64,
    /// False if the server does not track locks. The session is then a guess: the oldest transaction that could hold the lock.
    pub is_certain: bool,
}

/// The copy is suspended until the lag of the change stream decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySuspension {
    /// The current lag.
    pub lag_ms: u64,
    /// The maximum lag at which the copy continues.
    pub lag_max_ms: u64,
}

/// A transaction that is too large for one group and is being applied in parts. None of it is visible until it commits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeTransaction {
    pub gtid: String,
    /// Rows applied so far. The total is unknown until the transaction ends.
    pub rows: u64,
    pub bytes: u64,
}

/// A `PreparedWait` with the age of its oldest transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedStatus {
    pub transactions: u64,
    /// XID of the oldest transaction, in the syntax of `XA COMMIT`.
    pub xid: String,
    /// GTID of the oldest transaction. The source must retain its binlog from there onwards.
    pub gtid: String,
    pub age_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourcePhase {
    /// The task is connecting, reading table definitions, or starting the binlog dump.
    #[default]
    Starting,
    /// The task is reading chunks concurrently with the stream.
    Copying,
    /// The task is reading only the stream.
    Streaming,
}

/// The source flow's status for one subscription, published on a watch channel at least once per second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceStatus {
    pub phase: SourcePhase,
    /// All GTIDs read from the binlog, canonical text.
    pub read: String,
    pub position: BinlogPosition,
    /// The position that the sink has reported as committed on the target.
    pub durable: DurablePosition,
    pub sent: SentTotals,
    pub waits: SenderWaitTimes,
    /// Progress in reading the table definitions; `None` unless the source task is currently reading them.
    pub tables_read: Option<DefinitionProgress>,
    /// `host:port` of the source server; `None` until the task has chosen one.
    pub server: Option<String>,
    /// When the task began to read the binary log, or last read a statement that may have changed views, stored programs or accounts.
    /// In microseconds since 1970.
    #[serde(default)]
    pub statement_read_us: u64,
    /// The first tables that a pattern of the job matches, but that are skipped because they are named like working tables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_tables: Vec<String>,
    /// What an operator should know about the source server. An urgent warning is in `SinkStatus::warnings` instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<Diagnostic>,
}

/// The source task's progress in reading table definitions, which must finish before the first row is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionProgress {
    pub read: u64,
    /// Total number of tables.
    pub tables: u64,
}

impl SourceStatus {
    /// Describes the source task's current activity, for display.
    pub fn text(&self) -> String {
        match (self.phase, self.tables_read) {
            (_, Some(DefinitionProgress { read, tables })) => format!("{read} of {tables} tables read"),
            (SourcePhase::Starting, None) => "inspecting the source".to_owned(),
            (SourcePhase::Copying, None) => "reading rows and the binary log".to_owned(),
            (SourcePhase::Streaming, None) => "reading the binary log".to_owned(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentTotals {
    pub batches: u64,
    pub items: u64,
    pub bytes_raw: u64,
    /// Bytes of frames on the link.
    pub bytes_wire: u64,
    /// Frame bytes that were sent and for which the sink has not yet returned credit.
    pub bytes_in_flight: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderWaitTimes {
    /// Bytes that are ready to be sent, before compression.
    pub queue_bytes: u64,
    /// Time spent waiting for flow control credit from the sink.
    pub credit: WaitTime,
    /// Time spent waiting for a rate limit.
    pub rate: WaitTime,
    /// Time spent waiting for the connection to accept more data.
    pub link: WaitTime,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurablePosition {
    /// Executed GTIDs, canonical text.
    pub executed: String,
    /// Number of the last committed group.
    pub seq: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindGroup {
    pub kind: TableKind,
    pub count: usize,
    /// The first hundred tables, as `schema.table` on the source.
    pub tables: Vec<String>,
}

impl KindGroup {
    pub fn all(tables: &[SourceTable], kind_of: impl Fn(&SourceTable) -> TableKind) -> Vec<Self> {
        const LISTED_MAX: usize = 100;
        let groups = tables.iter().into_group_map_by(|table| kind_of(table)).into_iter();
        let groups = groups.map(|(kind, tables)| Self {
            kind,
            count: tables.len(),
            tables: tables.iter().take(LISTED_MAX).map(|table| table.name.to_string()).collect(),
        });
        groups.sorted_by_key(|group| group.kind).collect()
    }
}
