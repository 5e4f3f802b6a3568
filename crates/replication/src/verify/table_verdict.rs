//! The result of a table's last comparison, as `peer status JOB --tables` shows it.

use serde::{Deserialize, Serialize};

use crate::verify::report::{TableResult, VerifyRequest};
use crate::verify::verdict::Verdict;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatedVerdict {
    pub verdict: Verdict,
    /// When the comparison ended (RFC 3339, UTC).
    pub at: String,
}

impl DatedVerdict {
    /// Returns `None` if the comparison says nothing new about the table: it found no difference, and either read only a part of the
    /// table on purpose, or was interrupted.
    pub fn of_table(table: &TableResult, request: &VerifyRequest, at: &str) -> Option<Self> {
        let verdict = Verdict::of_table(table, request);
        let has_ended = table.is_done || table.failure.is_some() || table.left_out.is_some();
        let is_conclusive = verdict == Verdict::Different || (has_ended && request.reads_all_rows());
        is_conclusive.then(|| Self {
            verdict,
            at: at.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            DatedVerdict::of_table(&table, &request, "now").map(|dated| dated.verdict)
        };
        assert_eq!(verdict(true, 0, 1), Some(Verdict::Equal));
        assert_eq!(verdict(true, 0, 10), None);
        assert_eq!(verdict(false, 0, 1), None);
        assert_eq!(verdict(false, 1, 10), Some(Verdict::Different));
    }
}
