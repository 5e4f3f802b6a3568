//! The tables, copies and catalog of a job while the steps of one schema change are applied to them.
//!
//! A sink extracts the affected tables from its progress into a `DdlOutcome`, applies the steps to it, and commits the resulting
//! `ProgressEdit`.

use std::collections::BTreeSet;

use peer_schema::sql::name::{TableName, is_helper_table};
use peer_schema::table::{SourceTable, TableState, reshape};

use crate::ddl::mask_guard;
use crate::diagnostic::Diagnostic;
use crate::scope::selector::TableSelector;
use crate::scope::table_map::with_map;
use crate::stream::catalog::{Catalog, CatalogChange, GhostTable, OnlineTool};
use crate::stream::progress::{CopyRow, ExistingRowsAction, Progress};
use crate::stream::progress_edit::ProgressEdit;
use crate::stream::resync_step::ResyncCounts;
use crate::stream::schema_change::{Ddl, DdlStep, Replacement};
use crate::stream::transaction_set::TransactionId;

#[derive(Clone, Debug)]
pub struct DdlOutcome {
    /// `None` if no statement has caused the change.
    gtid: Option<TransactionId>,
    entries: Vec<Entry>,
    /// The indexes in `Progress::tables` and `Progress::copy` of the tables that left the job.
    removed: Vec<(Option<usize>, Option<usize>)>,
    catalog: Catalog,
    exclusive_target_schemas: BTreeSet<String>,
}

#[derive(Clone, Debug)]
struct Entry {
    table: SourceTable,
    copy: Option<CopyRow>,
    /// Indexes in `Progress::tables` and `Progress::copy`; `None` for a new element.
    indexes: (Option<usize>, Option<usize>),
}

impl Entry {
    fn new(progress: &Progress, at: usize) -> Self {
        let table = progress.tables[at].clone();
        let copy_at = progress.copy.iter().position(|row| row.table == table.name);
        Self {
            copy: copy_at.map(|at| progress.copy[at].clone()),
            table,
            indexes: (Some(at), copy_at),
        }
    }

    fn is_complete(&self) -> bool {
        self.copy.as_ref().is_none_or(|row| row.is_done)
    }

    /// Whether the current copy has written or compared any rows.
    fn has_rows(&self) -> bool {
        self.copy.as_ref().is_none_or(|row| row.is_done || row.cursor.is_some())
    }

    fn is_ahead(&self, gtid: Option<&TransactionId>) -> bool {
        self.copy
            .as_ref()
            .zip(gtid)
            .is_some_and(|(row, gtid)| row.since.contains(gtid))
    }

    /// Restarts the copy. If a fully copied table would have to be emptied, a staging table is used instead, so that readers
    /// never see it incomplete.
    fn schedule_recopy(&mut self, old_rows: ExistingRowsAction) {
        let is_visible = self.is_complete() || self.copy.as_ref().is_some_and(CopyRow::is_compared);
        self.table.state.resync_command = None;
        self.table.state.is_staged |= old_rows.needs_clearing() && is_visible;
        // A staging table is not visible, and is created again.
        let old_rows = match old_rows {
            ExistingRowsAction::Compared | ExistingRowsAction::Emptied if self.table.state.is_staged => {
                ExistingRowsAction::Dropped
            }
            old_rows => old_rows,
        };
        let old = self
            .copy
            .take()
            .unwrap_or_else(|| CopyRow::started(self.table.name.clone(), None));
        self.copy = Some(CopyRow {
            cursor: None,
            rows: 0,
            is_done: false,
            resync: ResyncCounts::default(),
            lacks_indexes: old.lacks_indexes && old_rows != ExistingRowsAction::Dropped,
            old_rows: if old.old_rows == ExistingRowsAction::Dropped {
                ExistingRowsAction::Dropped
            } else {
                old_rows
            },
            ..old
        });
    }
}

