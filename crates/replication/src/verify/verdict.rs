//! The one definition of "equal" (docs/guides/verification.md#verdict).

use serde::{Deserialize, Serialize};

use crate::verify::report::{ExtraRows, TableResult, VerifyReport, VerifyRequest};

/// How a comparison ended, for the tables and rows that it was asked to compare. The verdict of several tables is the greatest of theirs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Equal,
    /// No difference was found, but some rows or a definition could not be compared.
    #[default]
    NotCompared,
    /// A definition differs, or a row differs and was not repaired.
    Different,
}

impl Verdict {
    pub fn of_table(table: &TableResult, request: &VerifyRequest) -> Self {
        if table.differences > table.repaired || !table.definition_differences.is_empty() {
            Self::Different
        } else if table.is_complete() && (table.extra_rows != ExtraRows::None || request.definitions_only) {
            Self::Equal
        } else {
            Self::NotCompared
        }
    }

    pub fn of_report(report: &VerifyReport) -> Self {
        let tables = report.tables.iter().map(|table| Self::of_table(table, &report.order));
        match tables.max().unwrap_or_default() {
            Self::Equal if !report.is_done => Self::NotCompared,
            verdict => verdict,
        }
    }
}

impl VerifyReport {
    /// Whether every table was compared whole, and has no difference.
    pub fn has_found_all_equal(&self) -> bool {
        self.has_found_no_difference() && self.tables.iter().all(TableResult::is_complete)
    }

    /// The same for the tables that can be compared.
    pub fn has_found_no_difference(&self) -> bool {
        self.is_full_pass()
            && Verdict::of_report(self) != Verdict::Different
            && self
                .tables
                .iter()
                .all(|table| table.is_complete() || table.left_out.is_some())
    }

    pub fn tables_with(&self, verdict: Verdict) -> impl Iterator<Item = &TableResult> {
        self.tables
            .iter()
            .filter(move |table| Verdict::of_table(table, &self.order) == verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict_after(change: fn(&mut VerifyReport)) -> Verdict {
        let table = TableResult {
            is_done: true,
            ..TableResult::default()
        };
        let mut report = VerifyReport {
            is_done: true,
            tables: vec![table; 2],
            ..VerifyReport::default()
        };
        change(&mut report);
        Verdict::of_report(&report)
    }

    #[test]
    fn p9_anything_that_was_not_compared_prevents_equal() {
        assert_eq!(verdict_after(|_| {}), Verdict::Equal);
        let gaps: [fn(&mut VerifyReport); 7] = [
            |report| report.is_done = false,
            |report| report.tables.clear(),
            |report| report.tables[0].is_done = false,
            |report| report.tables[0].unsettled = 1,
            |report| report.tables[0].left_out = Some(String::new()),
            |report| report.tables[0].failure = Some("".into()),
            |report| report.tables[0].extra_rows = ExtraRows::None,
        ];
        assert_eq!(gaps.map(verdict_after), [Verdict::NotCompared; 7]);
    }

    #[test]
    fn difference_outweighs_an_unfinished_comparison() {
        let verdict = verdict_after(|report| {
            report.is_done = false;
            report.tables[1].definition_differences.push(String::new());
        });
        assert_eq!(verdict, Verdict::Different);
    }
}
