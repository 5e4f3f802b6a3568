//! The tables that a comparison found different, or failed to compare. They are stored in the job's record, so that status and alerts
//! need no database and survive a takeover.

use std::collections::BTreeMap;

use peer_replication::scope::{ALL_TABLES, JobScope};
use peer_replication::verify::{DatedVerdict, NewNames, Verdict, VerifyReport};
use serde::{Deserialize, Serialize};

use crate::job_table::register::Register;

/// Further tables share the entry `ALL_TABLES`, which only a comparison or resync of the whole job closes.
const TABLES_MAX: usize = 16;

/// Any comparison can open a finding. Only a later comparison of the whole table, or a later resync, closes it.
///
/// When another table takes the name of one that differs, the finding joins the entry `ALL_TABLES`, so that the other table
/// cannot close it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFindings {
    version: u64,
    /// By `schema.table` on the source.
    tables: BTreeMap<String, TableFinding>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TableFinding {
    verdict: Verdict,
    /// RFC 3339, UTC.
    found_at: String,
    /// `VerifyReport::resync_version`.
    resync_version: u64,
    /// A resync makes the rows equal, but leaves some differences of the definition, such as a constraint that the target has dropped.
    needs_definition_check: bool,
}

impl TableFinding {
    /// Returns when another table took `name`, if that was after `since`. `None` unless this finding is a difference.
    fn lost_name_at<'a>(&self, name: &str, since: &str, new_names: &'a NewNames) -> Option<&'a String> {
        let named_at = new_names.get(name)?;
        (self.verdict == Verdict::Different && named_at.as_str() > since).then_some(named_at)
    }

    /// Keeps this finding open for as long as `other` would stay open.
    fn merge(&mut self, other: Self) {
        self.verdict = self.verdict.max(other.verdict);
        self.found_at = other.found_at.max(self.found_at.clone());
        self.resync_version = self.resync_version.max(other.resync_version);
        self.needs_definition_check |= other.needs_definition_check;
    }
}

impl OpenFindings {
    /// Returns the greatest verdict; `None` if no finding is open.
    pub fn verdict(&self) -> Option<Verdict> {
        self.tables.values().map(|finding| finding.verdict).max()
    }

    /// Returns the open finding about `table`, as `schema.table` on the source.
    pub fn verdict_of(&self, table: &str) -> Option<DatedVerdict> {
        self.tables.get(table).map(|finding| DatedVerdict {
            verdict: finding.verdict,
            at: finding.found_at.clone(),
        })
    }

    /// Takes in a comparison that has ended at `now` (RFC 3339, UTC), even if it ended early.
    pub fn record(&mut self, report: &VerifyReport, now: &str, new_names: &NewNames) {
        self.tables.retain(|name, finding| {
            let is_compared = match report.tables.iter().find(|table| table.source == *name) {
                Some(table) => table.is_complete() && report.order.reads_all_rows(),
                None if name == ALL_TABLES => report.is_full_pass() && report.tables.iter().all(|table| table.is_complete()),
                // The table has left the job.
                None => report.is_full_pass(),
            };
            !is_compared || report.started_at < finding.found_at
        });
        for table in &report.tables {
            let verdict = Verdict::of_table(table, &report.order);
            if verdict != Verdict::Different && table.failure.is_none() {
                continue;
            }
            let has_room = self.tables.len() < TABLES_MAX || self.tables.contains_key(&table.source);
            let finding = TableFinding {
                verdict,
                found_at: now.to_owned(),
                resync_version: report.resync_version,
                needs_definition_check: !table.definition_differences.is_empty() || table.failure.is_some(),
            };
            let has_name = finding.lost_name_at(&table.source, &report.started_at, new_names).is_none();
            let name = if has_room && has_name { &table.source } else { ALL_TABLES };
            self.tables.entry(name.to_owned()).or_default().merge(finding);
        }
    }

    /// Moves the differences whose names now refer to other tables to the entry `ALL_TABLES`.
    pub fn release_names(&mut self, new_names: &NewNames) {
        for (mut name, mut finding) in std::mem::take(&mut self.tables) {
            if let Some(lost_at) = finding.lost_name_at(&name, &finding.found_at, new_names) {
                // A comparison that was running at that time may have missed the table under both of its names.
                finding.found_at.clone_from(lost_at);
                ALL_TABLES.clone_into(&mut name);
            }
            self.tables.entry(name).or_default().merge(finding);
        }
    }

    /// Closes the findings about rows that were resynchronized since. The target must have completed all requests of `scope`.
    pub fn close_resynchronized(&mut self, scope: &JobScope) {
        self.tables
            .retain(|name, finding| finding.needs_definition_check || !scope.has_resync_after(name, finding.resync_version));
    }

    /// Returns the tables that were resynchronized since their findings, as `schema.table` or `ALL_TABLES`.
    pub fn resynchronized(&self, scope: &JobScope) -> Vec<String> {
        let findings = self
            .tables
            .iter()
            .filter(|(name, finding)| scope.has_resync_after(name, finding.resync_version));
        findings.map(|(name, _)| name.clone()).collect()
    }

    /// Replaces the findings of `resynchronized` tables with those of `report`, which has compared their definitions again. A finding
    /// that has changed since `before` stays.
    pub fn replace_resynchronized(
        &mut self,
        before: &Self,
        scope: &JobScope,
        report: &VerifyReport,
        now: &str,
        new_names: &NewNames,
    ) {
        let compared = before.resynchronized(scope);
        self.tables
            .retain(|name, finding| !compared.contains(name) || before.tables.get(name) != Some(finding));
        self.record(report, now, new_names);
    }