impl DdlOutcome {
    /// Extracts the affected tables from `progress`. These are the tables named in the steps, and any table that shares a
    /// target table with them. Also included are tables with a foreign key to a renamed table or column, and tables that have
    /// a staging table.
    pub fn begin(progress: &Progress, ddl: &Ddl, wanted: &TableSelector) -> Self {
        let names: BTreeSet<&TableName> = ddl.steps.iter().flat_map(DdlStep::tables).collect();
        let targets: Vec<TableName> = names.iter().filter_map(|name| Some(wanted.choice(name)?.to)).collect();
        let renames = ddl
            .steps
            .iter()
            .any(|step| matches!(step, DdlStep::Rename { .. } | DdlStep::Repoint { .. }))
            || !ddl.intent.renamed_columns.is_empty();
        let is_concerned = |table: &SourceTable| {
            let target = table.target_name();
            let shares = |other: &TableName| {
                other.table.eq_ignore_ascii_case(&target.table) && other.schema.eq_ignore_ascii_case(&target.schema)
            };
            names.contains(&table.name)
                || table.state.is_staged
                || targets.iter().any(shares)
                || (renames && table.definition.foreign_keys.iter().any(|key| names.contains(&key.parent)))
        };
        let indexes = (0..progress.tables.len()).filter(|at| is_concerned(&progress.tables[*at]));
        Self {
            entries: indexes.map(|at| Entry::new(progress, at)).collect(),
            gtid: Some(ddl.gtid.clone()),
            removed: Vec::new(),
            catalog: progress.catalog.clone(),
            exclusive_target_schemas: exclusive_target_schemas(progress, ddl),
        }
    }

    /// Returns the changes to `progress` that resynchronize these tables, and all that their cascades reach.
    pub fn of_resync(progress: &Progress, names: &[TableName]) -> ProgressEdit {
        let indexes = (0..progress.tables.len()).filter(|at| names.contains(&progress.tables[*at].name));
        let mut outcome = Self {
            entries: indexes.map(|at| Entry::new(progress, at)).collect(),
            gtid: None,
            removed: Vec::new(),
            catalog: progress.catalog.clone(),
            exclusive_target_schemas: BTreeSet::new(),
        };
        for entry in &mut outcome.entries {
            entry.schedule_recopy(ExistingRowsAction::Compared);
        }
        outcome.finish(progress)
    }

    /// Returns the target schemas whose tables all come from the altered schema. Used for `DdlStep::AlterSchema`.
    pub(crate) fn exclusive_target_schemas(&self) -> &BTreeSet<String> {
        &self.exclusive_target_schemas
    }

    pub fn forget_ghost(&mut self, ghost: &TableName) {
        self.catalog.forget(ghost);
    }

    pub fn tables(&self) -> impl Iterator<Item = &SourceTable> {
        self.entries.iter().map(|entry| &entry.table)
    }

    pub fn table(&self, name: &TableName) -> Option<&SourceTable> {
        self.entry(name).map(|entry| &entry.table)
    }

    pub fn copy(&self, name: &TableName) -> Option<&CopyRow> {
        self.entry(name)?.copy.as_ref()
    }

    /// Whether the table's copy has finished or was never needed.
    pub fn is_complete(&self, name: &TableName) -> bool {
        self.entry(name).is_some_and(Entry::is_complete)
    }

    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Adds a table or replaces its definition.
    pub fn put(&mut self, table: SourceTable) {
        match self.entry_mut(&table.name) {
            Some(entry) => entry.table = table,
            None => {
                self.catalog.forget(&table.name);
                self.entries.push(Entry {
                    table,
                    copy: None,
                    indexes: (None, None),
                });
            }
        }
    }

    pub fn remove(&mut self, name: &TableName) {
        self.catalog.forget(name);
        let removed = self.entries.extract_if(.., |entry| entry.table.name == *name);
        self.removed.extend(removed.map(|entry| entry.indexes));
    }

    /// Applies a `DdlStep::Replace` for a table that exists at this position of the log, but no longer exists on the source.
    pub fn remove_vanished(&mut self, name: &TableName) {
        self.remove(name);
        self.catalog.add_vanished(name);
    }

    /// Whether the table's definition was read on the source after this schema change, and so already shows its effect.
    pub fn is_ahead(&self, name: &TableName) -> bool {
        self.entry(name).is_some_and(|entry| entry.is_ahead(self.gtid.as_ref()))
    }

