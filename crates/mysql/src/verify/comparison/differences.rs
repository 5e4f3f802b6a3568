//! Reports the rows that `comparison` has found to differ.
//!
//! Digests show only that a row differs. This module reads the row from both sides, drops the differences that are merely
//! apparent, and describes the rest.

use std::collections::HashMap;
use std::ops::Range;

use data_encoding::HEXLOWER;
use peer_flow::error::FlowError;
use peer_replication::apply::RowDisplay;
use peer_replication::diagnostic::Disposition;
use peer_replication::verify::{
    ColumnDifference, DifferenceKind, KEYS_MAX, ListedDifference, Repair, RowDifference, RowsRequest, RowsResponse,
};
use peer_schema::json::stored_text;
use peer_schema::row::key::key_of;
use peer_schema::row::{Key, Row, RowLayout};
use peer_schema::table::TableSchema;

use crate::error::Error;
use crate::sink::conflicts::row_display;
use crate::verify::comparison::key_text::key_text;
use crate::verify::comparison::ranges::{ComparedSide, TableComparison};
use crate::verify::export::{ExportedRow, ExportedValues};
use crate::verify::row_repair::RepairSql;

/// Maximum bytes of differing rows that are read from one side at once.
const ROWS_BYTES_MAX: usize = 8 << 20;

/// Maximum length of a repair statement that is included in a report.
const STATEMENT_BYTES_MAX: usize = 4000;

#[derive(Clone, Debug)]
struct DifferingRow {
    /// For a keyless table, the number of copies on the source and on the target.
    copies: Option<(u64, u64)>,
    /// The row on the target; `None` if it is missing.
    target: Option<Row>,
    /// The expected row, from the source; `None` if the row should not exist.
    source: Option<Row>,
}

/// Details of a differing row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct RowOutcome {
    /// The columns that differ, if the row exists on both sides.
    columns: Vec<ColumnDifference>,
    /// The SQL that repairs the row, or the reason why there is none. `None` if it was not requested.
    statement: Option<String>,
    /// The leading columns, if only one side has the row.
    excerpt: Option<RowDisplay>,
    exported: Option<ExportedValues>,
}

/// A row on one side (`None` if it does not exist), or the reason why it cannot be read.
type FoundRow = Result<Option<Row>, String>;

type DifferingRows = Vec<Result<DifferingRow, SkipReason>>;

/// The reason why a differing row is not handled.
enum SkipReason {
    /// The row cannot be read from one side.
    Unreadable(String),
    /// The other side has the row under a key that the server treats as equal, and that row is handled instead.
    OtherHalf,
    /// The row differs only in the spelling of JSON text.
    SameValues,
}

