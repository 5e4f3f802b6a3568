//! What a peer reports about its tasks: in full for `peer status`, and in brief by gossip.
//!
//! Built by `actors::tasks` and placement, and requested by `actors::requests::job_report`. This module contains no decision
//! logic.

use peer_replication::diagnostic::Diagnostic;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, Incarnation};
use peer_replication::job::{ErrorReport, SinkPhase, SinkStatus, SourceStatus};
use peer_replication::redactable;
use peer_replication::serialization::is_default;
use peer_replication::stream::retention::BinlogReport;
use peer_replication::topology::is_urgent;
use serde::{Deserialize, Serialize};

/// Number of recent errors kept per job, enough to show a pattern (a guess).
pub const ERRORS_MAX: usize = 5;

/// Everything the sink's peer knows about a job; the answer to `Request::Status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The status of the sink flow; `None` unless it runs on this peer.
    pub sink: Option<SinkStatus>,
    /// The status of the source flow; `None` unless it runs on this peer.
    pub source: Option<SourceStatus>,
    /// The state of the binlog that the job needs; `None` if this peer has no information about it.
    pub binlog: Option<BinlogReport>,
    /// Newest last.
    pub errors: Vec<ErrorReport>,
    /// Number of times that the sink has restarted on this peer.
    pub restarts: u64,
    /// Peers that are retrying the sink after failures. One peer's report has at most one entry. A merged report is sorted by the
    /// time of the next attempt.
    pub retries: Vec<RetryReport>,
}

impl TaskReport {
    /// Merges several peers' reports on one job. Errors and retries are collected from all reports, and the highest restart count
    /// is kept. Each remaining field comes from the first report that has it.
    pub fn merged(reports: impl IntoIterator<Item = Self>) -> Self {
        let mut merged = Self::default();
        let mut errors = Vec::new();
        for report in reports {
            merged.sink = merged.sink.or(report.sink);
            merged.source = merged.source.or(report.source);
            merged.binlog = merged.binlog.or(report.binlog);
            errors.extend(report.errors);
            merged.restarts = merged.restarts.max(report.restarts);
            merged.retries.extend(report.retries);
        }
        merged
            .retries
            .sort_by(|a, b| (a.next_in_ms, &a.peer).cmp(&(b.next_in_ms, &b.peer)));
        errors.sort_by(|a: &ErrorReport, b| a.at.cmp(&b.at));
        errors.into_iter().for_each(|error| error.add_to(&mut merged.errors));
        let superfluous = merged.errors.len().saturating_sub(ERRORS_MAX);
        merged.errors.drain(..superfluous);
        merged
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RetryReport {
    pub peer: String,
    /// Failures counted against this peer's restart limit; 0 after it has given up the sink.
    pub attempts: u32,
    pub attempts_max: u32,
    /// Number of times that the sink has moved between peers. Counts the moves of all peers if the job limits its moves, and
    /// otherwise only this peer's moves.
    pub moves: u32,
    /// Maximum number of moves; `None` if unlimited.
    pub moves_max: Option<u32>,
    /// Time of the next attempt, as RFC 3339 UTC; `None` if an attempt is in progress.
    pub next_at: Option<String>,
    /// Time until the next attempt; 0 means as soon as it is this peer's turn.
    pub next_in_ms: u64,
    /// Why the last attempt failed. If the error's class is `retry`, this peer retries. If it is `replace`, this peer lets other
    /// peers try first.
    #[serde(flatten)]
    pub error: ErrorReport,
}

impl RetryReport {
    /// Formats the last error on one line, as this peer's explanation of why the job is not running.
    pub fn text(&self) -> Redactable {
        let code = self.error.code();
        redactable!("{code} {}", self.error.text())
    }
}

/// The summary that a sink publishes by gossip, shown as one line of `peer jobs`. At most 1 KiB as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskBrief {
    pub incarnation: Incarnation,
    /// The sink's epoch; 0 until it has acquired the fence.
    pub epoch: Epoch,
    pub phase: SinkPhase,
    /// Replication lag (docs/algorithms/lag.md), rounded to reduce gossip traffic.
    pub lag_ms: Option<u64>,
    /// See [`SinkStatus::caught_up`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_caught_up: bool,
    /// See [`SinkStatus::is_stalled`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
    /// See [`SinkStatus::stale`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
    /// The most urgent of `SinkStatus::warnings` about the target that needs an operator now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_warning: Option<ErrorCode>,
    /// Whether the source is a replica that is not replicating.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_source_stopped: bool,
    /// Whether the target has yet to be compared after its failover.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_inherited_rows: bool,
    /// Rows per second, as a whole number.
    pub rows_per_s: u64,
    /// Why the sink is blocked, or its latest error while it is starting. Truncated.
    pub error: Option<Redactable>,
    /// `JobScope::digest` of the scope that was used to create and copy the target's tables; empty if unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub scope: String,
    /// Results of continuous verification; `None` if it is not enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifyBrief>,
}

/// A summary of continuous verification. It omits values that change every second, to reduce gossip traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyBrief {
    /// Number of rows known to differ.
    pub differences: u64,
    /// When the last full comparison finished, as RFC 3339 UTC; `None` if none has finished yet.
    pub compared_at: Option<String>,
    /// Number of tables that the last full comparison could not compare.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failed_tables: u64,
}

