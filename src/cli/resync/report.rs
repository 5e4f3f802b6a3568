//! The text of `peer resync`: what it would change, and what it has changed.

use std::cmp::Reverse;
use std::fmt::Write;
use std::path::Path;

use itertools::Itertools;
use peer_replication::job::TableProgress;
use peer_replication::stream::ResyncCounts;
use peer_replication::verify::{DifferenceKind, ListedDifference, TableResult, Verdict, VerifyRequest};
use peer_schema::printable::one_line;
use peer_schema::sql::name::TableName;

use crate::commands::inspect::conflicts::value_text;
use crate::commands::inspect::status::StatusView;
use crate::commands::inspect::verify::{VerifyView, describe_result};
use crate::commands::text::{LIST_MAX, WIDTH_DEFAULT, count, plural, write_wrapped};

/// Rows shown per table, for each kind of change.
const EXAMPLES_MAX: usize = 3;

/// Summarizes a finished resynchronization of the `requested` tables, or of all tables if there are none.
pub(super) fn summary(status: &StatusView, requested: &[String]) -> String {
    if status.copy.tables_detail.is_empty() {
        // The sink has ended or is restarting, or the answering peer has no direct link to it.
        return format!(
            "{} has finished the resynchronization, but this peer cannot confirm which tables it covered.",
            status.name
        );
    }
    let is_requested = |table: &&TableProgress| requested.is_empty() || requested.contains(&source_name(table));
    let mut tables: Vec<_> = status.copy.tables_detail.iter().filter(is_requested).collect();
    let mut total = ResyncCounts::default();
    for table in &tables {
        total.add(changed_rows(table));
    }
    let mut text = format!(
        "{} has resynchronized {}: {}.",
        status.name,
        plural(tables.len() as u64, "table"),
        counts_text(total)
    );
    if tables.len() == 1 {
        return text;
    }
    tables.retain(|table| changed_rows(table) != ResyncCounts::default());
    tables.sort_by_key(|table| Reverse(changed_rows(table).written + changed_rows(table).deleted));
    for table in tables.iter().take(LIST_MAX) {
        let _ = write!(text, "\n  {}: {}", source_name(table), counts_text(changed_rows(table)));
    }
    if tables.len() > LIST_MAX {
        let _ = write!(text, "\n  and {} more", tables.len() - LIST_MAX);
    }
    text
}

pub(super) fn source_name(table: &TableProgress) -> String {
    TableName::new(&table.schema, &table.table).to_string()
}

/// If the table had to be copied, all of its rows were written.
fn changed_rows(table: &TableProgress) -> ResyncCounts {
    table.resync.unwrap_or(ResyncCounts {
        written: table.rows,
        ..ResyncCounts::default()
    })
}

fn counts_text(counts: ResyncCounts) -> String {
    let mut text = format!("{} written, {} deleted", plural(counts.written, "row"), count(counts.deleted));
    if counts.left > 0 {
        let _ = write!(text, ", {} kept that the job does not own", count(counts.left));
    }
    text
}

/// Describes what a resynchronization would change. `output` is the file that has all differing rows.
pub(super) fn preview(view: &VerifyView, output: Option<&Path>) -> String {
    let mut text = format!("{}\n", view.progress());
    let Some(report) = &view.report else { return text };
    for table in &report.tables {
        if Verdict::of_table(table, &report.order) != Verdict::Equal {
            write_table(&mut text, table, &report.order);
        }
    }
    if let Some(reason) = &report.reason {
        write_wrapped(
            &mut text,
            "ended",
            &format!("{reason}; run the same command to continue"),
            WIDTH_DEFAULT,
        );
    }
    text.push_str("\nNothing was changed.");
    if let Some(path) = output {
        let _ = write!(text, " The rows counted above are in {}.", path.display());
    } else if report.differences() > 0 {
        text.push_str(" To save every differing row, add `--output FILE`.");
    }
    text.push('\n');
    text
}

fn write_table(text: &mut String, table: &TableResult, request: &VerifyRequest) {
    let updated = table.differences.saturating_sub(table.missing + table.extra);
    if table.differences == 0 {
        let _ = writeln!(text, "\n{}: {}", table.source, describe_result(table, request));
    } else {
        let _ = writeln!(
            text,
            "\n{}: {} to insert, {updated} to update, {} to delete",
            table.source, table.missing, table.extra
        );
        if !table.is_complete() {
            write_wrapped(text, "  note", &describe_result(table, request), WIDTH_DEFAULT);
        }
    }
    for difference in &table.definition_differences {
        write_wrapped(text, "  schema", difference, WIDTH_DEFAULT);
    }
    for (kind, label) in [
        (DifferenceKind::Missing, "  insert"),
        (DifferenceKind::Different, "  update"),
        (DifferenceKind::Extra, "  delete"),
    ] {
        for row in table.named.iter().filter(|row| row.kind == kind).take(EXAMPLES_MAX) {
            write_wrapped(text, label, &one_line(&row_text(row)), WIDTH_DEFAULT);
        }
    }
}

/// Formats a row as `id=7, name='Ann'`, or an update as `id=7: name 'old' -> 'new'`.
fn row_text(row: &ListedDifference) -> String {
    let mut text = match &row.values {
        Some(values) => values
            .0
            .iter()
            .map(|(column, value)| format!("{column}={}", value_text(value)))
            .join(", "),
        None => row.key.clone(),
    };
    if !row.columns.is_empty() {
        let mut changes = row.columns.iter().map(|change| {
            format!(
                "{} {} -> {}",
                change.column,
                value_text(&change.target),
                value_text(&change.source)
            )
        });
        let _ = write!(text, ": {}", changes.join(", "));
    }
    if row.rows > 1 {
        let _ = write!(text, " ({} times)", row.rows);
    }
    text
}
