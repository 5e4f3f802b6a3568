//! What a running job reports of itself: the typed body of `peer status`.
//!
//! Made by the flows, passed on by the task actors. Times are microseconds of the source's clock
//! or durations; nothing here decides anything.

use serde::{Deserialize, Serialize};

use crate::core::apply::commit_sizes::RecentCommits;
use crate::core::apply::row_by_row::RowByRow;
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{Epoch, NodeId};
use crate::core::link::wait_clock::WaitTime;
use crate::core::redactable::Redactable;
use crate::core::stream::position::BinlogPosition;
use crate::core::verify::continuous::ContinuousReport;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SinkPhase {
    /// Acquiring the fence, choosing and reaching the source.
    #[default]
    Starting,
    Copying,
    /// The copy is complete, changes flow.
    Streaming,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableProgress {
    pub schema: String,
    pub table: String,
    /// `waiting`, `copying`, `indexing` (all rows are there, its indexes are built) or `done`.
    pub state: String,
    /// Rows on the target.
    pub rows: u64,
    /// The source's estimate of rows; `None` if it is not known.
    pub rows_estimate: Option<u64>,
}

/// Counters since the sink task started on this peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTotals {
    /// Source transactions applied.
    pub transactions: u64,
    /// Rows written, copy included.
    pub rows: u64,
    pub bytes_raw: u64,
    pub bytes_wire: u64,
    /// Target transactions.
    pub groups: u64,
    /// Rows that did not fit, since the job began; a paused one is counted once.
    pub conflicts: u64,
}

/// XA transactions that the source has prepared and not ended: their rows are nowhere yet, and the binlog from the oldest on is needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedWait {
    pub transactions: u64,
    /// Name of the oldest, as XA COMMIT takes it.
    pub xid: String,
    pub gtid: String,
    /// When it was prepared, by the source's clock.
    pub prepared_us: u64,
}

/// The sink flow's view of its job, sent through a watch at least each second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SinkStatus {
    pub phase: SinkPhase,
    /// Why it does not get on: no peer may run the source, or its last error; `None` if rows can flow.
    pub reason: Option<Redactable>,
    /// The code of the error that `reason` describes, if it describes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ErrorCode>,
    /// Epoch it holds; 0 before the fence was acquired.
    pub epoch: Epoch,
    pub source: Option<NodeId>,
    /// All GTIDs received, canonical text.
    pub received: String,
    /// All GTIDs committed on the target, canonical text.
    pub applied: String,
    /// Source's executed set at the last heartbeat, without transactions that are only prepared.
    pub read: String,
    /// Binlog file of the last applied transaction.
    pub binlog_file: String,
    pub binlog_pos: u64,
    /// docs/algorithms/lag.md; `None` before the first heartbeat.
    pub lag_ms: Option<u64>,
    /// It follows the source closely (docs/status.md).
    pub caught_up: bool,
    /// It has a `reason`, or it lags and nothing has moved for some seconds.
    #[serde(default)]
    pub is_stalled: bool,
    /// `Progress::source_uuid`.
    #[serde(default)]
    pub source_uuid: String,
    /// Rows per second over the last seconds.
    pub rows_per_s: f64,
    /// Rows of the copy per second over the last seconds; `None` if it does not copy, or not for long enough to know.
    pub copy_rows_per_s: Option<f64>,
    /// Per table of the copy; empty without one.
    pub tables: Vec<TableProgress>,
    pub totals: TaskTotals,
    /// Bytes that were received and that the sink still holds, after decompression.
    pub queue_bytes: u64,
    /// Time in which the target kept changes waiting.
    pub target_wait: WaitTime,
    /// Prepared transactions that wait; `None` if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prepared: Option<PreparedStatus>,
    /// The large transaction that is being applied; `None` if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<LargeTransaction>,
    /// Target transactions of the last minute, the copy's left out; `None` if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commits: Option<RecentCommits>,
    /// Why the copy waits; `None` if it does not, or if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_held: Option<CopyHeld>,
    /// `JobScope::digest` of what the target's tables and copy were made with; empty if that is not known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub scope: String,
    /// What the comparison of both sides found that runs all the time. `None` if the job has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<ContinuousReport>,
    /// Tables with changes that were carried out one by one, most rows first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub row_by_row: Vec<RowByRow>,
    /// What the target is busy with, once that takes longer than a moment; `None` if it waits for changes or gets on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work: Option<Activity>,
    /// Whose locks on the target keep that work waiting; `None` if no lock does, as far as is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_wait: Option<LockWait>,
    /// Whether rows were committed since the task started or failed last: its errors are solved then, even while it lags.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_recovered: bool,
}

/// Work that takes longer than a moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// What is done: a statement, or a few words.
    pub what: Redactable,
    /// Whether `what` names a statement, such as `ALTER TABLE shop.orders`, rather than an activity, such as `writing rows`.
    #[serde(default)]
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

