//! Finds the rows that one site of a pair has attached to a parent that the other site has deleted or given another key
//! (docs/guides/two-way.md#conflicts-that-still-pause-the-jobs).

use std::collections::BTreeMap;

use itertools::Itertools;
use peer_replication::apply::Group;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_replication::stream::TransactionSet;
use peer_schema::definition::ForeignKey;
use peer_schema::quote::{self, NOT_A_VIEW};
use peer_schema::row::Change;
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::SchemaId;

use crate::error::Error;
use crate::schema::canonical::{self, RowEncoder};
use crate::session::Session;
use crate::sink::committed_progress::CommittedProgress;
use crate::sink::conflicts::local_writes::{ChangeKind, LocalWrites};
use crate::sink::conflicts::row_search::stored_values;
use crate::sink::conflicts::stale_tables::StaleTables;
use crate::sink::rows::statement::{DISJUNCTS_MAX, TableSql};
use crate::sink::target_tables::TargetTables;

/// The parents of the rows that a group has written in the open transaction.
pub(super) struct LockedParents<'a> {
    /// Each search, and whether it has proved that every row has its only possible parent.
    searches: Vec<(ParentSearch<'a>, bool)>,
    acknowledged: Option<&'a TransactionSet>,
}

impl<'a> LockedParents<'a> {
    /// Leaves out the tables whose rows will all be compared later.
    pub(super) async fn lock(
        session: &mut Session,
        group: &'a Group,
        tables: &'a TargetTables,
        progress: &CommittedProgress,
        stale: &StaleTables,
    ) -> Result<Self, Error> {
        let are_traceable = group.changes_in_order().all(|(_, change)| is_traceable(change));
        let mut locked = Vec::new();
        for search in searches(group, tables)? {
            if !stale.awaits_comparison(progress, search.child)? {
                let has_parents = !search.lacks_parent(session).await? && are_traceable && search.has_unique_keys();
                locked.push((search, has_parents));
            }
        }
        Ok(Self {
            searches: locked,
            acknowledged: group.parts.first().and_then(|part| part.acknowledged.as_deref()),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.searches.is_empty()
    }

    /// Returns a table with a row whose parent a local cascade may have removed. The other site will repeat that cascade on the row,
    /// whereas this site would keep it. `local` must have caught up since the parents were locked.
    pub(super) async fn find_orphaned_table(
        &self,
        session: &mut Session,
        local: &LocalWrites,
    ) -> Result<Option<&'a TableName>, Error> {
        let Some(acknowledged) = self.acknowledged else {
            return Ok(None);
        };
        for (search, has_parents) in &self.searches {
            if local
                .has_change_in_transit(search.child, ChangeKind::Unlogged, acknowledged)
                .await
                && (!has_parents || search.has_replaced_parent(session, local, acknowledged).await?)
            {
                return Ok(Some(search.child_sql.name()));
            }
        }
        Ok(None)
    }
}

/// The search for the parents of some written rows in one cascading key.
struct ParentSearch<'a> {
    child: SchemaId,
    child_sql: &'a TableSql,
    parent: SchemaId,
    parent_sql: &'a TableSql,
    key: &'a ForeignKey,
    /// The condition for the written rows.
    rows: String,
}

impl ParentSearch<'_> {
    /// Whether the child has a key, and references a unique key of the parent.
    fn has_unique_keys(&self) -> bool {
        let mut indexes = self.parent_sql.table().schema.definition.indexes.iter();
        self.child_sql.has_key()
            && indexes.any(|index| {
                index.is_unique()
                    && !index.is_functional()
                    && index.columns().all(|name| has_name(&self.key.parent_columns, name))
            })
    }

    /// Locks the parents that exist, as InnoDB's own check does, so that a later cascade finds the rows.
    async fn lacks_parent(&self, session: &mut Session) -> Result<bool, Error> {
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
            "SELECT 1 FROM {} child {NOT_A_VIEW} WHERE ({}) AND {has_parent} \
             AND (SELECT 1 FROM {} parent {NOT_A_VIEW} WHERE {is_parent} LIMIT 1 LOCK IN SHARE MODE) IS NULL LIMIT 1",
            self.child_sql.quoted_name(),
            self.rows,
            self.parent_sql.quoted_name()
        );
        session.exists(sql).await
    }

    /// Whether a row's parent is one that the source had not received, and may therefore have replaced the one that the source meant.
    async fn has_replaced_parent(
        &self,
        session: &mut Session,
        local: &LocalWrites,
        acknowledged: &TransactionSet,
    ) -> Result<bool, Error> {
        let list = |names: &[String]| names.iter().map(|name| quote::identifier(name)).join(", ");
        let table = self.parent_sql.table();
        let sql = format!(
            "SELECT {} FROM {} {NOT_A_VIEW} WHERE ({}) IN (SELECT {} FROM {} {NOT_A_VIEW} WHERE {})",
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
fn searches<'a>(group: &Group, tables: &'a TargetTables) -> Result<Vec<ParentSearch<'a>>, Error> {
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

/// Returns the condition for the row that a change leaves. Returns `None` if the row keeps its own key and its value in `key`, because a
/// cascade to that row is then an ordinary conflict.
fn attached_row(child: &TableSql, key: &ForeignKey, change: &Change) -> Result<Option<String>, Error> {
    let schema = &child.table().schema;
    let after = match change.plain() {
        Change::Insert { after, .. } => after,
        Change::Update { before, after, .. } => {
            let old = child.split(before)?;
            let new = child.split(after)?;
            let is_identifying = |at: usize| {
                schema.key.as_ref().is_none_or(|own| own.columns.contains(&at))
                    || has_name(&key.columns, &schema.columns[at].name)
            };
            if !(0..old.len()).any(|at| old[at] != new[at] && is_identifying(at)) {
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

/// Whether a change shows the key of every row that it leaves.
fn is_traceable(change: &Change) -> bool {
    matches!(change, Change::Insert { .. } | Change::Update { .. }) || change.images().1.is_none()
}

pub(super) fn error(table: &TableName) -> Error {
    let diagnostic = Diagnostic::new(
        ErrorCode::Unsuitable,
        format!("table {table} on the target"),
        "a row from the source whose parent the target's site has concurrently deleted, replaced or given another key",
        "an unchanged parent, because the foreign key cascades to the row on the source",
        Remedy::ResyncTable,
    );
    Error::refused(diagnostic.with_table(table))
}
