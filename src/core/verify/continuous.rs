//! The comparison that a job has running all the time: what is asked of it, and what it has found.
//!
//! `[verify]` of job.toml makes the one, `actors::requests::continuous_verification` the other. Both are stored, so fields are only added.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::core::redactable::{Redactable, redactable};
use crate::core::table::schema::TableName;
use crate::core::verify::report::VerifyReport;

/// `[verify]` of a job with `mode = "continuous"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContinuousSpec {
    /// The most rows per second that are read on each side, changed ones and those of the full pass alike.
    pub rows_per_s: u64,
    /// How long a comparison of all rows may take.
    pub full_pass_ms: u64,
}

impl Default for ContinuousSpec {
    fn default() -> Self {
        Self {
            rows_per_s: 5000,
            full_pass_ms: 7 * 86_400_000,
        }
    }
}

/// What the comparison has found, for `peer status` and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContinuousReport {
    /// Changed rows that were compared again.
    pub changed: ChangedRows,
    /// The comparison of all rows that runs. `None` if none does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pass: Option<PassProgress>,
    /// The last one that came to its end. `None` if none has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_pass: Option<PassResult>,
    /// Why it does not get on. `None` if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Redactable>,
}

/// Changed rows since the job's sink started on its peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedRows {
    /// Rows that changed, in tables that are compared.
    pub seen: u64,
    /// Those of them that were compared again: fewer when more change than the rate allows.
    pub compared: u64,
    pub differences: u64,
    /// When some were compared last, RFC 3339 UTC. `None` if none were.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compared_at: Option<String>,
    /// The last row that differs, as `peer verify` names it. `None` if none does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_difference: Option<Redactable>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassProgress {
    /// When it began, RFC 3339 UTC.
    pub started_at: String,
    pub rows: u64,
    /// Rows that there are, as the target estimates them.
    pub rows_estimate: u64,
    pub differences: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassResult {
    /// When it ended, RFC 3339 UTC.
    pub ended_at: String,
    /// The same in milliseconds since 1970.
    pub ended_ms: u64,
    pub age_s: u64,
    pub rows: u64,
    pub differences: u64,
    /// Tables whose comparison failed, or whose definitions differ.
    #[serde(skip_serializing_if = "is_zero")]
    pub failed_tables: u64,
    /// The first of them, and why it failed. `None` if none did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Redactable>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the form that serde asks for")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl PassResult {
    pub fn of(pass: &VerifyReport, ended_at: String, ended_ms: u64) -> Self {
        let mut failed = pass
            .tables
            .iter()
            .filter_map(|table| {
                let failure = table
                    .failure
                    .clone()
                    .or_else(|| Some(table.definition_differences.first()?.clone().into()))?;
                Some(failure.map(|failure| format!("{}: {failure}", table.source)))
            })
            .peekable();
        Self {
            ended_at,
            ended_ms,
            age_s: 0,
            rows: pass.rows(),
            differences: pass.differences(),
            failure: failed.peek().cloned(),
            failed_tables: failed.count() as u64,
        }
    }
}

/// What a comparison knows for as long as it runs. A sink that starts again beside it knows none of that.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownResults {
    /// The last comparison of all rows that came to its end. `None` if none has.
    pub last_pass: Option<PassResult>,
    /// Changed rows that differ, by their tables and keys.
    pub differing: BTreeSet<(TableName, String)>,
}

impl KnownResults {
    /// Puts all of it into the report of the sink that runs now.
    pub(crate) fn tell(&self, report: &mut ContinuousReport, now_ms: u64) {
        report.last_pass = self.last_pass.clone().map(|last| PassResult {
            age_s: now_ms.saturating_sub(last.ended_ms) / 1000,
            ..last
        });
        report.changed.differences = self.differing.len() as u64;
        report.changed.last_difference = self
            .differing
            .last()
            .map(|(table, key)| redactable!("{table}, row key {}", Redactable::sensitive(key)));
    }
}

impl ContinuousReport {
    /// Rows that differ as far as is known now.
    pub fn differences(&self) -> u64 {
        let running = self.pass.as_ref().map_or(0, |pass| pass.differences);
        let last = self.last_pass.as_ref().map_or(0, |pass| pass.differences);
        self.changed.differences + running.max(last)
    }
}

/// What is kept in the target, so that another peer goes on with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ContinuousState {
    /// The comparison of all rows that runs, or ran last, with where it goes on.
    pub pass: VerifyReport,
    /// When it began, in milliseconds since 1970.
    pub started_ms: u64,
    /// What the last one found that came to its end. `None` if none has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_pass: Option<PassResult>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::verify::report::TableResult;

    #[test]
    fn a_table_that_could_not_be_compared_is_not_called_equal() {
        let table = |source: &str, failure: Option<&str>| TableResult {
            source: source.into(),
            rows: 10,
            failure: failure.map(Redactable::from),
            ..TableResult::default()
        };
        let pass = VerifyReport {
            tables: vec![
                table("s.a", None),
                table("s.b", Some("it is gone")),
                table("s.c", Some("it too")),
            ],
            ..VerifyReport::default()
        };
        let result = PassResult::of(&pass, "now".into(), 5);
        assert_eq!((result.rows, result.failed_tables), (30, 2));
        assert_eq!(result.failure.as_deref(), Some("s.b: it is gone"));
    }

    #[test]
    fn a_sink_that_starts_again_is_reported_what_was_known() {
        let known = KnownResults {
            last_pass: Some(PassResult {
                ended_ms: 1_000,
                differences: 3,
                ..PassResult::default()
            }),
            differing: [(TableName::new("s", "a"), "id=1".to_owned())].into(),
        };
        let mut report = ContinuousReport::default();
        known.tell(&mut report, 8_500);
        assert_eq!(report.differences(), 4);
        assert_eq!(report.last_pass.map(|last| last.age_s), Some(7));
        assert_eq!(
            report.changed.last_difference.as_ref().map(Redactable::reveal),
            Some("s.a, row key id=1")
        );
    }
}
