//! What a peer reports of its tasks: in full when `peer status` asks, in brief by gossip.
//!
//! Made by `actors::tasks` and placement, asked for by `actors::requests::job_report`. Decides nothing.

use serde::{Deserialize, Serialize};

use crate::core::ids::{Epoch, Incarnation};
use crate::core::job::status::{ErrorReport, SinkPhase, SinkStatus, SourceStatus};
use crate::core::redactable::{Redactable, redactable};
use crate::core::stream::retention::BinlogReport;

/// Errors kept per job, the last ones. A guess: enough to see a pattern.
pub const ERRORS_MAX: usize = 5;

/// Everything the sink's peer knows about a job; the answer to `Request::Status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The status of the sink flow; `None` if none runs here.
    pub sink: Option<SinkStatus>,
    /// The source flow that runs on this same peer, if one does.
    pub source: Option<SourceStatus>,
    /// The binlog that the job needs; `None` if this peer has nothing to say of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog: Option<BinlogReport>,
    /// Newest last.
    pub errors: Vec<ErrorReport>,
    /// Starts of the sink on this peer after the first.
    pub restarts: u64,
    /// Peers that try the sink again after failures: one in an answer of one peer, the next to try first in a merged one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retries: Vec<RetryReport>,
}

impl TaskReport {
    /// What several peers know of one job: the newest errors of all of them, the rest from the one that works.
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
    /// Failures that count on it; 0 after it gave the sink up for others.
    pub attempts: u32,
    pub attempts_max: u32,
    /// Moves that count: of all peers when they are limited, else those of this peer.
    pub moves: u32,
    /// The most of them; `None` if they are not limited.
    pub moves_max: Option<u32>,
    /// Wall clock of the next try, RFC 3339 UTC; `None` if it tries at this moment.
    pub next_at: Option<String>,
    /// Time until then; 0: now, as soon as it is this peer's turn.
    pub next_in_ms: u64,
    /// Why the last try failed. `retry` tries here again, `replace` only after other peers had their turn.
    #[serde(flatten)]
    pub error: ErrorReport,
}

impl RetryReport {
    /// The last error in one line, as the peer itself says why the job does not run.
    pub fn text(&self) -> Redactable {
        let code = self.error.code;
        redactable!("{code} {}", self.error.text)
    }
}

/// The value of a sink's gossip key: a line of `peer jobs`. At most 1 KiB as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskBrief {
    pub incarnation: Incarnation,
    /// Epoch it holds, 0 before the fence.
    pub epoch: Epoch,
    pub phase: SinkPhase,
    /// docs/algorithms/lag.md, in steps that keep gossip quiet.
    pub lag_ms: Option<u64>,
    /// See [`SinkStatus::caught_up`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_caught_up: bool,
    /// See [`SinkStatus::is_stalled`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
    /// Rows per second, whole.
    pub rows_per_s: u64,
    /// Why it does not get on, or the newest error while it starts; cut.
    pub error: Option<Redactable>,
    /// `JobScope::digest` of the tables that the target has; empty if that is not known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub scope: String,
    /// What the comparison of both sides found that runs all the time. `None` if the job has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifyBrief>,
}

/// The comparison in short, without what changes each second: gossip stays quiet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyBrief {
    /// Rows that differ, as far as is known.
    pub differences: u64,
    /// When all rows were compared last, RFC 3339 UTC. `None` if they were not yet.
    pub compared_at: Option<String>,
    /// Tables that could not be compared then.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failed_tables: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the form that serde asks for")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

const BRIEF_ERROR_BYTES_MAX: usize = 200;

impl TaskBrief {
    pub fn of(incarnation: Incarnation, status: &SinkStatus, newest: Option<&ErrorReport>) -> Self {
        let is_starting = status.phase == SinkPhase::Starting;
        let newest = newest.filter(|_| is_starting).map(|error| &error.text);
        Self {
            incarnation,
            epoch: status.epoch,
            phase: status.phase,
            lag_ms: status.lag_ms,
            is_caught_up: status.caught_up,
            is_stalled: status.is_stalled,
            rows_per_s: status.rows_per_s.max(0.0) as u64,
            error: status.reason.as_ref().or(newest).map(|text| text.map(cut)),
            scope: status.scope.clone(),
            verify: status.verification.as_ref().map(|report| VerifyBrief {
                differences: report.differences(),
                compared_at: report.last_pass.as_ref().map(|last| last.ended_at.clone()),
                failed_tables: report.last_pass.as_ref().map_or(0, |last| last.failed_tables),
            }),
        }
    }
}

fn cut(text: &str) -> String {
    let mut end = text.len().min(BRIEF_ERROR_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::disposition::Disposition;
    use crate::core::error_code::ErrorCode;

    #[test]
    fn the_errors_of_several_peers_are_reported_in_their_order() {
        let report = |times: &[&str]| TaskReport {
            errors: times.iter().map(|at| error(at, at)).collect(),
            ..TaskReport::default()
        };
        let merged = TaskReport::merged([report(&["2", "3", "7"]), report(&["1", "4", "5", "6"])]);
        let at: Vec<&str> = merged.errors.iter().map(|error| error.at.as_str()).collect();
        assert_eq!(at, ["3", "4", "5", "6", "7"]);
    }

    #[test]
    fn the_same_error_is_listed_once_with_how_often_and_since_when() {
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
            .map(|e| (e.text.as_str(), e.times(), e.since(), e.at.as_str()))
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
    fn a_brief_is_small_whatever_the_error_says() {
        let error = error("", &"é".repeat(5000));
        let brief = TaskBrief::of(Incarnation(1), &SinkStatus::default(), Some(&error));
        let json = serde_json::to_string(&brief).unwrap();
        assert!(json.len() < 1024, "{} bytes", json.len());
    }
}
