//! The time zone in which the target must compute stored generated columns to get the source's values.
//!
//! The server always computes such columns itself, and `DATE(created_at)` of a TIMESTAMP depends on the session's time zone,
//! which the binlog does not record for rows. The row images hold the source's results, though. `row_events` therefore writes
//! with the UTC offset that most recently reproduced the source's values, and then compares the target's results with the row
//! images. After a mismatch, `row_conflict` searches for an offset that reproduces the row.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use peer_replication::apply::{GroupTable, TableEffect};
use peer_schema::definition::Index;
use peer_schema::row::{Change, Row};

use crate::error::Error;
use crate::sink::rows::packet::CHANGES_SETTINGS;
use crate::sink::rows::statement::{CheckedStatement, DISJUNCTS_MAX, StatementLimits, TableSql};

pub(crate) const COMPARISON: &str = "comparison of generated columns";

/// Returns the statement that sets the session's time zone to `offset` minutes east of UTC.
pub(super) fn set_time_zone(offset: i32) -> String {
    let sign = if offset < 0 { '-' } else { '+' };
    let minutes = offset.abs();
    format!("SET SESSION time_zone = '{sign}{:02}:{:02}'", minutes / 60, minutes % 60)
}

#[derive(Debug)]
pub(crate) struct GeneratedZone {
    /// The stored generated columns that depend on the time zone.
    columns: Vec<usize>,
    /// Whether one of `columns` is in a unique key, in which case a wrong offset may also appear as a missing or duplicate
    /// row.
    is_in_key: bool,
    /// The current UTC offset, in minutes east of UTC.
    offset: AtomicI32,
    /// Set once no offset could reproduce a row. Values are then no longer compared.
    is_abandoned: AtomicBool,
}

impl GeneratedZone {
    /// Returns `None` if no stored column depends on the time zone. Also returns `None` if an indexed virtual column depends on
    /// it, because that column's index entries can be found only in the time zone in which they were written.
    pub(crate) fn new(table: &GroupTable) -> Option<Self> {
        let schema = &table.schema;
        let mut columns = Vec::new();
        let mut is_in_key = false;
        for column in schema.definition.zoned_columns() {
            let mut indexes = schema
                .definition
                .indexes
                .iter()
                .filter(|index| index.columns().any(|name| name == column.name));
            if column.is_stored() {
                columns.extend(schema.columns.iter().position(|own| own.name == column.name));
                is_in_key |= indexes.any(Index::is_unique);
            } else if indexes.next().is_some() {
                return None;
            }
        }
        (!columns.is_empty()).then(|| Self {
            columns,
            is_in_key,
            offset: AtomicI32::new(0),
            is_abandoned: AtomicBool::new(false),
        })
    }

    pub(crate) fn may_cause_conflicts(&self) -> bool {
        self.is_in_key && !self.is_abandoned.load(Ordering::Relaxed)
    }

    pub(crate) fn offset(&self) -> i32 {
        self.offset.load(Ordering::Relaxed)
    }

    pub(crate) fn set_offset(&self, minutes: i32) {
        self.offset.store(minutes, Ordering::Relaxed);
    }

    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    /// Returns the other offsets to try, from -12:00 to +14:00: whole hours first, then by distance from the current offset.
    pub(crate) fn candidates(&self) -> Vec<i32> {
        let now = self.offset();
        let mut offsets: Vec<i32> = (-12 * 60..=14 * 60).step_by(15).filter(|offset| *offset != now).collect();
        offsets.sort_by_key(|offset| (offset % 60 != 0, offset.abs_diff(now)));
        offsets
    }

    /// Returns the statements that set the time zone before a row event statement and reset it afterwards; `None` for UTC.
    pub(crate) fn frame(&self, table: &Arc<GroupTable>) -> Option<[CheckedStatement; 2]> {
        let offset = Some(self.offset()).filter(|offset| *offset != 0)?;
        let statement = |sql: String, operation| CheckedStatement::new(sql, 0, table, operation);
        Some([
            statement(set_time_zone(offset), CHANGES_SETTINGS),
            statement(set_time_zone(0), "return to UTC"),
        ])
    }

    /// Returns statements that fail their row count check unless the rows written by an effect have the source's generated
    /// values.
    pub(crate) fn comparisons(
        &self,
        sql: &TableSql,
        effect: &TableEffect,
        limits: StatementLimits,
    ) -> Result<Vec<CheckedStatement>, Error> {
        if self.is_abandoned.load(Ordering::Relaxed) {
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
            // In a keyless table, duplicates make the number of matching rows unpredictable.
            if has_key {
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
