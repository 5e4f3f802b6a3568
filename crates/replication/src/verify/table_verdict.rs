//! The result of a table's last comparison, as `peer status JOB --tables` shows it.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::verify::report::{TableResult, VerifyReport};
use crate::verify::verdict::Verdict;

/// For each table that was created, renamed or replaced while the sink ran on this peer, when it got its name (RFC 3339, UTC).
/// The key is `schema.table` on the source. An earlier verdict under that name is about another table.
pub type NewNames = HashMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatedVerdict {
    pub verdict: Verdict,
    /// RFC 3339, UTC. A difference is dated when it was reported. Any other verdict is dated when its comparison began, because a resumed
    /// or continuous comparison may have read the table long before it ended.
    pub at: String,
}

/// The last verdict on one table. It stands only while nothing but row changes has happened to the table since its comparison began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastVerdict {
    /// RFC 3339, UTC.
    valid_since: String,
    last: Option<DatedVerdict>,
}

impl LastVerdict {
    /// Returns no verdict, and ignores all comparisons that began before `now` (RFC 3339, UTC).
    pub fn unknown(now: &str) -> Self {
        Self {
            valid_since: now.to_owned(),
            last: None,
        }
    }

    pub fn get(&self) -> Option<&DatedVerdict> {
        self.last.as_ref()
    }

    /// Takes in what `report` has found until `now`. A comparison that found no difference says nothing if it read only a part of the
    /// table on purpose, or was interrupted.
    pub fn record(&mut self, table: &TableResult, report: &VerifyReport, now: &str) {
        let verdict = Verdict::of_table(table, &report.order);
        let has_ended = table.is_done || table.failure.is_some() || table.left_out.is_some();
        let at = match verdict {
            _ if report.started_at < self.valid_since => return,
            Verdict::Different => now,
            _ if has_ended && report.order.reads_all_rows() => &report.started_at,
            _ => return,
        };
        if self.last.as_ref().is_none_or(|last| last.at.as_str() <= at) {
            self.last = Some(DatedVerdict {
                verdict,
                at: at.to_owned(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::report::VerifyRequest;

    /// Each comparison is its start, its end, whether it finished the table, its differences, and `VerifyRequest::one_of`.
    fn verdict_after(comparisons: &[(&str, &str, bool, u64, u64)]) -> Option<(Verdict, String)> {
        let mut last = LastVerdict::unknown("2");
        for &(started_at, now, is_done, differences, one_of) in comparisons {
            let table = TableResult {
                is_done,
                differences,
                ..TableResult::default()
            };
            let report = VerifyReport {
                order: VerifyRequest {
                    one_of,
                    ..VerifyRequest::default()
                },
                started_at: started_at.into(),
                ..VerifyReport::default()
            };
            last.record(&table, &report, now);
        }
        last.get().map(|dated| (dated.verdict, dated.at.clone()))
    }

    #[test]
    fn p9_only_a_comparison_of_all_rows_makes_a_table_equal() {
        assert_eq!(verdict_after(&[("3", "9", true, 0, 1)]), Some((Verdict::Equal, "3".into())));
        assert_eq!(verdict_after(&[("3", "9", true, 0, 10)]), None);
        assert_eq!(verdict_after(&[("3", "9", false, 0, 1)]), None);
        assert_eq!(
            verdict_after(&[("3", "9", false, 1, 10)]),
            Some((Verdict::Different, "9".into()))
        );
    }

    #[test]
    fn p9_comparison_that_began_earlier_overrides_nothing() {
        assert_eq!(verdict_after(&[("1", "9", true, 0, 1)]), None);
        let different_meanwhile = [("4", "5", true, 1, 1), ("3", "9", true, 0, 1)];
        assert_eq!(verdict_after(&different_meanwhile), Some((Verdict::Different, "5".into())));
    }
}
