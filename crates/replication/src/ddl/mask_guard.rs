//! Keeps a schema change from moving the values of a masked column to a name that has no mask
//! (docs/algorithms/transforms.md#guard).
//!
//! The source task calls this before it sends a new definition, so no row is read under a definition that was refused.

use std::fmt::Display;

use itertools::Itertools;
use peer_schema::definition::{ChangeIntent, TableDefinition};
use peer_schema::sql::name::{TableName, has_name, is_same_name};
use peer_schema::table::compatibility::can_store;
use peer_schema::table::{Column, SourceTable};

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic};
use crate::scope::pattern::NamePattern;
use crate::scope::rule::TableRule;
use crate::scope::selection::blame_former_masks;
use crate::scope::selector::TableSelector;
use crate::scope::table_map::with_map;
use crate::stream::schema_change::{Ddl, DdlKind, DdlResolution, DdlStep};
use crate::stream::scope_change::ScopeChange;

/// Checks a resolved schema change. `tables` are the job's tables before it.
///
/// # Errors
/// A column that the job would send unmasked may hold the values of a masked column.
pub fn check_ddl(ddl: &Ddl, tables: &[SourceTable], wanted: &TableSelector) -> Result<(), Diagnostic> {
    check_steps(ddl, tables, wanted).map_err(|fault| match fault.code {
        ErrorCode::MaskAtRisk if !wanted.selection.former.is_empty() => blame_former_masks(fault),
        _ => fault,
    })
}

