//! Keeps a schema change from moving the values of a masked column to a name that has no mask
//! (docs/algorithms/transforms.md#guard).
//!
//! The source task calls this before it sends a new definition, so no row is read under a definition that was refused.

use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::schema::change::ChangeIntent;
use crate::core::scope::selector::TableSelector;
use crate::core::scope::table_map::with_map;
use crate::core::sql::name::{has_name, is_same_name};
use crate::core::stream::schema_change::{Ddl, DdlStep};
use crate::core::stream::scope_change::ScopeChange;
use crate::core::table::compatibility::can_store;
use crate::core::table::schema::{Column, TableName, TableSchema};

/// Checks a resolved schema change. `tables` are the job's tables before it.
///
/// # Errors
/// A column that the job would send unmasked may hold the values of a masked column.
pub(crate) fn check_ddl(ddl: &Ddl, tables: &[TableSchema], wanted: &TableSelector) -> Result<(), Fault> {
    let known = |name: &TableName| tables.iter().find(|table| table.name == *name);
    for step in &ddl.steps {
        match step {
            DdlStep::Execute { table } | DdlStep::Swap { table, .. } => {
                // The sink refuses a definition that does not fit the job's rules.
                let after = ddl
                    .resolved_table()
                    .and_then(|after| with_map(after.clone(), wanted, &[]).ok());
                if let Some((before, after)) = known(table).zip(after) {
                    check_altered(before, &after, &ddl.intent, matches!(step, DdlStep::Swap { .. }))?;
                }
            }
            DdlStep::Exchange { table, with, .. } => {
                if let Some((one, other)) = known(table).zip(known(with)) {
                    check_replaced(one, other)?;
                    check_replaced(other, one)?;
                }
            }
            // A table that is renamed to match another rule is dropped and looked up again.
            DdlStep::Replace { by: Some(by), table } => {
                let former = ddl.steps.iter().flat_map(|other| match other {
                    DdlStep::Drop { table } => vec![table],
                    DdlStep::Rename { moved, .. } => {
                        let moved = moved.iter().filter(|(_, to)| to.as_ref() == Some(table));
                        moved.map(|(from, _)| from).collect()
                    }
                    _ => Vec::new(),
                });
                for before in former.chain([table]).filter_map(known) {
                    check_replaced(before, &by.table)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks the definitions that a resynchronization or a job update has looked up. `before` has the rules before the update. An
/// operator who changes a table's masks or column list has decided what is sent.
///
/// # Errors
/// Same as `check_ddl`.
pub(crate) fn check_scope_change(change: &ScopeChange, tables: &[TableSchema], before: &TableSelector) -> Result<(), Fault> {
    let after = change.scope.selector();
    for known in tables.iter().filter(|table| !table.transforms().mask.is_empty()) {
        let [old, new] = [before, &after].map(|selector| {
            let rule = selector.choice(&known.name).and_then(|chosen| chosen.rule);
            rule.map(|rule| (rule.columns, rule.transforms.mask))
        });
        if let Some(by) = change.copied.iter().find(|by| by.table.name == known.name && old == new) {
            check_replaced(known, &by.table)?;
        }
    }
    Ok(())
}

/// Checks a definition that another peer has sent with a request to read the table.
///
/// # Errors
/// The table lacks one of the masks that the job has for it.
pub(crate) fn check_request(table: &TableSchema, wanted: &TableSelector) -> Result<(), Fault> {
    if wanted.selection.rules.iter().all(|rule| rule.transforms.mask.is_empty()) {
        return Ok(());
    }
    let left_out = table.map.as_ref().map_or(&[][..], |map| &map.left_out);
    let expected = with_map(table.clone(), wanted, left_out).ok();
    let shown = |table: &TableSchema| {
        let map = table.map.as_ref().filter(|_| !table.transforms().mask.is_empty());
        map.map(|map| (map.columns.clone(), map.filter.clone(), map.transforms.clone()))
    };
    if wanted.choice(&table.name).is_some() && expected.is_some_and(|expected| shown(&expected) == shown(table)) {
        return Ok(());
    }
    Err(Fault::new(
        ErrorCode::MaskAtRisk,
        format!("table {}", table.name),
        "a request to read the table without the masks that the job has now",
        "the job's current masks",
        "wait until the running job has applied its last update, then repeat the command",
    ))
}

fn check_altered(before: &TableSchema, after: &TableSchema, intent: &ChangeIntent, is_by_tool: bool) -> Result<(), Fault> {
    let masked = &before.transforms().mask;
    // A tool copies the rows itself, so the log does not show which column received those of a column that it has changed.
    let is_moved = is_by_tool && masked.keys().any(|name| has_name(&intent.dropped_columns, name));
    let is_exposed = |column: &&Column| match before.columns.iter().find(|old| intent.supplies(&old.name, &column.name)) {
        Some(old) => masked.contains_key(&old.name),
        None => is_moved,
    };
    let exposed = clear_columns(after).find(is_exposed);
    exposed.map_or(Ok(()), |column| Err(exposure(before, after, column)))
}

/// Without the statement, a clear column is harmless only if it was clear before and has kept its order, or if it has been appended to
/// a table that still has all its masked columns.
fn check_replaced(before: &TableSchema, after: &TableSchema) -> Result<(), Fault> {
    let masked = &before.transforms().mask;
    if masked.is_empty() {
        return Ok(());
    }
    let position = |table: &TableSchema, name: &str| table.columns.iter().position(|own| is_same_name(&own.name, name));
    let has_masked = masked.keys().all(|name| position(after, name).is_some());
    let old: Vec<Option<usize>> = after.columns.iter().map(|column| position(before, &column.name)).collect();
    let is_exposed = |column: &&Column| {
        let at = position(after, &column.name).expect("it is one of the table's columns");
        let mut earlier = old[..at].iter().flatten();
        let mut later = old[at + 1..].iter().flatten();
        match old[at] {
            Some(own) => {
                masked.contains_key(&before.columns[own].name)
                    || earlier.any(|other| *other > own)
                    || later.any(|other| *other < own)
            }
            None => !has_masked || later.next().is_some(),
        }
    };
    let exposed = clear_columns(after).find(is_exposed);
    exposed.map_or(Ok(()), |column| Err(exposure(before, after, column)))
}

fn clear_columns(table: &TableSchema) -> impl Iterator<Item = &Column> {
    let is_clear = |column: &&Column| table.is_replicated(&column.name) && table.transforms().mask_of(&column.name).is_none();
    table.columns.iter().filter(is_clear)
}

fn exposure(before: &TableSchema, after: &TableSchema, column: &Column) -> Fault {
    Fault::new(
        ErrorCode::MaskAtRisk,
        format!("table {}", after.name),
        format!(
            "column `{}` has no mask, but may now hold the values of a masked column of {}",
            column.name, before.name
        ),
        "masked values only in masked columns",
        "in the table's [[tables]] entry, mask the column, or list the columns that may be sent in `columns`, or exclude the table; \
         then run `peer submit --update`",
    )
}

/// Returns why altering the target's table may not give the masked values of the new rows; `None` if it does. The target cannot
/// convert or fill a masked column, because it does not have the real values.
pub(crate) fn changed_mask(before: &TableSchema, after: &TableSchema, intent: &ChangeIntent) -> Option<String> {
    let is_unchanged = |new: &Column| {
        let old = before.columns.iter().find(|old| intent.supplies(&old.name, &new.name));
        old.is_some_and(|old| {
            before.transforms().mask_of(&old.name) == after.transforms().mask_of(&new.name)
                && (old.kind == new.kind || can_store(&new.kind, &old.kind))
                && old.charset == new.charset
                && (new.is_nullable || !old.is_nullable)
        })
    };
    let mut masked = (after.columns.iter()).filter(|column| after.transforms().mask_of(&column.name).is_some());
    let changed = masked.find(|column| !is_unchanged(column))?;
    Some(format!("the masked column `{}` has changed", changed.name))
}
