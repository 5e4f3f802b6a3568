//! Queries that make the server read the index pages that an effect is about to write
//! (docs/algorithms/fenced-commit.md#read-ahead).
//!
//! They take no row locks, and their results are ignored. A page that they miss is read by the write itself.

use itertools::Itertools;
use peer_replication::apply::TableEffect;
use peer_schema::definition::{Index, IndexKind};
use peer_schema::quote;
use peer_schema::row::image::PartialRow;
use peer_schema::row::{Change, Row};
use peer_schema::table::TargetTable;

use crate::error::Error;
use crate::sink::rows::literal;
use crate::sink::rows::statement::{StatementLimits, TableSql};
use crate::sink::rows::statement_template::by_key;

/// The server aborts a query after this long, so that a bad plan or a lock cannot hold up the writer.
const QUERY_TIMEOUT_MS: u32 = 3_000;
/// An effect is not read beyond this many rows. Only updates that may swap unique values exceed a slice.
const ROWS_MAX: usize = 256;
const ONE_STATEMENT: StatementLimits = StatementLimits {
    rows: ROWS_MAX,
    bytes: usize::MAX,
};

/// A change, as far as its images show it.
#[derive(Clone, Copy)]
enum RowChange<'a> {
    Insert(&'a Row),
    Update(&'a Row, &'a Row),
    Patch(&'a Row, &'a PartialRow),
    Delete(&'a Row),
}

impl<'a> RowChange<'a> {
    fn partial(before: &'a PartialRow, after: Option<&'a PartialRow>) -> Self {
        after.map_or(Self::Delete(&before.row), |after| Self::Patch(&before.row, after))
    }

    fn new(change: &'a Change) -> Self {
        match change {
            Change::Insert { after, .. } => Self::Insert(after),
            Change::Update { before, after, .. } => Self::Update(before, after),
            Change::Delete { before, .. } => Self::Delete(before),
            Change::Partial { before, after, .. } => Self::partial(before, after.as_ref()),
            Change::Cascade(change) => Self::new(change),
        }
    }

    /// Returns an image that has the key.
    fn keyed(self) -> &'a Row {
        match self {
            Self::Insert(row) | Self::Update(row, _) | Self::Patch(row, _) | Self::Delete(row) => row,
        }
    }
}

/// Returns the queries for an effect; none if the table has no key.
///
/// # Errors
/// A row does not match the table's definition.
pub(crate) fn queries(sql: &TableSql, effect: &TableEffect) -> Result<Vec<String>, Error> {
    let table = &sql.table().schema;
    let Some(key) = &table.key else { return Ok(Vec::new()) };
    let changes: Vec<RowChange<'_>> = (effect.deletes.iter().map(RowChange::Delete))
        .chain(effect.updates.iter().map(|(before, after)| RowChange::Update(before, after)))
        .chain(
            effect
                .partials
                .iter()
                .map(|(before, after)| RowChange::partial(before, after.as_ref())),
        )
        .chain(effect.inserts.iter().map(RowChange::Insert))
        .chain(effect.in_order.iter().map(RowChange::new))
        .take(ROWS_MAX)
        .collect();
    let keyed: Vec<&Row> = changes.iter().map(|change| change.keyed()).collect();
    let mut queries = Vec::from_iter(rows_by_key(sql, &keyed)?);
    for index in table.definition.indexes.iter().filter(|index| index.name != key.index) {
        if let Some(columns) = searchable_columns(table, index) {
            // The server does not search a unique index by the key that follows its columns, so it would scan all NULL entries.
            let (appended, equals) = match index.kind {
                IndexKind::Unique => (&[][..], " = "),
                _ => (&key.columns[..], " <=> "),
            };
            let entry: Vec<usize> = columns.iter().chain(appended).copied().unique().collect();
            let index = SecondaryIndex {
                sql,
                hint: format!("FORCE INDEX ({})", quote::identifier(&index.name)),
                columns,
                entry,
                equals,
            };
            queries.extend(index.queries(&changes)?);
        }
    }
    let limited = |from: String| sql.flavor().time_limited(QUERY_TIMEOUT_MS, &format!("COUNT(*) FROM {from}"));
    Ok(queries.into_iter().map(limited).collect())
}

