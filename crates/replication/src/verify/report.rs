//! The results of a verification so far, which are reported to operators and used to resume after an interruption.

use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::apply::RowDisplay;
use crate::diagnostic::redactable::Redactable;
use crate::serialization::default_value::is_default;
use crate::verify::outline::OutlineComparison;
use crate::verify::suspects::DifferenceKind;

/// The default number of differing rows that are listed per table. All differing rows are counted.
pub const NAMED: usize = 20;
/// The maximum number of listed rows that can be requested.
pub const NAMED_MAX: usize = 10_000;
/// Maximum characters of all listed rows in a report. The report must fit in a message between peers, along with the results for
/// thousands of tables.
const NAMED_CHARS_MAX: usize = 500 << 10;

/// The session settings for running a report's repair statements: times are in UTC, and changes to parent rows must not cascade.
pub const REPAIR_SESSION: &str = "SET time_zone = '+00:00', foreign_key_checks = 0";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyRequest {
    /// Tables by their source names; empty for all tables of the job.
    pub tables: Vec<TableName>,
    /// One in every `one_of` ranges of each table is read; 1 reads all ranges.
    pub one_of: u64,
    /// Maximum rows per second on each side; 0 for no limit.
    pub rows_per_s: u64,
    pub repair: Repair,
    /// How many differing rows to list per table. `None` for [`NAMED`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// The number of the cut-over that requested this verification; `None` if an operator requested it. It prevents a
    /// cut-over from resuming a verification that it did not start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cutover: Option<u32>,
    /// Identifies the run of `peer copy` that requested this verification. Several tables are then compared at once, each as soon as
    /// it is copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_run: Option<u32>,
    /// Whether to compare only the table definitions and no rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub definitions_only: bool,
    /// Stops the running verification instead of starting one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stop: bool,
    /// Identifies the caller that receives every differing row. The verification runs only as fast as that caller fetches them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<u32>,
    /// Fetches the next part of `export` instead of starting a verification.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fetch: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repair {
    #[default]
    No,
    /// List the statements that would repair the rows, without executing them.
    Dry,
    /// Repair the target by writing the source's rows to it.
    Apply,
}

/// A verification, under way or done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VerifyReport {
    pub order: VerifyRequest,
    pub peer: String,
    /// When the verification began (RFC 3339, UTC).
    pub started_at: String,
    /// When the verification ended, or when the last table's result was recorded. `None` if it has just started.
    pub seen_at: Option<String>,
    /// The job version of the last resync request that the target had begun when the tables were read; 0 if there was none.
    #[serde(skip_serializing_if = "is_default")]
    pub resync_version: u64,
    pub is_done: bool,
    /// Why the verification ended early, if it did.
    pub reason: Option<Redactable>,
    /// The verification ended because the job's sink left the peer. It resumes when requested again.
    pub has_lost_sink: bool,
    /// The tables, in their order.
    pub tables: Vec<TableResult>,
    /// The working tables of online schema changes that the job skips, at most [`NAMED`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped_tables: Vec<String>,
    /// Total characters of the listed rows.
    #[serde(skip_serializing_if = "is_default")]
    pub named_chars: usize,
    /// In the answer to [`VerifyRequest::fetch`], the next part of the export's JSON lines. It may end within a line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub exported: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableResult {
    pub source: String,
    pub target: String,
    /// Rows of the source that were read.
    pub rows: u64,
    /// The number of differing rows, including rows that have since been repaired.
    pub differences: u64,
    /// How many of the differing rows only the source has.
    #[serde(skip_serializing_if = "is_default")]
    pub missing: u64,
    /// How many of the differing rows only the target has.
    #[serde(skip_serializing_if = "is_default")]
    pub extra: u64,
    pub repaired: u64,
    /// Rows that changed so often that they could not be compared.
    pub unsettled: u64,
    /// The differences between the table definitions, one sentence per difference.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub definition_differences: Vec<String>,
    /// See `OutlineComparison::has_extra_columns`.
    #[serde(skip_serializing_if = "is_default")]
    pub has_extra_columns: bool,
    /// See `OutlineComparison::has_retyped_columns`.
    #[serde(skip_serializing_if = "is_default")]
    pub has_retyped_columns: bool,
    /// Harmless differences of the definitions, and the parts that were not compared.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub definition_notes: Vec<String>,
    /// The first rows that differ.
    pub named: Vec<ListedDifference>,
    pub is_done: bool,
    /// Why the table was skipped: the reason why its rows are allowed to differ. `None` if they must be equal.
    pub left_out: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub extra_rows: ExtraRows,
    /// Why the table's comparison ended early, if it did.
    pub failure: Option<Redactable>,
    /// Where the comparison resumes after an interruption. `None` for the first row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<Key>,
}