impl TableComparison<'_> {
    /// Reports and counts all these differences.
    pub(super) async fn handle_all(&mut self, differences: &[RowDifference]) -> Result<(), FlowError> {
        let mut rest = differences;
        while !rest.is_empty() {
            let settled = self.handle_differences(rest).await?;
            rest = &rest[settled..];
        }
        Ok(())
    }

    /// Reports and counts rows that differ. Returns how many it handled, which may be fewer than
    /// all if the rows are large.
    async fn handle_differences(&mut self, differences: &[RowDifference]) -> Result<usize, FlowError> {
        let (repair, room) = {
            let report = self.args.report.borrow();
            (report.order.repair, report.remaining_capacity(self.at))
        };
        // If the report has no room to list more rows, they are only counted, so their contents need not be read, unless
        // they are exported or JSON text may differ in spelling alone.
        let outcomes = if room == 0 && self.args.export.is_none() && !self.target.digester().has_json_text() {
            vec![Some(RowOutcome::default()); differences.len()]
        } else {
            self.outcomes(&differences[..differences.len().min(KEYS_MAX)], repair).await?
        };
        self.abort_if_recopied().await?;
        let settled = outcomes.len();
        let mut exported = Vec::new();
        for (found, outcome) in differences.iter().zip(outcomes) {
            let Some(outcome) = outcome else { continue };
            let exists = !outcome.columns.is_empty();
            let difference = ListedDifference {
                key: found.key.as_ref().map_or_else(String::new, |key| key_text(&self.table, key)),
                kind: if exists { DifferenceKind::Different } else { found.kind },
                rows: found.count,
                statement: outcome.statement.filter(|sql| !sql.is_empty()),
                columns: outcome.columns,
                values: outcome.excerpt,
            };
            if let Some(values) = outcome.exported {
                exported.push(ExportedRow {
                    table: self.table.name.to_string(),
                    key: difference.key.clone(),
                    kind: difference.kind,
                    rows: difference.rows,
                    values,
                });
            }
            self.add(difference);
        }
        if let Some(export) = &self.args.export {
            export.write(&exported).await?;
        }
        Ok(settled)
    }

    /// Returns the outcomes for the first differences: at least one, but not all if the rows are large. An entry is `None` if
    /// another difference covers the same row. For example, the server may treat `a` on the source and `A` on the target as the
    /// same key.
    async fn outcomes(&mut self, differences: &[RowDifference], repair: Repair) -> Result<Vec<Option<RowOutcome>>, FlowError> {
        let rows = if self.table.key.is_some() {
            self.differing_rows(differences).await?
        } else {
            self.differing_counts(differences).await?
        };
        let sql = RepairSql::new(self.table.on_target(), self.target.digester().flavor());
        let is_exported = self.args.export.is_some();
        let outcome = |row: Result<DifferingRow, SkipReason>| match row {
            Ok(row) => describe_row(&sql, &row, repair, is_exported).map(Some),
            Err(SkipReason::OtherHalf | SkipReason::SameValues) => Ok(None),
            Err(SkipReason::Unreadable(reason)) => Ok(Some(RowOutcome {
                statement: (repair != Repair::No).then(|| format!("-- not shown: {reason}")),
                exported: is_exported.then(|| ExportedValues {
                    error: Some(reason),
                    ..ExportedValues::default()
                }),
                ..RowOutcome::default()
            })),
        };
        Ok(rows.into_iter().map(outcome).collect::<Result<_, _>>()?)
    }

    /// Reads the differing rows from both sides. For each difference, returns either the row or the reason why it cannot be
    /// handled.
    async fn differing_rows(&mut self, differences: &[RowDifference]) -> Result<DifferingRows, FlowError> {
        let keys: Vec<Key> = differences.iter().filter_map(|found| found.key.clone()).collect();
        // The target is read first, so that a later write of the job is not mistaken for the row's old state.
        let target = self.contents(ComparedSide::Target, &keys).await?;
        let source = self.contents(ComparedSide::Source, &keys[..target.len()]).await?;
        let on_target = self.table.owned_part(None);
        let layout = RowLayout::new(&on_target);
        let row = |((found, target), source): ((&RowDifference, FoundRow), FoundRow)| {
            let has_other_key = |row: &Row| key_of(&on_target, &layout, row).is_ok_and(|key| key != found.key);
            // If the servers may disagree on which keys are equal, only identical keys identify the same row.
            let is_same_row = |row: &Row| self.has_same_order || !has_other_key(row);
            let target = target.map_err(SkipReason::Unreadable)?.filter(is_same_row);
            let source = source.map_err(SkipReason::Unreadable)?.filter(is_same_row);
            if let (Some(source), Some(target)) = (&source, &target)
                && differs_in_spelling(&on_target, &layout, source, target)
            {
                return Err(SkipReason::SameValues);
            }
            if found.kind == DifferenceKind::Extra && source.as_ref().is_some_and(has_other_key) {
                return Err(SkipReason::OtherHalf);
            }
            Ok(DifferingRow {
                copies: None,
                target,
                source,
            })
        };
        Ok(differences.iter().zip(target).zip(source).map(row).collect())
    }

    /// Like `differing_rows`, but for a keyless table.
    async fn differing_counts(&mut self, differences: &[RowDifference]) -> Result<DifferingRows, FlowError> {
        let mut rows = Vec::with_capacity(differences.len());
        for found in differences {
            let question = RowsRequest::Alike(found.digest.clone());
            let target = self.target.digester().answer(&question).await?;
            let source = match self.ask(question).await {
                Err(error) if error.disposition() == Disposition::Fatal => {
                    rows.push(Err(SkipReason::Unreadable(error.message().reveal().to_owned())));
                    continue;
                }
                answer => answer?,
            };
            let count = |answer: &RowsResponse| answer.rows.first().map_or(0, |row| row.count);
            rows.push(Ok(DifferingRow {
                copies: Some((count(&source), count(&target))),
                target: rows_of(&target.contents)?.pop(),
                source: rows_of(&source.contents)?.pop(),
            }));
        }
        Ok(rows)
    }

    /// Reads the rows with these keys from one side. If the rows are large, the result covers only the first few keys.
    async fn contents(&mut self, side: ComparedSide, keys: &[Key]) -> Result<Vec<FoundRow>, FlowError> {
        let mut found: Vec<FoundRow> = vec![Ok(None); keys.len()];
        // This is a stack: the next range is the last element.
        let mut open: Vec<Range<usize>> = (0..keys.len())
            .step_by(KEYS_MAX)
            .map(|from| from..keys.len().min(from + KEYS_MAX))
            .rev()
            .collect();
        let mut bytes = 0;
        let on_target = self.table.owned_part(None);
        let layout = RowLayout::new(&on_target);
        while let Some(some) = open.pop() {
            if bytes > ROWS_BYTES_MAX {
                found.truncate(some.start.max(1));
                break;
            }
            let question = RowsRequest::Contents(keys[some.clone()].to_vec());
            let answer = match self.ask_side(side, question).await {
                // One unreadable row, such as a row too large for a message, fails the whole request. Split the range to isolate
                // it, so that the other rows can still be read.
                Err(error) if error.disposition() == Disposition::Fatal => {
                    if some.len() == 1 {
                        found[some.start] = Err(error.message().reveal().to_owned());
                    } else {
                        let middle = some.start + some.len() / 2;
                        open.extend([middle..some.end, some.start..middle]);
                    }
                    continue;
                }
                answer => answer?,
            };
            let mut rows = rows_of(&answer.contents)?;
            bytes += rows.iter().map(|row| row.0.len()).sum::<usize>();
            if some.len() == 1 {
                found[some.start] = Ok(rows.pop());
                continue;
            }
            let mut by_key = HashMap::with_capacity(rows.len());
            for row in rows {
                let key = key_of(&on_target, &layout, &row);
                let key = key.map_err(|error| FlowError::out_of_order(error.to_string(), "a row with a key"))?;
                by_key.insert(key, row);
            }
            for at in some.clone() {
                found[at] = Ok(by_key.remove(&Some(keys[at].clone())));
            }
            if !by_key.is_empty() {
                // Some rows came back under a key that differs in bytes from the requested key but compares as equal, as with `a`
                // and `A`. Request the unmatched keys one at a time to find out which row belongs to which key.
                open.extend(some.rev().filter(|at| found[*at] == Ok(None)).map(|at| at..at + 1));
            }
        }
        Ok(found)
    }
}

