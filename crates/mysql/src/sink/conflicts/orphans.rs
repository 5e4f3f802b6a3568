//! Finds the rows that one site of a pair has attached to a parent that the other site has deleted or given another key
//! (docs/guides/two-way.md#conflicts-that-still-pause-the-jobs).

use std::collections::BTreeMap;

use itertools::Itertools;
use peer_replication::apply::Group;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_replication::stream::TransactionSet;
use peer_schema::definition::ForeignKey;
use peer_schema::quote;
use peer_schema::row::Change;
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::SchemaId;

use crate::canonical::{self, RowEncoder};
use crate::error::Error;
use crate::session::Session;
use crate::sink::conflicts::local_writes::LocalWrites;
use crate::sink::conflicts::row_search::stored_values;
use crate::sink::rows::statement::{DISJUNCTS_MAX, TableSql};
use crate::sink::target_tables::TargetTables;

/// The search for the parents of some written rows in one cascading key.
pub(super) struct ParentSearch<'a> {
    child: SchemaId,
    child_sql: &'a TableSql,
    parent: SchemaId,
    parent_sql: &'a TableSql,
    key: &'a ForeignKey,
    /// The condition for the written rows.
    rows: String,
}

impl ParentSearch<'_> {
    pub(super) fn child(&self) -> SchemaId {
        self.child
    }

    /// Locks the parents that exist, as InnoDB's own check does, so that a later cascade finds the rows.
    pub(super) async fn lacks_parent(&self, session: &mut Session) -> Result<bool, Error> {
        let columns = &self.key.columns;
        let has_parent = columns
            .iter()
            .map(|name| format!("{} IS NOT NULL", quote::identifier(name)))
            .join(" AND ");
        let pairs = self.key.parent_columns.iter().zip(columns);
        let is_parent = pairs
            .map(|(referenced, own)| format!("parent.{} = child.{}", quote::identifier(referenced), quote::identifier(own)))
            .join(" AND ");
        // The optimizer could turn NOT EXISTS into a scan, which would lock every parent.
        let sql = format!(
            "SELECT 1 FROM {} child WHERE ({}) AND {has_parent} \
             AND (SELECT 1 FROM {} parent WHERE {is_parent} LIMIT 1 LOCK IN SHARE MODE) IS NULL LIMIT 1",
            self.child_sql.quoted_name(),
            self.rows,
            self.parent_sql.quoted_name()
        );
        session.exists(sql).await
    }

    /// Whether a row's parent is one that the source had not received, and has therefore replaced the one that the source meant.
    pub(super) async fn has_replaced_parent(
        &self,
        session: &mut Session,
        local: &LocalWrites,
        acknowledged: &TransactionSet,
    ) -> Result<bool, Error> {
        let list = |names: &[String]| names.iter().map(|name| quote::identifier(name)).join(", ");
        let table = self.parent_sql.table();
        let sql = format!(
            "SELECT {} FROM {} WHERE ({}) IN (SELECT {} FROM {} WHERE {})",
            canonical::select_list(&table.schema, session.flavor()),
            self.parent_sql.quoted_name(),
            list(&self.key.parent_columns),
            list(&self.key.columns),
            self.child_sql.quoted_name(),
            self.rows
        );
        let mut encoder = RowEncoder::new(&table.schema);
        for values in stored_values(session, sql).await? {
            let row = encoder
                .encode(&values)
                .map_err(|error| Error::bad_row(&table.schema.name, error))?;
            if local.is_new_parent(self.parent, &row, acknowledged).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the searches for the rows that a group attaches to a parent.
pub(super) fn searches<'a>(group: &Group, tables: &'a TargetTables) -> Result<Vec<ParentSearch<'a>>, Error> {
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
            let parent_sql = &tables.get(parent)?.sql;
            searches.extend(rows.chunks(DISJUNCTS_MAX).map(|rows| ParentSearch {
                child: id,
                child_sql: &child.sql,
                parent,
                parent_sql,
                key,
                rows: rows.join(" OR "),
            }));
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
