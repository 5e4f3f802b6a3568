//! A change of a job's scope: which tables it affects, and the target's progress afterwards (docs/algorithms/copy.md#scope).
//!
//! The source task computes the change (`peer_mysql::stages::scope_lookup`), because it knows which tables exist, and sends it as the
//! last item of a stream. The sink commits the whole change at once, and the next stream starts with the new scope.

use std::collections::BTreeMap;

use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use serde::{Deserialize, Serialize};

use crate::contract::{SurplusRows, surplus_rows};
use crate::scope::job_scope::{JobScope, ScopeEffect};
use crate::stream::catalog::Catalog;
use crate::stream::fingerprint::Fingerprint;
use crate::stream::position::Position;
use crate::stream::progress::{CopyRow, Progress};
use crate::stream::schema_change::Replacement;

/// The tables that a change of scope affects. All other tables keep streaming.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AffectedTables {
    /// Tables that are copied, or copied again.
    pub copied: Vec<TableName>,
    /// Tables that leave the job.
    pub leaving: Vec<TableName>,
}

impl AffectedTables {
    /// Compares two scopes. `known` are the job's tables as the target has them, and `found` are the source's tables in the next
    /// scope.
    ///
    /// A table that is missing on the target is not copied if both scopes select it identically, because its `CREATE TABLE`
    /// was skipped or comes later in the stream. Tables that receive cascades from a copied table are copied after
    /// that table.
    pub fn new(before: &JobScope, next: &JobScope, known: &[SourceTable], found: &[TableName]) -> Self {
        let mut concerned = Self::default();
        for table in known {
            match before.effect(next, &table.name) {
                // A table that neither scope selects is in the job for some other reason, and is not affected by this change.
                Some(ScopeEffect::Stays) | None => {}
                Some(ScopeEffect::Comes | ScopeEffect::CopiedAgain) => concerned.copied.push(table.name.clone()),
                Some(ScopeEffect::Leaves) => concerned.leaving.push(table.name.clone()),
            }
        }
        let is_new = |name: &&TableName| !known.iter().any(|table| table.name == **name);
        // The source may have renamed a table to a name that the target does not know yet. If the two scopes select that name
        // differently, copy the table, or it would keep its old rows after the rename is applied.
        let comes = |name: &&TableName| matches!(before.effect(next, name), Some(ScopeEffect::Comes | ScopeEffect::CopiedAgain));
        concerned.copied.extend(found.iter().filter(is_new).filter(comes).cloned());
        concerned.add_children(known);
        concerned
    }