/// Which of the rows that only the target has count as differences. This follows from what the job owns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExtraRows {
    #[default]
    All,
    /// Those that match the table's `where`.
    InFilter,
    None,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedDifference {
    /// The row's key in readable form; empty for a keyless table.
    pub key: String,
    pub kind: DifferenceKind,
    pub rows: u64,
    /// The SQL statement that repairs the row on the target, truncated if long. `None` if not requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// The differing columns, if the row exists on both sides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<ColumnDifference>,
    /// The leading columns of a row that only one side has. Set for the first [`NAMED`] rows of a table with [`Repair::Dry`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<RowDisplay>,
}

/// A column that differs, with its values as `peer conflicts` shows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnDifference {
    /// Its name on the target.
    pub column: String,
    pub source: Value,
    pub target: Value,
}

impl TableResult {
    pub fn count(&mut self, kind: DifferenceKind, rows: u64) {
        self.differences += rows;
        match kind {
            DifferenceKind::Missing => self.missing += rows,
            DifferenceKind::Extra => self.extra += rows,
            DifferenceKind::Different => {}
        }
    }

    /// Whether the comparison read everything that it set out to read.
    pub fn is_complete(&self) -> bool {
        self.is_done && self.left_out.is_none() && self.failure.is_none() && self.unsettled == 0
    }
}

impl VerifyRequest {
    /// Whether all rows of the chosen tables are to be compared.
    pub fn reads_all_rows(&self) -> bool {
        self.one_of <= 1 && !self.definitions_only
    }
}

impl ListedDifference {
    fn chars(&self) -> usize {
        let columns = self.columns.iter().map(|found| {
            let values = [&found.source, &found.target].map(|value| value.as_str().map_or(20, str::len));
            found.column.len() + values[0] + values[1] + 40
        });
        let values = self.values.iter().flat_map(|row| &row.0);
        let values = values.map(|(column, value)| column.len() + value.as_str().map_or(20, str::len) + 6);
        self.key.len() + self.statement.as_ref().map_or(0, String::len) + columns.chain(values).sum::<usize>() + 60
    }
}

impl VerifyReport {
    /// Returns how many more rows of a table can be listed.
    pub fn remaining_capacity(&self, table: usize) -> usize {
        match self.named_chars {
            NAMED_CHARS_MAX.. => 0,
            _ => self
                .order
                .limit
                .unwrap_or(NAMED)
                .saturating_sub(self.tables[table].named.len()),
        }
    }

    /// Counts a table's differing rows, and lists them if there is room.
    pub fn add(&mut self, table: usize, mut difference: ListedDifference) {
        let result = &mut self.tables[table];
        result.count(difference.kind, difference.rows);
        if result.named.len() >= NAMED {
            difference.values = None;
        }
        if self.remaining_capacity(table) > 0 {
            self.named_chars += difference.chars();
            self.tables[table].named.push(difference);
        }
    }

    /// Returns a shortened report for a running verification. Long lists of rows are sent only at the end, not in reply to
    /// every progress request.
    #[must_use]
    pub fn progress_only(mut self) -> Self {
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

    /// Records the differences in a table's definition, up to the report's size limit.
    pub fn set_definition(&mut self, table: usize, mut found: OutlineComparison) {
        if self.named_chars >= NAMED_CHARS_MAX {
            found.differences.truncate(1);
            found.differences.fill("the definitions differ".to_owned());
            found.notes.clear();
        }
        self.named_chars += found.differences.iter().chain(&found.notes).map(String::len).sum::<usize>();
        let result = &mut self.tables[table];
        result.definition_differences = found.differences;
        result.definition_notes = found.notes;
        result.has_extra_columns = found.has_extra_columns;
        result.has_retyped_columns = found.has_retyped_columns;
        result.failure = found.failure.map(Redactable::from);
    }

    pub fn differing_definitions(&self) -> usize {
        self.tables
            .iter()
            .filter(|table| !table.definition_differences.is_empty())
            .count()
    }

    /// Whether the comparison has gone through all rows of all tables of the job.
    pub fn is_full_pass(&self) -> bool {
        self.is_done && !self.tables.is_empty() && self.order.tables.is_empty() && self.order.reads_all_rows()
    }

    /// Rows of the source that were read, in all tables.
    pub fn rows(&self) -> u64 {
        self.tables.iter().map(|table| table.rows).sum()
    }
}