    /// Starts the copy of a known table from its beginning.
    pub(crate) fn schedule_recopy(&mut self, name: &TableName, old_rows: ExistingRowsAction) {
        if let Some(entry) = self.entry_mut(name) {
            entry.schedule_recopy(old_rows);
        }
    }

    /// Records that a table gets its missing indexes after its last chunk.
    pub(crate) fn defer_indexes(&mut self, name: &TableName) {
        if let Some(row) = self.entry_mut(name).and_then(|entry| entry.copy.as_mut()) {
            row.lacks_indexes = true;
        }
    }

    /// Adds or replaces a table that was looked up on the source, and starts its copy.
    pub fn replace(&mut self, by: &Replacement, old_rows: ExistingRowsAction) {
        let name = &by.table.name;
        self.catalog.forget(name);
        let state = self.table(name).map(|known| known.state.clone());
        self.put(SourceTable {
            state: TableState {
                plain_columns: by.table.state.plain_columns.clone(),
                foreign_indexes: by.table.state.foreign_indexes.clone(),
                replaced_rows: by.table.state.replaced_rows.clone(),
                contract: by.table.state.contract.clone(),
                guards_foreign_values: by.table.state.guards_foreign_values,
                ..state.clone().unwrap_or_default()
            },
            ..by.table.clone()
        });
        let Some(entry) = self.entry_mut(name) else { return };
        if state.is_none() {
            entry.copy = Some(CopyRow::started(name.clone(), None));
        }
        entry.schedule_recopy(old_rows);
        if let Some(row) = &mut entry.copy {
            (row.since, row.rows_estimate) = (by.since.clone(), by.rows_estimate);
        }
    }

    /// Applies `DdlStep::Rename`. Foreign keys are updated to their parents' new names, even if a parent leaves the job.
    ///
    /// # Errors
    /// The rule for a new name does not match the columns of the table.
    pub fn rename(
        &mut self,
        pairs: &[(TableName, TableName)],
        moved: &[(TableName, Option<TableName>)],
        wanted: &TableSelector,
    ) -> Result<(), Vec<Diagnostic>> {
        for (from, to) in moved {
            self.catalog.forget(from);
            if to.is_none() {
                self.remove(from);
            }
        }
        let after = |name: &TableName| reshape::name_after(name, pairs);
        let new_name = |name: &TableName| {
            if moved.iter().any(|(from, _)| from == name) {
                after(name)
            } else {
                name.clone()
            }
        };
        self.move_tables(wanted, new_name, |_, parent| after(parent))
    }

    /// Applies `DdlStep::Repoint`.
    ///
    /// # Errors
    /// Same as `rename`.
    pub fn repoint(&mut self, pairs: &[(TableName, TableName)], wanted: &TableSelector) -> Result<(), Vec<Diagnostic>> {
        let parent_after = |child: &TableName, parent: &TableName| {
            let pair = pairs.iter().find(|(from, _)| from == parent && from != child);
            pair.map_or(parent, |(_, to)| to).clone()
        };
        self.move_tables(wanted, TableName::clone, parent_after)
    }