/// Builds the report entry for a differing row.
fn describe_row(sql: &RepairSql, row: &DifferingRow, repair: Repair, is_exported: bool) -> Result<RowOutcome, Error> {
    let pair = (row.target.as_ref(), row.source.as_ref());
    let statement = match (row.copies, repair) {
        (_, Repair::No) => None,
        (None, _) => Some(sql.text(pair)?),
        (Some((source, target)), _) => {
            let row = row.source.as_ref().or(row.target.as_ref());
            Some(match source.cmp(&target) {
                std::cmp::Ordering::Equal => String::new(),
                std::cmp::Ordering::Greater => repeated(sql.text((None, row))?, source - target),
                std::cmp::Ordering::Less => repeated(sql.text((row, None))?, target - source),
            })
        }
    };
    let unmatched = match row.copies {
        None => row.source.as_ref().xor(row.target.as_ref()),
        Some(_) => row.source.as_ref().or(row.target.as_ref()),
    };
    let in_full = |row: &Row| row_display::in_full(sql.table(), row);
    Ok(RowOutcome {
        excerpt: unmatched
            .filter(|_| repair == Repair::Dry)
            .map(|row| row_display::excerpt(sql.table(), row)),
        exported: is_exported.then(|| ExportedValues {
            source: row.source.as_ref().map(in_full),
            target: row.target.as_ref().map(in_full),
            error: None,
        }),
        columns: match row.copies {
            None => sql.differences(pair),
            Some(_) => Vec::new(),
        },
        statement: statement.map(display_statement),
    })
}

fn repeated(statement: String, rows: u64) -> String {
    if rows == 1 {
        statement
    } else {
        format!("/* {rows} times */ {statement}")
    }
}

/// Returns the statement for display, unless it is too long. It is never truncated, because a partial statement would be unsafe
/// to run.
fn display_statement(statement: String) -> String {
    if statement.len() <= STATEMENT_BYTES_MAX {
        return statement;
    }
    format!(
        "/* {} bytes, too long to be shown; `--repair apply` writes this row */",
        statement.len()
    )
}

/// Whether the digests of a row differ only because the target spells a JSON document differently. Generated columns are not
/// read, so they cannot be ruled out as a cause if the table has any.
fn differs_in_spelling(table: &TableSchema, layout: &RowLayout, source: &Row, target: &Row) -> bool {
    let (Ok(expected), Ok(found)) = (layout.values(source), layout.values(target)) else {
        return false;
    };
    let mut is_respelled = false;
    for at in (0..table.columns.len()).filter(|at| table.is_compared(*at)) {
        let (column, expected, found) = (&table.columns[at], expected[at], found[at]);
        if column.is_generated || !stored_text::is_same_in(column, expected, found) {
            return false;
        }
        is_respelled |= expected != found && expected.map(stored_text::of) != found.map(stored_text::of);
    }
    is_respelled
}

/// Decodes the hex-encoded rows of an answer.
///
/// # Errors
/// A row is not valid hex.
fn rows_of(contents: &[String]) -> Result<Vec<Row>, FlowError> {
    let row = |hex: &String| HEXLOWER.decode(hex.as_bytes()).map(|bytes| Row(bytes.into()));
    let rows = contents.iter().map(row).collect::<Result<_, _>>();
    rows.map_err(|error| FlowError::out_of_order(error.to_string(), "rows in hex"))
}