fn check_steps(ddl: &Ddl, tables: &[SourceTable], wanted: &TableSelector) -> Result<(), Diagnostic> {
    let known = |name: &TableName| tables.iter().find(|table| table.name == *name);
    let mapped = || match ddl.resolved_table().map(|table| with_map(table.clone(), wanted, &[])) {
        // The sink reports any other fault, because it may skip the statement.
        Some(Err(faults)) => match faults.into_iter().find(|fault| fault.code == ErrorCode::InvalidTransform) {
            Some(fault) if !wanted.selection.former.is_empty() => Err(fault),
            Some(fault) => Err(Diagnostic {
                fix: fault
                    .fix
                    .note("If the entry already fits the current table, use `peer resync`."),
                ..fault
            }),
            None => Ok(None),
        },
        mapped => Ok(mapped.and_then(Result::ok)),
    };
    for step in &ddl.steps {
        match step {
            DdlStep::Execute { table } | DdlStep::Swap { table, .. } => {
                if let Some((before, after)) = known(table).zip(mapped()?) {
                    check_altered(before, &after, &ddl.intent, matches!(step, DdlStep::Swap { .. }))?;
                }
            }
            DdlStep::Create { .. } => mapped()?.map_or(Ok(()), |new| check_new(&new, wanted))?,
            // A partition was exchanged with a table outside the job, which has the same columns.
            DdlStep::Recopy { table } => {
                if let Some(table) = known(table) {
                    check_new(table, wanted)?;
                    if table.transforms().mask.is_empty() {
                        check_imported(table, wanted)?;
                    }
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
                if imports_table(ddl) && known(table).is_none_or(|known| known.transforms().mask.is_empty()) {
                    check_imported(&by.table, wanted)?;
                }
                if known(table).is_none() {
                    check_new(&by.table, wanted)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks the definitions that a resynchronization or a job update has looked up. `before` has the rules before the update. An
/// admin who lists other columns for a table has decided what is sent.
///
/// # Errors
/// Same as `check_ddl`.
pub fn check_scope_change(change: &ScopeChange, tables: &[SourceTable], before: &TableSelector) -> Result<(), Diagnostic> {
    let after = change.scope.selector();
    let masked: Vec<&SourceTable> = tables.iter().filter(|known| !known.transforms().mask.is_empty()).collect();
    for new in change.copied.iter().map(|by| &by.table) {
        let [old_rule, new_rule] = [before, &after].map(|selector| {
            let rule = selector.choice(&new.name).and_then(|chosen| chosen.rule);
            rule.map(|rule| (rule.columns, rule.transforms.mask))
        });
        let known = tables.iter().find(|known| known.name == new.name);
        let [old_columns, new_columns] = [&old_rule, &new_rule].map(|rule| rule.as_ref().map(|(columns, _)| columns));
        let lists_other_columns = old_columns != new_columns && new_columns.is_some_and(|columns| !columns.is_empty());
        if lists_other_columns {
            continue;
        }
        if known.is_none() && old_rule != new_rule {
            check_new(new, &after)?;
            continue;
        }
        if change.restart.is_some() && !masked.is_empty() && !is_named(new, &after) {
            check_after_gap(new, known, &masked, change).map_err(require_rule)?;
        }
        match known {
            // The change may end the table's former masks.
            Some(known) => check_replaced(with_map(known.clone(), &after, &[]).as_ref().unwrap_or(known), new)?,
            None => {
                if !is_named(new, &after) && new.transforms().mask.is_empty() {
                    check_imported(new, &after).map_err(require_rule)?;
                }
                check_new(new, &after)?;
            }
        }
    }
    Ok(())
}

/// Statements that the job skips may have given one of the `masked` tables, and each of its columns, any other name. So a table is sent
/// only if it is recognizable as `known`, its earlier definition, or sends no more than a masked table did.
fn check_after_gap(
    new: &SourceTable,
    known: Option<&SourceTable>,
    masked: &[&SourceTable],
    change: &ScopeChange,
) -> Result<(), Diagnostic> {
    let is_part_of = |part: &SourceTable, whole: &SourceTable| {
        part.columns
            .iter()
            .all(|column| whole.definition.column(&column.name).is_some())
    };
    let is_candidate = |table: &&&SourceTable| {
        table.name != new.name && (change.abandons(&table.name) || is_part_of(table, new) || is_part_of(new, table))
    };
    let predecessors: Vec<_> = masked.iter().filter(is_candidate).collect();
    for table in &predecessors {
        check_remapped(table, new)?;
    }
    if known.is_some_and(|known| is_part_of(new, known) || predecessors.is_empty() && is_part_of(known, new)) {
        return Ok(());
    }
    let outcomes = masked.iter().map(|table| check_replaced(table, new));
    outcomes.find_or_first(Result::is_ok).unwrap_or(Ok(()))
}

/// Whether a clear column of `logged`, the definition at the job's position, may have become a masked column of `present`. `known` is
/// `logged` under the rules before the update.
pub fn may_be_masked_later(known: &SourceTable, logged: &SourceTable, present: &SourceTable) -> bool {
    let lacks = |table: &SourceTable, name: &str| table.definition.column(name).is_none();
    let masked = || present.transforms().mask.keys();
    masked().any(|name| lacks(logged, name)) && clear_columns(logged).any(|column| lacks(present, &column.name))
        || masked().any(|name| known.transforms().mask_of(name).is_none()) && !has_same_order(logged, &present.definition)
}

/// Whether the columns that both definitions have are in the same order. If not, names may have moved to other columns.
fn has_same_order(table: &SourceTable, other: &TableDefinition) -> bool {
    let position = |column: &Column| other.columns.iter().position(|own| is_same_name(&own.name, &column.name));
    table.columns.iter().filter_map(position).is_sorted()
}

/// Checks that a new mapping of the same definition sends no column that was masked.
///
/// # Errors
/// Same as `check_ddl`.
pub(crate) fn check_remapped(before: &SourceTable, after: &SourceTable) -> Result<(), Diagnostic> {
    let exposed = clear_columns(after).find(|column| before.transforms().mask_of(&column.name).is_some());
    exposed.map_or(Ok(()), |column| Err(exposure(&before.name, after, column)))
}

/// Checks that the columns that a query has read by name still are the job's columns. `live` is the source's definition after the query.
///
/// # Errors
/// The columns have another order, so they may have exchanged their names.
pub fn check_read(table: &SourceTable, live: &TableDefinition) -> Result<(), Diagnostic> {
    if has_same_order(table, live) {
        return Ok(());
    }
    Err(Diagnostic::new(
        ErrorCode::MaskAtRisk,
        format!("table {}", table.name),
        "columns in another order than the job knows, so that an unmasked name may now hold masked values",
        "the definition that the job has",
        "repeat the command when the job has applied the source's schema changes",
    ))
}

fn check_altered(before: &SourceTable, after: &SourceTable, intent: &ChangeIntent, is_by_tool: bool) -> Result<(), Diagnostic> {
    let masked = &before.transforms().mask;
    // A tool copies the rows itself, so the log does not show which column received those of a column that it has changed.
    let is_moved = is_by_tool && masked.keys().any(|name| has_name(&intent.dropped_columns, name));
    let is_exposed = |column: &&Column| match before.columns.iter().find(|old| intent.supplies(&old.name, &column.name)) {
        Some(old) => before.transforms().mask_of(&old.name).is_some(),
        None => is_moved,
    };
    let exposed = clear_columns(after).find(is_exposed);
    exposed.map_or(Ok(()), |column| Err(exposure(&before.name, after, column)))
}

/// Without the statement, a clear column is known to be harmless only if it was clear before, and has kept its order.
fn check_replaced(before: &SourceTable, after: &SourceTable) -> Result<(), Diagnostic> {
    if before.transforms().mask.is_empty() {
        return Ok(());
    }
    check_remapped(before, after)?;
    let position = |table: &SourceTable, name: &str| table.columns.iter().position(|own| is_same_name(&own.name, name));
    let old: Vec<Option<usize>> = after.columns.iter().map(|column| position(before, &column.name)).collect();
    let is_exposed = |column: &&Column| {
        let at = position(after, &column.name).expect("it is one of the table's columns");
        let mut earlier = old[..at].iter().flatten();
        let mut later = old[at + 1..].iter().flatten();
        old[at].is_none_or(|own| earlier.any(|other| *other > own) || later.any(|other| *other < own))
    };
    let exposed = clear_columns(after).find(is_exposed);
    exposed.map_or(Ok(()), |column| Err(exposure(&before.name, after, column)))
}

/// A table that joins a running job with all the masked columns of another table may be that table, or a copy of it. It is sent only if
/// a rule names it.
fn check_new(new: &SourceTable, wanted: &TableSelector) -> Result<(), Diagnostic> {
    let is_similar = |rule: &&TableRule| (rule.transforms.mask.keys()).all(|name| new.definition.column(name).is_some());
    for rule in masking_rules(wanted).filter(is_similar).filter(|_| !is_named(new, wanted)) {
        if let Some(column) = clear_columns(new).find(|column| rule.transforms.mask_of(&column.name).is_some()) {
            return Err(require_rule(exposure(&rule.which, new, column)));
        }
    }
    Ok(())
}

/// A table whose history the job has not seen may be any masked table, with any names for its columns. It is sent only if its rule
/// lists the columns.
fn check_imported(new: &SourceTable, wanted: &TableSelector) -> Result<(), Diagnostic> {
    let rule = wanted.choice(&new.name).and_then(|chosen| chosen.rule);
    if masking_rules(wanted).next().is_none() || rule.is_some_and(|rule| !rule.columns.is_empty()) {
        return Ok(());
    }
    Err(Diagnostic::new(
        ErrorCode::MaskAtRisk,
        format!("table {}", new.name),
        "a table from outside the job, which may be a masked table under another name",
        "masked values only in masked columns",
        Action::edit_job(
            "in a [[tables]] entry that names the table and precedes any pattern, list the columns that may be sent in `columns`",
        ),
    ))
}

/// Whether a statement brings in a table that is looked up, and that a rename may by then have replaced with one from outside the job.
/// A table that only moves to another rule is also dropped.
fn imports_table(ddl: &Ddl) -> bool {
    let replaced = ddl.steps.iter().filter(|step| matches!(step, DdlStep::Replace { .. }));
    let dropped = ddl.steps.iter().filter(|step| matches!(step, DdlStep::Drop { .. }));
    matches!(ddl.kind, DdlKind::RenameTable | DdlKind::CreateTable)
        && !matches!(ddl.resolution, Some(DdlResolution::Unknown(_)))
        && replaced.count() > dropped.count()
}

/// Returns the current and former rules that have masks, whether or not the job still has their tables.
fn masking_rules(wanted: &TableSelector) -> impl Iterator<Item = &TableRule> {
    let former = wanted.selection.former.iter().flat_map(|former| &former.selection.rules);
    let rules = wanted.selection.rules.iter().chain(former);
    rules.filter(|rule| !rule.transforms.mask.is_empty())
}

/// Whether the table's rule has its exact name, so that an operator has decided what is sent.
fn is_named(table: &SourceTable, wanted: &TableSelector) -> bool {
    let rule = wanted.choice(&table.name).and_then(|chosen| chosen.rule);
    rule.is_some_and(|rule| matches!(rule.which.table, Some(NamePattern::Exact(_))))
}

fn require_rule(fault: Diagnostic) -> Diagnostic {
    Diagnostic {
        fix: Action::edit_job(
            "add a [[tables]] entry that names the table, with or without masks, before the entry that selects it now",
        ),
        ..fault
    }
}

fn clear_columns(table: &SourceTable) -> impl Iterator<Item = &Column> {
    let is_clear = |column: &&Column| table.is_replicated(&column.name) && table.transforms().mask_of(&column.name).is_none();
    table.columns.iter().filter(is_clear)
}

fn exposure(origin: &impl Display, after: &SourceTable, column: &Column) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::MaskAtRisk,
        format!("table {}", after.name),
        format!(
            "column `{}` has no mask, but may now hold the values of a masked column of {origin}",
            column.name
        ),
        "masked values only in masked columns",
        Action::edit_job("in the table's [[tables]] entry, mask the column, or list the columns that may be sent in `columns`"),
    )
}

/// Returns why altering the target's table may not give the masked values of the new rows; `None` if it does. The target cannot
/// convert or fill a masked column, because it does not have the real values.
pub fn changed_mask(before: &SourceTable, after: &SourceTable, intent: &ChangeIntent) -> Option<String> {
    let is_unchanged = |new: &Column| {
        let old = before.columns.iter().find(|old| intent.supplies(&old.name, &new.name));
        old.is_some_and(|old| {
            before.transforms().mask_of(&old.name) == after.transforms().mask_of(&new.name)
                && (old.kind == new.kind || can_store(&new.kind, &old.kind))
                && (&old.charset, &old.collation) == (&new.charset, &new.collation)
                && (new.is_nullable || !old.is_nullable)
        })
    };
    let mut masked = (after.columns.iter()).filter(|column| after.transforms().mask_of(&column.name).is_some());
    let changed = masked.find(|column| !is_unchanged(column))?;
    Some(format!("the masked column `{}` has changed", changed.name))
}
