//! The result of a table's last comparison, as `peer status JOB --tables` shows it.

use serde::{Deserialize, Serialize};

use crate::verify::report::{TableResult, VerifyReport};
use crate::verify::verdict::Verdict;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatedVerdict {
    pub verdict: Verdict,
    /// RFC 3339, UTC. A difference is dated when it was reported. Any other verdict is dated when its comparison began, because a resumed
    /// or continuous comparison may have read the table long before it ended.
    pub at: String,
}

impl DatedVerdict {
    /// Returns `None` if the comparison says nothing new about the table: it found no difference, and either read only a part of the
    /// table on purpose, or was interrupted.
    pub fn of_table(table: &TableResult, report: &VerifyReport, now: &str) -> Option<Self> {
        let request = &report.order;
        let verdict = Verdict::of_table(table, request);
        let has_ended = table.is_done || table.failure.is_some() || table.left_out.is_some();
        let is_conclusive = verdict == Verdict::Different || (has_ended && request.reads_all_rows());
        let at = if verdict == Verdict::Different {
            now
        } else {
            &report.started_at
        };
        is_conclusive.then(|| Self {
            verdict,
            at: at.to_owned(),
        })
    }

    /// Returns the verdict with the later date.
    #[must_use]
    pub fn or_later(self, other: Option<Self>) -> Self {
        other.filter(|other| other.at > self.at).unwrap_or(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::report::VerifyRequest;

    #[test]
    fn p9_long_comparison_does_not_hide_a_difference_that_was_found_meanwhile() {
        let table = TableResult {
            is_done: true,
            ..TableResult::default()
        };
        let report = VerifyReport {
            started_at: "1".into(),
            ..VerifyReport::default()
        };
        let equal = DatedVerdict::of_table(&table, &report, "3").unwrap();
        assert_eq!(equal.at, "1");
        let different = DatedVerdict {
            verdict: Verdict::Different,
            at: "2".into(),
        };
        assert_eq!(equal.or_later(Some(different.clone())), different);
    }

    #[test]
    fn p9_only_a_comparison_of_all_rows_makes_a_table_equal() {
        let verdict = |is_done, differences, one_of| {
            let table = TableResult {
                is_done,
                differences,
                ..TableResult::default()
            };
            let request = VerifyRequest {
                one_of,
                ..VerifyRequest::default()
            };
            let report = VerifyReport {
                order: request,
                ..VerifyReport::default()
            };
            DatedVerdict::of_table(&table, &report, "now").map(|dated| dated.verdict)
        };
        assert_eq!(verdict(true, 0, 1), Some(Verdict::Equal));
        assert_eq!(verdict(true, 0, 10), None);
        assert_eq!(verdict(false, 0, 1), None);
        assert_eq!(verdict(false, 1, 10), Some(Verdict::Different));
    }
}
