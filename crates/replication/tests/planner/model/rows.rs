//! Writes a source table's rows to the modelled target, as the stream, a copy and a resynchronization do.

use peer_replication::contract::SurplusRows;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_replication::planner::{ProtectedRows, RepairLimits};
use peer_schema::table::{RowKind, SourceTable};

use super::super::scenario::Row;
use super::condition::{contains, matches_filter};
use super::database::Table;
use super::executor::{Interruption, refusal};

/// Returns the target's columns and values for a source row; `None` if the rule excludes it.
fn project(source: &SourceTable, row: &Row) -> Option<Vec<(String, Option<i64>)>> {
    let map = source.map.as_deref();
    if map
        .and_then(|map| map.filter.as_ref())
        .is_some_and(|filter| !matches_filter(filter, row))
    {
        return None;
    }
    let value = |position: usize| row.get(&source.columns[position].name).copied();
    let mut values: Vec<_> = match map.filter(|map| !map.columns.is_empty()) {
        Some(map) => map
            .columns
            .iter()
            .map(|mapped| (mapped.name.clone(), value(mapped.at)))
            .collect(),
        None => (0..source.columns.len())
            .map(|position| (source.columns[position].name.clone(), value(position)))
            .collect(),
    };
    if source.transforms().origin_filter().is_some() {
        values.push(("site".into(), Some(if source.name.table == "s" { 2 } else { 1 })));
    }
    values.extend(source.transforms().deleted_at().map(|column| (column.to_owned(), None)));
    Some(values)
}

/// Ids are unique across all writers, and never change.
fn position(table: &Table, row: &Row) -> Option<usize> {
    table.rows.iter().position(|own| own["id"] == row["id"])
}

fn upsert(table: &mut Table, row: &Row, values: &[(String, Option<i64>)]) -> Result<(), Interruption> {
    let written = match position(table, row) {
        Some(position) => table.update(position, values),
        None => table.insert(values),
    };
    written.map_err(|code| refusal(code, &format!("write {values:?}")))
}

/// Applies a change from the log. In a table that `is_stale`, a missing or existing row is no conflict.
pub fn apply(
    source: &SourceTable,
    table: &mut Table,
    (before, after): (Option<&Row>, Option<&Row>),
    is_stale: bool,
) -> Result<(), Interruption> {
    let row = after.or(before).unwrap();
    let Some(values) = project(source, row) else { return Ok(()) };
    if after.is_none() && source.map.as_ref().is_some_and(|map| map.skip.contains(&RowKind::Delete)) {
        return Ok(());
    }
    let found = position(table, row);
    if !is_stale && found.is_some() != before.is_some() {
        let conflict = Diagnostic::stating(
            ErrorCode::RowConflict,
            "table",
            format!("conflict in row {}", row["id"]),
            Remedy::ResyncTable,
        );
        return Err(Interruption::Stop(conflict));
    }
    match (after, found) {
        (Some(_), _) => upsert(table, row, &values)?,
        (None, Some(position)) => remove(source, table, position),
        (None, None) => {}
    }
    Ok(())
}

fn remove(source: &SourceTable, table: &mut Table, position: usize) {
    match source.transforms().deleted_at() {
        Some(column) => drop(table.rows[position].insert(column.to_owned(), 1)),
        None => drop(table.rows.remove(position)),
    }
}

/// Copies all rows, or resynchronizes the table within `limits`.
pub fn copy(source: &SourceTable, rows: &[Row], table: &mut Table, limits: Option<&RepairLimits>) -> Result<(), Interruption> {
    let selected: Vec<_> = rows.iter().filter_map(|row| Some((row, project(source, row)?))).collect();
    let Some(limits) = limits else {
        for (_, values) in &selected {
            table
                .insert(values)
                .map_err(|code| refusal(code, &format!("copy {values:?}")))?;
        }
        return Ok(());
    };
    let old = table.clone();
    for (position, own) in old.rows.iter().enumerate().rev() {
        let is_surplus = !own.contains_key("deleted_at") && selected.iter().all(|(row, _)| row["id"] != own["id"]);
        match limits.surplus_rows {
            _ if !is_surplus || !contains(&limits.owned_rows, &old, own) => {}
            SurplusRows::Deleted | SurplusRows::Marked => match &limits.deletion_stop {
                Some(stop) => return Err(Interruption::Stop(stop.clone())),
                None => remove(source, table, position),
            },
            SurplusRows::Kept => {}
            SurplusRows::Unconfirmed => {
                return Err(Interruption::Stop(
                    ProtectedRows::Unconfirmed.diagnostic(source.target_name()),
                ));
            }
        }
    }
    selected.iter().try_for_each(|(row, values)| upsert(table, row, values))
}