/// A lock of somebody else that a session of the job waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockWait {
    /// Who has it; `None` if the server does not tell the job's account, which may not even see whether there is such a lock.
    pub holder: Option<LockHolder>,
    /// SQL for the target that ends the wait, or that helps to see who has the lock.
    pub fix: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    /// The server's number of it.
    pub session: u64,
    /// `user@host`.
    pub account: String,
    /// What it does: `idle in a transaction`, `running SELECT`.
    pub state: String,
    /// For how long it does that.
    pub for_ms: u64,
    /// False if the server does not keep account of locks, and this is the oldest transaction that may have it.
    pub is_certain: bool,
}

/// The copy waits until the changes beside it are less late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyHeld {
    /// How far behind the target is.
    pub lag_ms: u64,
    /// How far it may be for the copy to go on.
    pub lag_max_ms: u64,
}

/// A transaction too large for one group, of which parts are applied. Nothing of it is visible before its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeTransaction {
    pub gtid: String,
    /// Rows applied so far. How many there will be is known at its end.
    pub rows: u64,
    pub bytes: u64,
}

/// `PreparedWait` with what is known of its age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedStatus {
    pub transactions: u64,
    /// Name of the oldest, as XA COMMIT takes it.
    pub xid: String,
    /// Its GTID: the binlog from it on is needed.
    pub gtid: String,
    pub age_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourcePhase {
    /// Connecting, reading the tables' definitions, opening the dump.
    #[default]
    Starting,
    /// Chunks are being read beside the stream.
    Copying,
    /// Only the stream.
    Streaming,
}

/// The source flow's view of its subscription, sent through a watch at least each second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceStatus {
    pub phase: SourcePhase,
    /// All GTIDs read from the binlog, canonical text.
    pub read: String,
    pub position: BinlogPosition,
    /// What the sink said is committed on the target.
    pub durable: Durable,
    pub sent: SentTotals,
    pub waits: SenderWaits,
    /// How many of the job's tables were read; `None` unless that is what the source does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tables_read: Option<TablesRead>,
    /// `host:port` of the server that it reads; `None` until it has chosen one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
}

/// How far the source is in reading the definitions of a job's tables, before the first row can be sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablesRead {
    pub read: u64,
    /// All of them.
    pub tables: u64,
}

impl SourceStatus {
    /// What it does at this moment, for people.
    pub fn text(&self) -> String {
        match (self.phase, self.tables_read) {
            (_, Some(TablesRead { read, tables })) => format!("{read} of {tables} tables read"),
            (SourcePhase::Starting, None) => "looking at the source".to_owned(),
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
    /// Frame bytes sent and not yet granted back by the sink.
    pub bytes_in_flight: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderWaits {
    /// Bytes that are ready to be sent, before compression.
    pub queue_bytes: u64,
    /// Time without credit from the sink.
    pub credit: WaitTime,
    /// Time in which a rate limit was used up.
    pub rate: WaitTime,
    /// Time in which the connection took no more.
    pub link: WaitTime,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durable {
    /// Executed GTIDs, canonical text.
    pub executed: String,
    /// Number of the last committed group.
    pub seq: u64,
}

/// An error as operators see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorReport {
    /// Wall clock of the peer that saw it, RFC 3339 UTC; for people only.
    pub at: String,
    pub class: Disposition,
    pub code: ErrorCode,
    pub text: Redactable,
    /// A shorter form of `text` for lists and headlines, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Redactable>,
    /// The source transaction of a conflict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid: Option<String>,
    pub fix: Redactable,
    /// Each thing that is wrong, when the whole of it is known (preflight); else empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// How often it came; `None` if it came once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated: Option<Repeated>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repeated {
    pub times: u64,
    pub since: String,
}

impl ErrorReport {
    #[cfg(test)]
    pub(crate) fn fatal(code: ErrorCode, text: &str, fix: &str) -> Self {
        Self {
            at: "t".into(),
            class: Disposition::Fatal,
            code,
            text: text.into(),
            summary: None,
            gtid: None,
            fix: fix.into(),
            faults: Vec::new(),
            repeated: None,
        }
    }

    pub fn brief(&self) -> &Redactable {
        self.summary.as_ref().unwrap_or(&self.text)
    }

    /// Applies `edit` to `text` and `summary`.
    pub fn edit_text(&mut self, edit: impl Fn(&str) -> String) {
        self.text = self.text.map(&edit);
        self.summary = self.summary.as_ref().map(|summary| summary.map(&edit));
    }

    pub fn since(&self) -> &str {
        self.repeated.as_ref().map_or(&self.at, |repeated| &repeated.since)
    }

    pub fn times(&self) -> u64 {
        self.repeated.as_ref().map_or(1, |repeated| repeated.times)
    }

    /// Adds an error to a list, newest last. One that is there already is moved to the end and counted instead of being listed twice.
    pub fn add_to(mut self, errors: &mut Vec<Self>) {
        if let Some(at) = errors
            .iter()
            .position(|known| known.code == self.code && known.text == self.text)
        {
            let known = errors.remove(at);
            self.repeated = Some(Repeated {
                times: known.times() + self.times(),
                since: known.since().min(self.since()).to_owned(),
            });
            self.at = known.at.max(self.at);
        }
        errors.push(self);
    }
}
