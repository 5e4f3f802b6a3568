//! The rows of `peer status JOB --tables`, and the choice of those that one response carries.

use std::cmp::Reverse;

use peer_replication::apply::TableChanges;
use peer_replication::job::TableCopyState;
use peer_replication::verify::{DatedVerdict, Verdict};
use peer_schema::table::TableKind;
use serde::{Deserialize, Serialize};

use crate::health::summary::JobPhase;

/// Number of rows for `TableRange::Notable`.
pub(crate) const NOTABLE_MAX: usize = 100;
/// Number of rows for `TableRange::After`. Even with the longest names, they fit in a message between peers.
const PAGE_ROWS: usize = 500;
/// Memory for the pages of one list, which is enough for about 30,000 tables.
const LIST_BYTES_MAX: usize = 8 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRow {
    /// `schema.table` on the source.
    pub source: String,
    /// `schema.table` on the target.
    pub target: String,
    /// See [`table_state`].
    pub state: String,
    pub contract: TableKind,
    #[serde(flatten)]
    pub changes: TableChanges,
    /// `None` if no comparison of the table is known.
    pub last_verdict: Option<DatedVerdict>,
    /// Whether the target still lacks rows or indexes of the table.
    pub is_incomplete: bool,
}

impl TableRow {
    /// Estimates the row's memory. Its texts come from another peer, and may be of any length.
    fn bytes(&self) -> usize {
        let verdict = self.last_verdict.as_ref().map_or(0, |last| last.at.len());
        size_of::<Self>() + self.source.len() + self.target.len() + self.state.len() + verdict
    }
}

/// Returns the step of the table's copy while the job is running one, and otherwise what the job does with the table.
pub fn table_state(job: JobPhase, copy: Option<TableCopyState>) -> &'static str {
    match (job, copy) {
        (JobPhase::Copying, Some(copy)) => copy.as_str(),
        (JobPhase::Copying, None) => JobPhase::Streaming.as_str(),
        _ => job.as_str(),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableQuery {
    /// Text that the name on the source or on the target must contain, in any lettercase.
    pub filter: String,
    pub range: TableRange,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableRange {
    /// Tables that differ, then those that are incomplete, then those with the most changes.
    Notable,
    /// The tables whose names on the source follow this one, in order.
    After(String),
    /// The tables with the most changes.
    Busiest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableList {
    /// When the peer began to count changes, in milliseconds since 1970.
    pub since_ms: u64,
    /// Number of tables that match the filter, including those that `tables` omits.
    pub total: usize,
    pub tables: Vec<TableRow>,
}

impl TableList {
    pub fn select(mut tables: Vec<TableRow>, query: &TableQuery, since_ms: u64) -> Self {
        let filter = query.filter.to_lowercase();
        tables.retain(|row| {
            [&row.source, &row.target]
                .iter()
                .any(|name| name.to_lowercase().contains(&filter))
        });
        let total = tables.len();
        tables.sort_by(|a, b| a.source.cmp(&b.source));
        match &query.range {
            TableRange::Notable => {
                tables.sort_by_key(|row| {
                    let differs = row
                        .last_verdict
                        .as_ref()
                        .is_some_and(|last| last.verdict == Verdict::Different);
                    let is_being_copied = row.is_incomplete && row.state != TableCopyState::Waiting.as_str();
                    Reverse((differs, is_being_copied, row.is_incomplete, row.changes.total()))
                });
                tables.truncate(NOTABLE_MAX);
            }
            TableRange::Busiest => {
                tables.sort_by_key(|row| Reverse(row.changes.total()));
                tables.truncate(NOTABLE_MAX);
            }
            TableRange::After(last) => {
                tables.retain(|row| row.source > *last);
                tables.truncate(PAGE_ROWS);
            }
        }
        Self { since_ms, total, tables }
    }

    /// Returns the range of the next page; `None` if the list is complete, or as large as a list may be.
    pub fn next_page(&self) -> Option<TableRange> {
        let has_room = self.tables.iter().map(TableRow::bytes).sum::<usize>() < LIST_BYTES_MAX;
        let last = self.tables.last().filter(|_| has_room && self.tables.len() < self.total)?;
        Some(TableRange::After(last.source.clone()))
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::wire::CONTROL_BYTES_MAX;

    use super::*;

    fn rows(name: impl Fn(usize) -> String) -> Vec<TableRow> {
        let row = |number| TableRow {
            source: name(number),
            target: name(number),
            state: "streaming".into(),
            contract: TableKind::Mirror,
            changes: TableChanges::default(),
            last_verdict: None,
            is_incomplete: false,
        };
        (0..5000).map(row).collect()
    }

    fn select(tables: &[TableRow], filter: &str, range: TableRange) -> TableList {
        let filter = filter.to_owned();
        TableList::select(tables.to_vec(), &TableQuery { filter, range }, 0)
    }

    #[test]
    fn notable_tables_come_first_among_thousands() {
        let mut tables = rows(|number| format!("s.t{number}"));
        tables[4000].changes.updates = 7;
        tables[4001].changes.deletes = 9;
        tables[4002].is_incomplete = true;
        tables[4003].last_verdict = Some(DatedVerdict {
            verdict: Verdict::Different,
            at: String::new(),
        });
        let list = select(&tables, "", TableRange::Notable);
        let names: Vec<&str> = list.tables.iter().map(|row| row.source.as_str()).collect();
        assert_eq!(names[..5], ["s.t4003", "s.t4002", "s.t4001", "s.t4000", "s.t0"]);
        assert_eq!((list.total, names.len()), (5000, NOTABLE_MAX));
        assert_eq!(select(&tables, "", TableRange::Busiest).tables[0].source, "s.t4001");
        assert_eq!(select(&tables, "T499", TableRange::Notable).total, 11);
    }

    #[test]
    fn pages_cover_every_table_once_and_fit_in_a_message() {
        let tables = rows(|number| format!("{}.{}{number}", "\u{1}".repeat(64), "\u{1}".repeat(60)));
        let mut list = select(&tables, "", TableRange::After(String::new()));
        while let Some(range) = list.next_page() {
            let page = select(&tables, "", range);
            assert!(serde_json::to_vec(&page).unwrap().len() < CONTROL_BYTES_MAX);
            list.tables.extend(page.tables);
        }
        assert_eq!(list.tables.len(), tables.len());
    }

    #[test]
    fn p7_oversized_rows_end_the_paging() {
        let mut list = select(&rows(|number| number.to_string()), "", TableRange::Notable);
        assert!(list.next_page().is_some());
        list.tables[0].state = "x".repeat(LIST_BYTES_MAX);
        assert_eq!(list.next_page(), None);
    }

    #[test]
    fn p9_table_of_a_paused_job_is_not_shown_as_copying() {
        let copying = Some(TableCopyState::Copying);
        assert_eq!(table_state(JobPhase::Paused, copying), "paused");
        assert_eq!(table_state(JobPhase::Copying, copying), "copying");
        assert_eq!(table_state(JobPhase::Copying, None), "streaming");
    }
}