const BRIEF_ERROR_BYTES_MAX: usize = 200;

impl TaskBrief {
    pub fn new(incarnation: Incarnation, status: &SinkStatus, newest: Option<&ErrorReport>) -> Self {
        let is_starting = status.phase == SinkPhase::Starting;
        let newest = newest.filter(|_| is_starting).map(ErrorReport::text);
        let urgent = status
            .warnings
            .iter()
            .map(|warning| warning.code)
            .filter(|code| is_urgent(*code));
        let (on_source, on_target): (Vec<_>, Vec<_>) = urgent.partition(|code| *code == ErrorCode::SourceReplicaStopped);
        Self {
            incarnation,
            epoch: status.epoch,
            phase: status.phase,
            lag_ms: status.lag_ms,
            is_caught_up: status.caught_up,
            is_stalled: status.is_stalled,
            is_stale: status.stale.is_some(),
            site_warning: on_target.first().copied(),
            is_source_stopped: !on_source.is_empty(),
            has_inherited_rows: status.warnings.iter().any(|warning| warning.code == ErrorCode::RowsInherited),
            rows_per_s: status.rows_per_s.max(0.0) as u64,
            error: status
                .reason
                .as_ref()
                .map(Diagnostic::one_line)
                .or(newest)
                .map(|text| text.map(truncate)),
            scope: status.scope.clone(),
            verify: status.details.verification.as_ref().map(|report| VerifyBrief {
                differences: report.differences(),
                compared_at: report.last_pass.as_ref().map(|last| last.ended_at.clone()),
                failed_tables: report.failed_tables(),
            }),
        }
    }
}

fn truncate(text: &str) -> String {
    text[..text.floor_char_boundary(BRIEF_ERROR_BYTES_MAX)].to_owned()
}

#[cfg(test)]
mod tests {
    use peer_replication::diagnostic::{Disposition, ErrorCode};

    use super::*;

    #[test]
    fn merged_errors_are_chronological() {
        let report = |times: &[&str]| TaskReport {
            errors: times.iter().map(|at| error(at, at)).collect(),
            ..TaskReport::default()
        };
        let merged = TaskReport::merged([report(&["2", "3", "7"]), report(&["1", "4", "5", "6"])]);
        let at: Vec<&str> = merged.errors.iter().map(|error| error.at.as_str()).collect();
        assert_eq!(at, ["3", "4", "5", "6", "7"]);
    }

    #[test]
    fn repeated_errors_are_collapsed() {
        let report = |errors: &[(&str, &str)]| {
            let mut report = TaskReport::default();
            for (at, text) in errors {
                error(at, text).add_to(&mut report.errors);
            }
            report
        };
        let one = report(&[("1", "no"), ("3", "other"), ("4", "no")]);
        let merged = TaskReport::merged([one, report(&[("2", "no"), ("5", "no")])]);
        let reported: Vec<_> = merged
            .errors
            .iter()
            .map(|e| (e.diagnostics.primary().found.as_str(), e.times(), e.since(), e.at.as_str()))
            .collect();
        assert_eq!(reported, [("other", 1, "3", "3"), ("no", 4, "1", "5")]);
    }

    fn error(at: &str, text: &str) -> ErrorReport {
        ErrorReport {
            at: at.into(),
            class: Disposition::Retry,
            ..ErrorReport::fatal(ErrorCode::Unknown(1300), text, "")
        }
    }

    #[test]
    fn brief_size_is_bounded() {
        let error = error("", &"é".repeat(5000));
        let brief = TaskBrief::new(Incarnation(1), &SinkStatus::default(), Some(&error));
        let json = serde_json::to_string(&brief).unwrap();
        assert!(json.len() < 1024, "{} bytes", json.len());
    }
}
