//! Compares the stored generated columns that the target has just computed with the source's values, in the same transaction.
//!
//! Only the columns that may differ are compared (`unreliable_columns`, `has_other_expression`). After a mismatch, `row_writer` tries other time zones
//! (`generated_zone`). If none helps, the job stops, unless it accepts the risk. It also stops when a table without a key becomes too
//! large to search for the rows that were just written.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use itertools::Itertools;
use peer_replication::apply::{KEYLESS_ROWS_MAX, TableEffect};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::Risk;
use peer_schema::definition::compare::has_other_expression;
use peer_schema::definition::{ServerVersion, TableDefinition, unreliable_columns};
use peer_schema::row::{Change, Row};
use peer_schema::sql::name::TableName;
use peer_schema::table::TargetTable;

use crate::error::Error;
use crate::sink::rows::statement::{CheckedStatement, DISJUNCTS_MAX, StatementLimits, TableSql};

pub(crate) const COMPARISON: &str = "comparison of generated columns";
pub(crate) const SIZE_CHECK: &str = "size check before a comparison of generated columns";

/// Returns the error for a row in which the target cannot reproduce the source's values of these columns.
pub(super) fn other_values<'a>(table: &TableName, columns: impl Iterator<Item = &'a str>) -> Error {
    let found = |names: &str| format!("a row for which the target computes another value for {names}");
    refusal(table, columns, found, "the source's values")
}

fn refusal<'a>(table: &TableName, columns: impl Iterator<Item = &'a str>, found: fn(&str) -> String, expected: &str) -> Error {
    let names = columns.map(|name| format!("{name:?}")).join(", ");
    let fix = Action::edit_job(format!("set to.plain_columns = [{names}] in the table's [[tables]] entry"));
    Error::refused(Diagnostic::new(
        ErrorCode::GeneratedFromTimestamp,
        format!("table {table} on the target"),
        found(&names),
        expected,
        Risk::GeneratedValues.or_accept(fix),
    ))
}

/// What a table lacks that `too_large_to_compare` describes.
pub(crate) const NEEDS_KEY: &str = "a key, with which the job can compare each value with the source's";

/// Describes a table in which the values of the columns `names` cannot be compared.
pub(crate) fn too_large_to_compare(names: &str) -> String {
    format!("{names} may get other values on the target, and the table has no key and over {KEYLESS_ROWS_MAX} rows")
}

#[derive(Debug)]
pub(crate) struct GeneratedCheck {
    columns: Vec<usize>,
    /// Whether one of `columns` is in the key.
    is_in_key: bool,
    /// Set after a mismatch in a job that accepts the risk. Values are then no longer compared.
    is_abandoned: AtomicBool,
}

impl GeneratedCheck {
    /// Returns `None` if the table has no column to compare. `found` is its real definition.
    pub(crate) fn new(table: &TargetTable, found: Option<&TableDefinition>, target: ServerVersion) -> Option<Self> {
        let unreliable = unreliable_columns(&table.definition, target);
        let may_differ = |name: &str| {
            unreliable.iter().any(|column| column.name == name)
                || found.is_some_and(|found| has_other_expression(&table.definition, found, name))
        };
        let columns: Vec<usize> = table.columns.iter().positions(|own| may_differ(&own.name)).collect();
        let is_in_key = table.key.iter().flat_map(|key| &key.columns).any(|at| columns.contains(at));
        (!columns.is_empty()).then(|| Self {
            columns,
            is_in_key,
            is_abandoned: AtomicBool::new(false),
        })
    }

    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    pub(crate) fn mismatch(&self, table: &TargetTable) -> Error {
        other_values(&table.name, self.names(table))
    }

    /// Returns the error for a failed `SIZE_CHECK`.
    pub(crate) fn too_large(&self, table: &TargetTable) -> Error {
        refusal(&table.name, self.names(table), too_large_to_compare, NEEDS_KEY)
    }

    fn names<'a>(&self, table: &'a TargetTable) -> impl Iterator<Item = &'a str> {
        self.columns.iter().map(|at| table.columns[*at].name.as_str())
    }

    /// Returns statements that fail their row count check unless the rows written by an effect have the source's generated
    /// values.
    pub(crate) fn comparisons(
        &self,
        sql: &TableSql,
        effect: &TableEffect,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, Error> {
        if self.is_abandoned() {
            return Ok(Vec::new());
        }
        let has_key = sql.table().schema.key.is_some();
        let identity = |row: &Row| {
            if has_key {
                sql.key_condition(row)
            } else {
                sql.exact_condition(row)
            }
        };
        let mut present = BTreeMap::<String, &Row>::new();
        for row in effect.updates.iter().map(|(_, after)| after).chain(&effect.inserts) {
            present.insert(identity(row)?, row);
        }
        for change in &effect.in_order {
            let (before, after) = change.images();
            for row in before.into_iter().chain(after) {
                let key = identity(row)?;
                present.remove(&key);
            }
            let is_identified = match (change.plain(), &sql.table().schema.key) {
                (Change::Partial { after: Some(after), .. }, Some(key)) => key.columns.iter().all(|at| after.has(*at)),
                (change, _) => !matches!(change, Change::Partial { .. }),
            };
            if let Some(after) = after.filter(|_| is_identified) {
                present.insert(identity(after)?, after);
            }
        }
        let mut required = Vec::new();
        let mut forbidden = Vec::new();
        for (key, row) in present {
            // A wrong value in the key hides the row. Any other missing row is a conflict, which is not reported here.
            if self.is_in_key {
                required.push(format!("{key} AND {}", self.equality(sql, row)?));
            } else {
                forbidden.push(format!("{key} AND NOT ({})", self.equality(sql, row)?));
            }
        }
        let longest = required.iter().chain(&forbidden).map(String::len).max().unwrap_or_default();
        // In a keyless table each statement scans the whole table, so use as few statements as possible.
        let rows_max = if has_key {
            limits.rows.min(DISJUNCTS_MAX)
        } else {
            limits.rows
        };
        let at_once = (limits.bytes / (longest + 4)).clamp(1, rows_max);
        let required = required.chunks(at_once).map(|some| sql.require(some, COMPARISON));
        Ok(required
            .chain(forbidden.chunks(at_once).map(|some| sql.forbid(some, COMPARISON)))
            .collect())
    }

    /// Returns the condition that the generated columns have the values of `row`.
    fn equality(&self, sql: &TableSql, row: &Row) -> Result<String, Error> {
        let mut condition = String::from("TRUE");
        sql.write_columns(row, &self.columns, "", &mut condition, |condition, at, raw| {
            // Do not compare NULL, because it may be a placeholder for a value that a minimal image omits.
            if raw.is_none() {
                return Ok(());
            }
            condition.push_str(" AND ");
            sql.push_exact_match(condition, at, raw)
        })?;
        Ok(condition)
    }
}