    fn move_tables(
        &mut self,
        wanted: &TableSelector,
        name_after: impl Fn(&TableName) -> TableName,
        parent_after: impl Fn(&TableName, &TableName) -> TableName,
    ) -> Result<(), Vec<Diagnostic>> {
        let moved = |table: &SourceTable| {
            table.unmapped(reshape::moved(table, &name_after(&table.name), |parent| {
                parent_after(&table.name, parent)
            }))
        };
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_ahead(self.gtid.as_ref())) {
            let left_out = entry.table.map.as_ref().map_or(&[][..], |map| &map.left_out);
            let table = with_map(moved(&entry.table), wanted, left_out)?;
            mask_guard::check_remapped(&entry.table, &table).map_err(|fault| vec![fault])?;
            entry.table = table;
            entry.copy.iter_mut().for_each(|row| row.table.clone_from(&entry.table.name));
        }
        for ghost in self.catalog.ghosts_mut() {
            ghost.definition = moved(&ghost.definition);
        }
        Ok(())
    }

    /// Updates the foreign keys of other tables for the columns that `ddl` renames in `parent`.
    pub(crate) fn follow_columns(&mut self, parent: &TableName, ddl: &Ddl) {
        let is_child = |entry: &&mut Entry| entry.table.name != *parent && !entry.is_ahead(Some(&ddl.gtid));
        let tables = self.entries.iter_mut().filter(is_child).map(|entry| &mut entry.table);
        for child in tables.chain(self.catalog.ghosts_mut().iter_mut().map(|ghost| &mut ghost.definition)) {
            reshape::follow_parent_columns(child, parent, &ddl.intent);
        }
    }

    pub fn set_collation(&mut self, schema: &str, collation: &str) {
        self.catalog.set_collation(schema, Some(collation));
    }

    /// Marks the ghost tables of `original` as outdated, because they lack a change that was made to it.
    pub fn invalidate_ghosts(&mut self, original: &TableName) {
        for ghost in self.catalog.ghosts_mut() {
            ghost.is_outdated |= ghost.original == *original;
        }
    }

    /// Applies `DdlStep::Catalog`. A ghost table whose new definition is unknown is no longer tracked, and is looked up on the source
    /// if it later replaces the original table.
    pub fn note(&mut self, change: &CatalogChange, ddl: &Ddl) {
        let definition = ddl.resolved_table().cloned();
        let catalog = &mut self.catalog;
        match change {
            CatalogChange::Collation { schema, collation } => catalog.set_collation(schema, collation.as_deref()),
            CatalogChange::Skipped { table } => catalog.add_skipped(table),
            CatalogChange::GhostDropped { ghost } => catalog.forget(ghost),
            CatalogChange::GhostTool { ghost, tool } => catalog
                .ghost_mut(ghost)
                .into_iter()
                .for_each(|ghost| ghost.tool.clone_from(tool)),
            CatalogChange::OriginalGone { ghost } => catalog
                .ghost_mut(ghost)
                .into_iter()
                .for_each(|ghost| ghost.is_original_gone = true),
            CatalogChange::GhostCreated { original, tool, .. } => definition.into_iter().for_each(|definition| {
                catalog.add_ghost(GhostTable {
                    definition,
                    original: original.clone(),
                    tool: tool.clone(),
                    touched_columns: Vec::new(),
                    alterations: Vec::new(),
                    is_outdated: false,
                    is_original_gone: false,
                });
            }),
            CatalogChange::GhostAltered { ghost } => match (catalog.ghost_mut(ghost), definition) {
                (Some(ghost), Some(definition)) => {
                    // pt-online-schema-change alters the ghost table before it creates its triggers. If the triggers already exist,
                    // someone else is altering the ghost table while rows are being copied.
                    ghost.is_outdated |= ddl.intent.removes_rows() || matches!(ghost.tool, Some(OnlineTool::PtOsc { .. }));
                    let renamed = ddl.intent.renamed_columns.iter().cloned().flat_map(<[String; 2]>::from);
                    ghost
                        .touched_columns
                        .extend(renamed.chain(ddl.intent.dropped_columns.iter().cloned()));
                    ghost.alterations.push(ddl.intent.clone());
                    ghost.definition = definition;
                }
                _ => catalog.forget(ghost),
            },
        }
    }

    /// Returns the changes to `progress`, which must be the same value that was passed to `begin`.
    pub fn finish(mut self, progress: &Progress) -> ProgressEdit {
        self.recopy_reattached_children(progress);
        self.recopy_children(progress);
        let mut edit = ProgressEdit::new(progress);
        for Entry { table, copy, indexes } in self.entries {
            edit.tables.set(&progress.tables, indexes.0, table);
            copy.into_iter().for_each(|row| edit.copy.set(&progress.copy, indexes.1, row));
        }
        edit.tables.remove(
            &progress.tables,
            self.removed.iter().filter_map(|indexes| indexes.0).collect(),
        );
        edit.copy
            .remove(&progress.copy, self.removed.iter().filter_map(|indexes| indexes.1).collect());
        edit.catalog = Some(self.catalog).filter(|catalog| *catalog != progress.catalog);
        edit
    }

    /// Restarts the copy of a table whose key no longer refers to the old table of an online schema change, if that was a child itself.
    /// Cascades have then passed through it on the source, but not on the target.
    fn recopy_reattached_children(&mut self, progress: &Progress) {
        let old_parents = |table: &SourceTable| {
            let unlogged = table.cascades.iter().filter(|cascade| cascade.is_unlogged);
            unlogged.filter(|cascade| is_helper_table(&cascade.parent.table)).count()
        };
        let is_child = |name: &TableName| {
            let mut tables = progress.tables.iter();
            tables.any(|table| table.name == *name && table.has_unlogged_cascades())
        };
        for entry in &mut self.entries {
            let Some(before) = entry.indexes.0.map(|at| &progress.tables[at]) else {
                continue;
            };
            let after = &entry.table;
            let may_have_missed_cascade = old_parents(after) < old_parents(before)
                && (after.cascades.len() < before.cascades.len()
                    || after.cascades.iter().any(|cascade| is_child(&cascade.parent)));
            if may_have_missed_cascade && entry.has_rows() {
                entry.schedule_recopy(ExistingRowsAction::Compared);
            }
        }
    }

    /// Restarts the copy of child tables that already have rows on the target while a parent's copy is unfinished. The target can
    /// reproduce an unlogged cascade only from a complete parent, so a child must be compared after its parents
    /// (docs/algorithms/copy.md#cascades).
    fn recopy_children(&mut self, progress: &Progress) {
        let is_unfinished = |outcome: &Self, name: &TableName| match outcome.entry(name) {
            Some(entry) => !entry.is_complete(),
            None if outcome.catalog.is_skipped(name) => true,
            None => progress
                .copy
                .iter()
                .enumerate()
                .any(|(at, row)| !row.is_done && row.table == *name && !outcome.has_copy_index(at)),
        };
        // Each round either restarts a table that had rows or adds child tables to `entries`. Neither can happen twice for the
        // same table, so the loop ends.
        loop {
            let has_unfinished_parent = |table: &SourceTable| {
                let mut parents = table
                    .cascades
                    .iter()
                    .filter(|cascade| cascade.is_unlogged && cascade.parent != table.name);
                parents.any(|cascade| is_unfinished(self, &cascade.parent))
            };
            let is_due = |entry: &Entry| entry.has_rows() && has_unfinished_parent(&entry.table);
            if let Some(at) = self.entries.iter().position(is_due) {
                self.entries[at].schedule_recopy(ExistingRowsAction::Compared);
                continue;
            }
            let restarted: Vec<&TableName> = self
                .entries
                .iter()
                .filter(|entry| !entry.is_complete())
                .map(|entry| &entry.table.name)
                .collect();
            let is_child = |at: &usize| {
                progress.tables[*at]
                    .cascades
                    .iter()
                    .any(|cascade| restarted.contains(&&cascade.parent))
                    && !self.has_table_index(*at)
            };
            let children: Vec<Entry> = (0..progress.tables.len())
                .filter(is_child)
                .map(|at| Entry::new(progress, at))
                .collect();
            if children.is_empty() {
                return;
            }
            self.entries.extend(children);
        }
    }

    fn indexes(&self) -> impl Iterator<Item = &(Option<usize>, Option<usize>)> {
        self.entries.iter().map(|entry| &entry.indexes).chain(&self.removed)
    }

    fn has_table_index(&self, at: usize) -> bool {
        self.indexes().any(|indexes| indexes.0 == Some(at))
    }

    fn has_copy_index(&self, at: usize) -> bool {
        self.indexes().any(|indexes| indexes.1 == Some(at))
    }

    fn entry(&self, name: &TableName) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.table.name == *name)
    }

    fn entry_mut(&mut self, name: &TableName) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.table.name == *name)
    }
}

fn exclusive_target_schemas(progress: &Progress, ddl: &Ddl) -> BTreeSet<String> {
    let [DdlStep::AlterSchema { schema, .. }] = &ddl.steps[..] else {
        return BTreeSet::new();
    };
    let targets = |is_own: bool| -> BTreeSet<&String> {
        let tables = progress
            .tables
            .iter()
            .filter(|table| (table.name.schema == *schema) == is_own);
        tables.map(|table| &table.target_name().schema).collect()
    };
    targets(true).difference(&targets(false)).copied().cloned().collect()
}
