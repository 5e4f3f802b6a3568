//! Continuous verification of a job: its settings and its results.
//!
//! The settings come from `[verify]` in job.toml, and the results from `actors::verify::continuous`. Both are
//! stored, so fields may only be added.

use std::collections::BTreeSet;

use peer_schema::sql::name::TableName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::diagnostic::redactable::Redactable;
use crate::redactable;
use crate::serialization::choice::choice;
use crate::serialization::default_value::is_default;
use crate::serialization::quantity::{DAY, MINUTE, RowRate, Time};
use crate::verify::report::VerifyReport;
use crate::verify::verdict::Verdict;

/// `[verify]` of a job with `mode = "continuous"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ContinuousSpec {
    /// The read limit on each server. The limit applies separately to recently changed rows and to the full pass.
    #[schemars(example = &"1000 rows/s")]
    // The maximum keeps continuous verification a light background load. A manual `peer verify` has no such limit.
    #[serde(rename = "rate", with = "RowRate::<10, 100_000>")]
    #[default = 5000]
    pub rows_per_s: u64,
    /// The time that one comparison of all rows may take.
    #[schemars(example = &"1 d")]
    #[serde(rename = "full_pass", with = "Time::<MINUTE, { 90 * DAY }>")]
    #[default(7 * DAY)]
    pub full_pass_ms: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(crate) enum VerifyKeys {
    Mode(VerifyMode),
    Table(VerifyTable),
}

/// Continuous verification, which compares source and target while the job runs and repairs nothing. Requires a MySQL target.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "verify", title = "`[verify]`", extend("x-see" = "../guides/verification.md"))]
pub(crate) struct VerifyTable {
    /// With `manual`, only `peer verify` compares rows.
    #[serde(default)]
    mode: VerifyMode,
    #[serde(flatten)]
    settings: ContinuousSpec,
}

choice! {
    pub(crate) enum VerifyMode {
        #[default]
        Continuous = "continuous",
        Manual = "manual",
    }
}

impl From<Option<ContinuousSpec>> for VerifyKeys {
    fn from(settings: Option<ContinuousSpec>) -> Self {
        let mode = VerifyMode::Continuous;
        match settings {
            None => Self::Mode(VerifyMode::Manual),
            Some(settings) if is_default(&settings) => Self::Mode(mode),
            Some(settings) => Self::Table(VerifyTable { mode, settings }),
        }
    }
}

impl From<VerifyKeys> for Option<ContinuousSpec> {
    fn from(keys: VerifyKeys) -> Self {
        let (mode, settings) = match keys {
            VerifyKeys::Mode(mode) => (mode, ContinuousSpec::default()),
            VerifyKeys::Table(table) => (table.mode, table.settings),
        };
        (mode == VerifyMode::Continuous).then_some(settings)
    }
}

/// What the comparison has found, for `peer status` and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContinuousReport {
    /// Changed rows that were compared again.
    pub changed: ChangedRows,
    /// The full pass in progress. `None` if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pass: Option<PassProgress>,
    /// The last completed full pass. `None` if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_pass: Option<PassResult>,
    /// Why verification is not making progress. `None` if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Redactable>,
}

/// Counts of the rows that have changed since the job's sink started on its current peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedRows {
    /// Rows that changed, in tables that are compared.
    pub seen: u64,
    /// The changed rows that were compared again. This is fewer than `seen` if rows change faster than the rate allows.
    pub compared: u64,
    pub differences: u64,
    /// When changed rows were last compared (RFC 3339, UTC). `None` if no changed rows have been compared yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compared_at: Option<String>,
    /// One of the differing rows (the last in order of table and key), described as in `peer verify`. `None` if no row differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_difference: Option<Redactable>,
    /// The source tables of the differing rows. Known only to the peer of the sink task.
    #[serde(skip)]
    pub differing_tables: BTreeSet<TableName>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassProgress {
    /// When the pass began (RFC 3339, UTC).
    pub started_at: String,
    pub rows: u64,
    /// The target's estimate of the total row count.
    pub rows_estimate: u64,
    pub differences: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassResult {
    /// When the pass ended (RFC 3339, UTC).
    pub ended_at: String,
    /// The end time in milliseconds since 1970.
    pub ended_ms: u64,
    pub age_s: u64,
    pub verdict: Verdict,
    /// Whether a later resync or comparison has closed all findings of this pass.
    #[serde(skip_serializing_if = "is_default")]
    pub is_resolved: bool,
    pub rows: u64,
    pub differences: u64,
    /// Tables whose comparison failed, or whose definitions differ.
    #[serde(skip_serializing_if = "is_default")]
    pub failed_tables: u64,
    /// The first failed table, and the reason. `None` if no table failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Redactable>,
}

impl PassResult {
    pub fn new(pass: &VerifyReport, ended_at: String, ended_ms: u64) -> Self {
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
            verdict: Verdict::of_report(pass),
            is_resolved: false,
            rows: pass.rows(),
            differences: pass.differences(),
            failure: failed.peek().cloned(),
            failed_tables: failed.count() as u64,
        }
    }
}