    /// Also copies these tables, and their child tables among `known`.
    pub fn add_copied<'a>(&mut self, tables: impl Iterator<Item = &'a TableName>, known: &[SourceTable]) {
        for table in tables {
            if !self.copied.contains(table) {
                self.copied.push(table.clone());
            }
        }
        self.add_children(known);
    }

    /// Adds the tables that receive cascades from a copied table, directly or indirectly, to the tables to copy. Even a source that
    /// logs its cascades omits those of the changes that it has received by replication.
    fn add_children(&mut self, known: &[SourceTable]) {
        loop {
            let is_child = |table: &&SourceTable| {
                let is_concerned = self.copied.contains(&table.name) || self.leaving.contains(&table.name);
                !is_concerned && table.cascades.iter().any(|cascade| self.copied.contains(&cascade.parent))
            };
            let children: Vec<TableName> = known.iter().filter(is_child).map(|table| table.name.clone()).collect();
            if children.is_empty() {
                return;
            }
            self.copied.extend(children);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeChange {
    /// What the job replicates from now on.
    pub scope: JobScope,
    /// Tables that leave the job. Their data remains on the target.
    pub leaving: Vec<TableName>,
    /// Tables to copy, each with its current definition on the source.
    pub copied: Vec<Replacement>,
    /// Default collations of the schemas that the new rules can match, as the source has them now.
    pub collations: BTreeMap<String, String>,
    /// Set if the job gives up its position. `copied` then has all tables, as they are defined at the new position.
    pub restart: Option<NewPosition>,
}

/// Where a job continues after a break in its source's history (docs/algorithms/resync.md#restart). See `Progress` for the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPosition {
    pub executed: Position,
    pub fingerprint: Fingerprint,
    pub source_uuid: String,
    pub catalog: Catalog,
}

impl ScopeChange {
    /// Whether the change replaces or removes the definition of this table.
    pub fn affects(&self, name: &TableName) -> bool {
        self.leaving.contains(name) || self.copied.iter().any(|by| by.table.name == *name)
    }

    /// Whether a table leaves the job only because the source has dropped or renamed it in the part of the log that the job skips.
    pub fn abandons(&self, name: &TableName) -> bool {
        self.restart.is_some() && self.leaving.contains(name) && self.scope.selector().choice(name).is_some()
    }

    /// Returns the progress after the change is committed. `copy` has one row for each table to be copied, in the same order.
    pub fn progress_after(&self, mut progress: Progress, copy: Vec<CopyRow>) -> Progress {
        if let Some(mut restart) = self.restart.clone() {
            let is_mirror = |table: &&SourceTable| surplus_rows(table) == SurplusRows::Deleted;
            let abandoned = progress.tables.iter().filter(|table| self.abandons(&table.name));
            restart.catalog.set_abandoned(&progress.catalog, abandoned.filter(is_mirror));
            progress = Progress {
                seq: progress.seq,
                executed: restart.executed,
                fingerprint: restart.fingerprint,
                source_uuid: restart.source_uuid,
                catalog: restart.catalog,
                ..Progress::default()
            };
        }
        progress.tables.retain(|table| !self.leaving.contains(&table.name));
        progress.copy.retain(|row| !self.leaving.contains(&row.table));
        for (by, row) in self.copied.iter().zip(copy) {
            match progress.tables.iter_mut().find(|table| table.name == by.table.name) {
                Some(table) => table.clone_from(&by.table),
                None => progress.tables.push(by.table.clone()),
            }
            match progress.copy.iter_mut().find(|known| known.table == row.table) {
                // An empty `since` means that the table keeps its definition. Keep the old `since` too, because it lists the
                // transactions that this definition already reflects.
                Some(known) if row.since.is_empty() => {
                    *known = CopyRow {
                        since: known.since.clone(),
                        ..row
                    }
                }
                Some(known) => *known = row,
                None => progress.copy.push(row),
            }
        }
        let removed = self.leaving.iter().filter(|name| !self.abandons(name));
        for table in removed.chain(self.copied.iter().map(|by| &by.table.name)) {
            progress.catalog.forget(table);
        }
        for (schema, collation) in &self.collations {
            if progress.catalog.collation(schema).is_none() {
                progress.catalog.set_collation(schema, Some(collation));
            }
        }
        progress.scope = Some(Box::new(self.scope.clone()));
        progress
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use peer_schema::fixtures::table_of;
    use peer_schema::table::{Cascade, ColumnKind, TableSchema};

    use super::*;
    use crate::scope::selection::Selection;
    use crate::stream::transaction_set::TransactionSet;

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    fn table(of: &str) -> SourceTable {
        SourceTable::from(TableSchema {
            name: name(of),
            ..table_of(vec![ColumnKind::Year], 1)
        })
    }

    fn scope(tables: &[&str], again: &[&str]) -> JobScope {
        let tables = tables.iter().map(|table| name(table)).collect();
        let resyncs: BTreeMap<String, u64> = again.iter().map(|table| (name(table).to_string(), 2)).collect();
        JobScope::new(tables, Selection::default(), resyncs)
    }

    fn names(tables: &[TableName]) -> Vec<&str> {
        tables.iter().map(|name| name.table.as_str()).collect()
    }

    #[test]
    fn tables_in_both_scopes_are_unaffected() {
        let known = [table("a"), table("b")];
        // Both scopes select `skipped`, but the target lacks it: its `CREATE TABLE` was skipped or is still to come.
        let before = scope(&["a", "b", "skipped"], &[]);
        let next = scope(&["b", "skipped", "new"], &[]);
        let found = [name("b"), name("skipped"), name("new")];
        let concerned = AffectedTables::new(&before, &next, &known, &found);
        assert_eq!(
            (names(&concerned.copied), names(&concerned.leaving)),
            (vec!["new"], vec!["a"])
        );
    }

    #[test]
    fn pending_rename_with_changed_rows_is_copied() {
        // `a` was renamed to `b` on the source, and the target has not applied the rename yet.
        let concerned = AffectedTables::new(
            &scope(&["a", "b"], &[]),
            &scope(&["a", "b"], &["b"]),
            &[table("a")],
            &[name("b")],
        );
        assert_eq!(names(&concerned.copied), ["b"]);
    }

    #[test]
    fn copying_a_parent_includes_its_children() {
        let child = |of: &str, parent: &str, is_unlogged| {
            SourceTable::from(TableSchema {
                cascades: vec![Cascade {
                    constraint: "c".into(),
                    parent: name(parent),
                    columns: vec!["id".into()],
                    is_unlogged,
                }],
                ..TableSchema::clone(&table(of))
            })
        };
        let known = [
            child("grandchild", "child", true),
            table("parent"),
            child("child", "parent", true),
            child("logged", "parent", false),
        ];
        let all = ["grandchild", "parent", "child", "logged"];
        let concerned = AffectedTables::new(&scope(&all, &[]), &scope(&all, &["parent"]), &known, &[]);
        assert_eq!(names(&concerned.copied), ["parent", "child", "logged", "grandchild"]);
        assert!(concerned.leaving.is_empty());
    }

    #[test]
    fn progress_keeps_table_order_and_other_copies() {
        let row = |of: &str, rows| CopyRow {
            rows,
            ..CopyRow::started(name(of), None)
        };
        let progress = Progress {
            tables: vec![table("a"), table("b"), table("c")],
            copy: vec![row("a", 1), row("b", 2), row("c", 3)],
            ..Progress::default()
        };
        let by = |of: &str| Replacement {
            table: table(of),
            since: TransactionSet::default(),
            rows_estimate: None,
        };
        let change = ScopeChange {
            restart: None,
            scope: scope(&["b", "c", "d"], &[]),
            leaving: vec![name("a")],
            copied: vec![by("d"), by("b")],
            collations: BTreeMap::new(),
        };
        assert!(change.affects(&name("a")) && change.affects(&name("b")) && !change.affects(&name("c")));
        let after = change.progress_after(progress, vec![row("d", 0), row("b", 0)]);
        let tables: Vec<TableName> = after.tables.iter().map(|table| table.name.clone()).collect();
        let copy: Vec<(&str, u64)> = after.copy.iter().map(|row| (row.table.table.as_str(), row.rows)).collect();
        assert_eq!(names(&tables), ["b", "c", "d"]);
        assert_eq!(copy, [("b", 0), ("c", 3), ("d", 0)]);
        assert_eq!(after.scope.as_deref(), Some(&change.scope));
    }
}
