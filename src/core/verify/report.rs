//! What a verification found so far: its answer to operators, and what it goes on from after an interruption.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::core::redactable::Redactable;
use crate::core::row::change::Key;
use crate::core::table::schema::TableName;
use crate::core::verify::outline::OutlineComparison;
use crate::core::verify::suspects::DifferenceKind;

/// Differing rows of each table that are named unless more are asked for. All are counted.
pub(crate) const NAMED: usize = 20;
/// The most that can be asked for.
pub(crate) const NAMED_MAX: usize = 10_000;
/// Characters of all named rows of a report: it has to fit a message between peers, beside what it says of thousands of tables.
const NAMED_CHARS_MAX: usize = 500 << 10;

/// What a session needs in which an operator runs the statements of a report: times are in UTC, and rows that other tables refer to must not take
/// those with them.
pub(crate) const REPAIR_SESSION: &str = "SET time_zone = '+00:00', foreign_key_checks = 0";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyOrder {
    /// Tables by their names on the source; empty for all of the job.
    pub tables: Vec<TableName>,
    /// One of so many ranges of each table is read; 1 for all.
    pub one_of: u64,
    /// The most rows per second on each side; 0 for no limit.
    pub rows_per_s: u64,
    pub repair: Repair,
    /// Rows that differ to name of each table. `None` for [`NAMED`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// The number of the cut-over that asks, so that it goes on with nobody else's comparison. `None` if an operator asks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cutover: Option<u32>,
    /// Compares no rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub definitions_only: bool,
    /// Ends the comparison that runs, instead of starting one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repair {
    #[default]
    No,
    /// The statements that would make them right are named too.
    Dry,
    /// The target gets the rows of the source.
    Apply,
}

/// A verification, under way or done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerifyReport {
    pub order: VerifyOrder,
    pub peer: String,
    /// When it began, RFC 3339 UTC.
    pub started_at: String,
    /// When it ended, or the last table was written down. `None` if it has just begun.
    pub seen_at: Option<String>,
    pub is_done: bool,
    /// Why it ended early. `None` if it did not.
    pub reason: Option<Redactable>,
    /// It ended because the job's sink was no longer on that peer: asked for again, it goes on.
    pub has_lost_sink: bool,
    /// The tables, in their order.
    pub tables: Vec<TableResult>,
    /// Characters of the rows that are named.
    #[serde(skip_serializing_if = "is_zero")]
    pub named_chars: usize,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the form that serde asks for")]
fn is_zero(number: &usize) -> bool {
    *number == 0
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableResult {
    pub source: String,
    pub target: String,
    /// Rows of the source that were read.
    pub rows: u64,
    /// Rows that differ, or did before they were repaired.
    pub differences: u64,
    pub repaired: u64,
    /// Rows that changed so often that they could not be compared.
    pub unsettled: u64,
    /// How the definitions differ, a sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub definition_differences: Vec<String>,
    /// Harmless differences of the definitions, and the parts that were not compared.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub definition_notes: Vec<String>,
    /// The first rows that differ.
    pub named: Vec<NamedDifference>,
    pub is_done: bool,
    /// Why its rows need not be equal, so that they are not compared. `None` if they must be.
    pub left_out: Option<String>,
    /// Why its comparison ended early. `None` if it did not.
    pub failure: Option<Redactable>,
    /// Where the comparison goes on after an interruption. `None` if at the first row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<Key>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedDifference {
    /// Its key as people write it; empty for a table without a key.
    pub key: String,
    pub kind: DifferenceKind,
    pub rows: u64,
    /// What makes it right, as SQL for the target, cut if it is long. `None` if that was not asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// The columns that differ, of a row that is on both sides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<ColumnDifference>,
}

/// A column that differs, with its values as `peer conflicts` shows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnDifference {
    /// Its name on the target.
    pub column: String,
    pub source: Value,
    pub target: Value,
}

impl NamedDifference {
    fn chars(&self) -> usize {
        let columns = self.columns.iter().map(|found| {
            let values = [&found.source, &found.target].map(|value| value.as_str().map_or(20, str::len));
            found.column.len() + values[0] + values[1] + 40
        });
        self.key.len() + self.statement.as_ref().map_or(0, String::len) + columns.sum::<usize>() + 60
    }
}

impl VerifyReport {
    /// Returns how many more rows of a table are named.
    pub fn room(&self, table: usize) -> usize {
        match self.named_chars {
            NAMED_CHARS_MAX.. => 0,
            _ => self
                .order
                .limit
                .unwrap_or(NAMED)
                .saturating_sub(self.tables[table].named.len()),
        }
    }

    /// Counts rows of a table that differ, and names them if there is room.
    pub fn add(&mut self, table: usize, difference: NamedDifference) {
        self.tables[table].differences += difference.rows;
        if self.room(table) > 0 {
            self.named_chars += difference.chars();
            self.tables[table].named.push(difference);
        }
    }

    /// The report of a comparison that runs: many names are told when it has ended, and not at each question how far it is.
    #[must_use]
    pub fn of_progress(mut self) -> Self {
        self.tables.iter_mut().for_each(|table| table.named.truncate(NAMED));
        self
    }

    /// Rows that differ and were not repaired, in all tables.
    pub fn differences(&self) -> u64 {
        self.tables
            .iter()
            .map(|table| table.differences - table.repaired.min(table.differences))
            .sum()
    }

    /// Records how the definitions of a table differ, as far as there is room.
    pub(crate) fn set_definition(&mut self, table: usize, mut found: OutlineComparison) {
        if self.named_chars >= NAMED_CHARS_MAX {
            found.differences.truncate(1);
            found.differences.fill("the definitions differ".to_owned());
            found.notes.clear();
        }
        self.named_chars += found.differences.iter().chain(&found.notes).map(String::len).sum::<usize>();
        let result = &mut self.tables[table];
        (result.definition_differences, result.definition_notes) = (found.differences, found.notes);
    }

    pub fn differing_definitions(&self) -> usize {
        self.tables
            .iter()
            .filter(|table| !table.definition_differences.is_empty())
            .count()
    }

    /// Tables of which some or all rows could not be compared.
    pub fn incomplete_tables(&self) -> usize {
        let is_incomplete = |table: &&TableResult| table.left_out.is_some() || table.failure.is_some() || table.unsettled > 0;
        self.tables.iter().filter(is_incomplete).count()
    }

    /// Whether it has read every comparable row of the job, and all of them and all definitions are equal or were repaired.
    pub fn proves_equal(&self) -> bool {
        let is_whole = self.is_done && self.order.tables.is_empty() && self.order.one_of <= 1 && !self.order.definitions_only;
        let is_compared = |table: &TableResult| table.failure.is_none() && table.unsettled == 0;
        is_whole && self.differences() == 0 && self.differing_definitions() == 0 && self.tables.iter().all(is_compared)
    }

    /// Rows of the source that were read, in all tables.
    pub fn rows(&self) -> u64 {
        self.tables.iter().map(|table| table.rows).sum()
    }
}
