//! Finds the rows that one site of a pair has attached to a parent that the other site has deleted or given another key
//! (docs/guides/two-way.md#conflicts-that-still-pause-the-jobs).

use std::collections::BTreeMap;

use itertools::Itertools;
use peer_replication::apply::Group;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_schema::definition::ForeignKey;
use peer_schema::quote;
use peer_schema::row::Change;
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::SchemaId;

use crate::error::Error;
use crate::sink::rows::statement::{DISJUNCTS_MAX, TableSql};
use crate::sink::target_tables::TargetTables;

/// Returns queries that find those of a group's rows that lack their parent in a cascading key. They lock the parents that
/// exist, as InnoDB's own check does, so that a later cascade finds the rows.
pub(super) fn searches(group: &Group, tables: &TargetTables) -> Result<Vec<(SchemaId, String)>, Error> {
    let mut by_table: BTreeMap<SchemaId, Vec<&Change>> = BTreeMap::new();
    for (_, change) in group.changes_in_order() {
        by_table.entry(change.table()).or_default().push(change);
    }
    let mut searches = Vec::new();
    for (id, changes) in by_table {
        let child = tables.get(id)?;
        if child.sql.table().schema.cascades.is_empty() {
            continue;
        }
        for (key, parent) in child.cascade_keys.parents(id) {
            let rows = changes
                .iter()
                .filter_map(|change| attached_row(&child.sql, key, change).transpose());
            let rows: Vec<String> = rows.collect::<Result<_, _>>()?;
            searches.extend(
                rows.chunks(DISJUNCTS_MAX)
                    .map(|rows| (id, search(&child.sql, key, parent, rows))),
            );
        }
    }
    Ok(searches)
}

/// Returns the condition for the row of a change; `None` unless the change gives that row a new value in `key`.
fn attached_row(child: &TableSql, key: &ForeignKey, change: &Change) -> Result<Option<String>, Error> {
    let schema = &child.table().schema;
    let after = match change.plain() {
        Change::Insert { after, .. } => after,
        Change::Update { before, after, .. } => {
            let old = child.split(before)?;
            let new = child.split(after)?;
            if !(0..old.len()).any(|at| old[at] != new[at] && has_name(&key.columns, &schema.columns[at].name)) {
                return Ok(None);
            }
            after
        }
        Change::Partial {
            before, after: Some(_), ..
        } => &before.row,
        _ => return Ok(None),
    };
    match schema.key {
        Some(_) => child.key_condition(after).map(Some),
        None => child.exact_condition(after).map(Some),
    }
}

fn search(child: &TableSql, key: &ForeignKey, parent: &TableName, rows: &[String]) -> String {
    let has_parent = key
        .columns
        .iter()
        .map(|name| format!("{} IS NOT NULL", quote::identifier(name)))
        .join(" AND ");
    let pairs = key.parent_columns.iter().zip(&key.columns);
    let is_parent = pairs
        .map(|(referenced, own)| format!("parent.{} = child.{}", quote::identifier(referenced), quote::identifier(own)))
        .join(" AND ");
    // The optimizer could turn NOT EXISTS into a scan, which would lock every parent.
    format!(
        "SELECT 1 FROM {} child WHERE ({}) AND {has_parent} \
         AND (SELECT 1 FROM {} parent WHERE {is_parent} LIMIT 1 LOCK IN SHARE MODE) IS NULL LIMIT 1",
        child.quoted_name(),
        rows.join(" OR "),
        quote::table(parent)
    )
}

pub(super) fn error(table: &TableName) -> Error {
    let diagnostic = Diagnostic::new(
        ErrorCode::Unsuitable,
        format!("table {table} on the target"),
        "a row from the source whose parent the target's site has concurrently deleted or given another key",
        "a row with a parent, because the foreign key cascades to it on the source",
        Remedy::ResyncTable,
    );
    Error::refused(diagnostic.with_table(table))
}