    /// Returns the next version of the register; `None` if `change` changes nothing.
    pub fn changed(&self, change: impl FnOnce(&mut Self)) -> Option<Self> {
        let mut next = self.clone();
        change(&mut next);
        next.version += 1;
        (next.tables != self.tables).then_some(next)
    }
}

impl Register for OpenFindings {
    const FIELD: &'static str = "verdict";

    fn version(&self) -> u64 {
        self.version
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::scope::selection::Selection;
    use peer_replication::verify::TableResult;
    use peer_schema::sql::name::TableName;

    use super::*;

    fn report(tables: usize, differences: u64, started_at: &str) -> VerifyReport {
        let table = |number| TableResult {
            source: format!("s.t{number}"),
            differences,
            is_done: true,
            ..TableResult::default()
        };
        VerifyReport {
            tables: (0..tables).map(table).collect(),
            started_at: started_at.into(),
            resync_version: 2,
            is_done: true,
            ..VerifyReport::default()
        }
    }

    fn different(tables: usize) -> OpenFindings {
        let mut findings = OpenFindings::default();
        findings.record(&report(tables, 1, "1"), "2", &NewNames::new());
        findings
    }

    #[test]
    fn p9_another_table_of_the_same_name_cannot_close_a_finding() {
        let new_names = NewNames::from([("s.t0".to_owned(), "4".to_owned())]);
        let mut renamed_afterwards = different(1);
        renamed_afterwards.release_names(&new_names);
        let mut renamed_meanwhile = OpenFindings::default();
        renamed_meanwhile.record(&report(1, 1, "3"), "5", &new_names);
        let resynced = JobScope::new(Vec::new(), Selection::default(), [("s.t0".to_owned(), 3)].into());
        let mut clean_table = report(1, 0, "6");
        clean_table.order.tables = vec![TableName::new("s", "t0")];

        for mut findings in [renamed_afterwards, renamed_meanwhile] {
            findings.close_resynchronized(&resynced);
            findings.record(&clean_table, "7", &new_names);
            findings.record(&report(1, 0, "3"), "7", &new_names);
            assert_eq!(findings.verdict(), Some(Verdict::Different));
            assert_eq!(findings.verdict_of("s.t0"), None);
            findings.record(&report(1, 0, "8"), "9", &new_names);
            assert_eq!(findings.verdict(), None);
        }
    }

    #[test]
    fn finding_keeps_a_name_that_its_table_had_before_the_comparison() {
        let new_names = NewNames::from([("s.t0".to_owned(), "0".to_owned())]);
        let mut findings = OpenFindings::default();
        findings.record(&report(1, 1, "1"), "2", &new_names);
        findings.release_names(&new_names);
        assert_eq!(findings, different(1));
    }

    #[test]
    fn only_a_later_and_complete_comparison_closes_a_finding() {
        let verdict_after = |change: fn(&mut VerifyReport)| {
            let mut findings = different(1);
            let mut clean = report(1, 0, "3");
            change(&mut clean);
            findings.record(&clean, "4", &NewNames::new());
            findings.verdict()
        };
        assert_eq!(verdict_after(|_| {}), None);
        let gaps: [fn(&mut VerifyReport); 5] = [
            |report| report.started_at = "1".into(),
            |report| report.order.one_of = 20,
            |report| report.order.definitions_only = true,
            |report| report.tables[0].unsettled = 1,
            |report| report.tables[0].failure = Some("".into()),
        ];
        assert_eq!(gaps.map(verdict_after), [Some(Verdict::Different); 5]);
    }

    #[test]
    fn different_definition_is_closed_only_by_comparing_it_after_the_resync() {
        let scope = JobScope::new(Vec::new(), Selection::default(), [(ALL_TABLES.to_owned(), 3)].into());
        let definitions = |differences: usize, resync_version| {
            let mut report = report(1, 0, "3");
            report.order.definitions_only = true;
            report.resync_version = resync_version;
            report.tables[0].definition_differences = vec![String::new(); differences];
            report
        };
        let mut before = OpenFindings::default();
        before.record(&definitions(1, 2), "2", &NewNames::new());
        before.close_resynchronized(&scope);
        assert_eq!(before.resynchronized(&scope), ["s.t0"]);
        let compared = |mut findings: OpenFindings, differences| {
            findings.replace_resynchronized(&before, &scope, &definitions(differences, 3), "4", &NewNames::new());
            (findings.verdict(), findings.resynchronized(&scope).len())
        };
        assert_eq!(compared(before.clone(), 0), (None, 0));
        assert_eq!(compared(before.clone(), 1), (Some(Verdict::Different), 0));

        let mut found_meanwhile = before.clone();
        found_meanwhile.record(&definitions(1, 2), "3", &NewNames::new());
        assert_eq!(compared(found_meanwhile, 0), (Some(Verdict::Different), 1));
    }

    #[test]
    fn only_a_later_resync_of_the_table_closes_a_finding() {
        let is_closed = |tables, request: &str, version| {
            let mut findings = different(tables);
            assert!(findings.tables.len() <= TABLES_MAX + 1);
            findings.close_resynchronized(&JobScope::new(
                Vec::new(),
                Selection::default(),
                [(request.to_owned(), version)].into(),
            ));
            findings.verdict().is_none()
        };
        assert!(is_closed(1, "s.t0", 3) && is_closed(100, ALL_TABLES, 3));
        assert!(!is_closed(1, "s.t0", 2) && !is_closed(2, "s.t0", 3));
    }
}