/// The results that a running verification keeps outside the sink task, because the task loses its copy when it restarts.
#[derive(Clone, Debug, Default)]
pub struct KnownResults {
    /// The last completed full pass. `None` if there is none.
    pub last_pass: Option<PassResult>,
    /// Changed rows that differ, by their tables and keys.
    pub differing: BTreeSet<(TableName, String)>,
}

impl KnownResults {
    /// Records that the job has no open findings.
    pub fn resolve_last_pass(&mut self) {
        if let Some(last) = &mut self.last_pass {
            last.is_resolved = last.differences > 0 || last.failed_tables > 0;
        }
    }

    /// Copies these results into the report of the current sink task.
    pub fn copy_into(&self, report: &mut ContinuousReport, now_ms: u64) {
        report.last_pass = self.last_pass.clone().map(|last| PassResult {
            age_s: now_ms.saturating_sub(last.ended_ms) / 1000,
            ..last
        });
        report.changed.differences = self.differing.len() as u64;
        report.changed.differing_tables = self.differing.iter().map(|(table, _)| table.clone()).collect();
        report.changed.last_difference = self
            .differing
            .last()
            .map(|(table, key)| redactable!("{table}, row key {}", Redactable::sensitive(key)));
    }
}

impl ContinuousReport {
    fn unresolved_pass(&self) -> Option<&PassResult> {
        self.last_pass.as_ref().filter(|pass| !pass.is_resolved)
    }

    /// Returns `PassResult::failed_tables` of the last pass, or 0 once its findings are closed.
    pub fn failed_tables(&self) -> u64 {
        self.unresolved_pass().map_or(0, |pass| pass.failed_tables)
    }

    /// Returns the number of rows currently known to differ.
    pub fn differences(&self) -> u64 {
        let running = self.pass.as_ref().map_or(0, |pass| pass.differences);
        let last = self.unresolved_pass().map_or(0, |pass| pass.differences);
        self.changed.differences + running.max(last)
    }
}

/// The state that is stored on the target, so that another peer can resume the verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContinuousState {
    /// The current or most recent full pass, with its resume position.
    pub pass: VerifyReport,
    /// When the pass began, in milliseconds since 1970.
    pub started_ms: u64,
    /// The result of the last completed full pass. `None` if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_pass: Option<PassResult>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::report::TableResult;

    #[test]
    fn uncompared_table_is_not_reported_equal() {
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
        let result = PassResult::new(&pass, "now".into(), 5);
        assert_eq!((result.rows, result.failed_tables), (30, 2));
        assert_eq!(result.failure.as_deref(), Some("s.b: it is gone"));
    }

    #[test]
    fn restarted_sink_gets_previous_results() {
        let known = KnownResults {
            last_pass: Some(PassResult {
                ended_ms: 1_000,
                differences: 3,
                ..PassResult::default()
            }),
            differing: [(TableName::new("s", "a"), "id=1".to_owned())].into(),
        };
        let mut report = ContinuousReport::default();
        known.copy_into(&mut report, 8_500);
        assert_eq!(report.differences(), 4);
        assert_eq!(report.last_pass.map(|last| last.age_s), Some(7));
        assert_eq!(
            report.changed.last_difference.as_ref().map(Redactable::reveal),
            Some("s.a, row key id=1")
        );
    }
}