/// Returns `table FORCE INDEX (…) WHERE …` for the keys of these rows; `None` if there are none.
fn rows_by_key(sql: &TableSql, rows: &[&Row]) -> Result<Option<String>, Error> {
    let table = &sql.table().schema;
    let key = table.key.iter().flat_map(|key| &key.columns);
    let template = by_key(
        table,
        "read",
        sql.quoted_name(),
        &key.map(|at| sql.quoted_column(*at)).join(","),
    );
    let statements = sql.rows(rows.iter().copied(), ONE_STATEMENT, &template)?;
    Ok(statements.into_iter().next().map(|statement| statement.sql))
}

/// Returns the columns of a B-tree index whose entries can be found from a row image.
fn searchable_columns(table: &TargetTable, index: &Index) -> Option<Vec<usize>> {
    if !matches!(index.kind, IndexKind::Plain | IndexKind::Unique) || index.is_invisible || index.is_hash() {
        return None;
    }
    let position = |name: &&str| (table.columns.iter()).position(|column| column.name == *name && !column.is_generated);
    index.whole_columns()?.iter().map(position).collect()
}

struct SecondaryIndex<'a> {
    sql: &'a TableSql,
    hint: String,
    columns: Vec<usize>,
    /// The columns that identify an entry.
    entry: Vec<usize>,
    /// The operator that compares them.
    equals: &'static str,
}

impl SecondaryIndex<'_> {
    /// Returns the FROM clauses that find the entries that the changes remove, and the places of those that they add.
    fn queries(&self, changes: &[RowChange<'_>]) -> Result<Vec<String>, Error> {
        let mut removed = Vec::new();
        let mut added = Vec::new();
        for change in changes {
            match *change {
                RowChange::Insert(after) => added.push(self.condition(after)?),
                RowChange::Delete(before) => removed.push(before),
                RowChange::Update(before, after) => {
                    let old = self.sql.split(before)?;
                    let new = self.sql.split(after)?;
                    if self.entry.iter().any(|at| old[*at] != new[*at]) {
                        removed.push(before);
                        added.push(self.condition(after)?);
                    }
                }
                RowChange::Patch(before, after) if self.entry.iter().any(|at| after.has(*at)) => {
                    removed.push(before);
                    if self.columns.iter().all(|at| after.has(*at)) {
                        let after = after.overlay(before, &self.sql.table().layout);
                        added.push(self.condition(&after.map_err(|error| self.sql.bad_row(error.to_string()))?)?);
                    }
                }
                RowChange::Patch(..) => {}
            }
        }
        let table = self.sql.quoted_name();
        let names = || self.entry.iter().map(|at| self.sql.quoted_column(*at));
        // A minimal image lacks the old values, so they are taken from the row.
        let old_entries = rows_by_key(self.sql, &removed)?.map(|rows| {
            let matches = names().map(|name| format!("b.{name}{}a.{name}", self.equals)).join(" AND ");
            let list = names().join(",");
            format!(
                "(SELECT {list} FROM {rows} LIMIT {ROWS_MAX}) a STRAIGHT_JOIN {table} b {} ON {matches}",
                self.hint
            )
        });
        let new_entries = (!added.is_empty()).then(|| format!("{table} {} WHERE {}", self.hint, added.join(" OR ")));
        Ok(old_entries.into_iter().chain(new_entries).collect())
    }

    fn condition(&self, row: &Row) -> Result<String, Error> {
        let mut condition = String::new();
        self.sql
            .write_columns(row, &self.entry, " AND ", &mut condition, |text, at, raw| {
                text.push_str(self.sql.quoted_column(at));
                text.push_str(self.equals);
                literal::push(text, &self.sql.table().schema.columns[at], raw)
            })?;
        Ok(condition)
    }
}
