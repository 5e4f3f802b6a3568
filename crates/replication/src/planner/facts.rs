//! What a target shows, and the questions by which the planner asks for it.

use std::collections::{HashMap, HashSet};

use peer_schema::definition::TableDefinition;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::contract::RowSet;
use crate::ddl::takeover::JournalEntry;
use crate::ids::JobId;
use crate::planner::step::Step;

/// `None` until it has been read.
pub(super) type MaybeRead<T> = Option<T>;

/// The answers so far. All names are those of target tables.
#[derive(Debug, Default)]
pub struct TargetFacts {
    tables: HashMap<TableName, FoundTable>,
    /// The job's unfinished schema change.
    pub journal: MaybeRead<Option<JournalEntry>>,
    /// Whether the `RENAME` of that schema change has run.
    pub is_renamed: MaybeRead<bool>,
    /// The tables for which the job has a `Notice::SharedTable`.
    pub shared_tables: MaybeRead<HashSet<TableName>>,
    /// Whether the server ignores the case of table names.
    pub folds_names: MaybeRead<bool>,
}

#[derive(Debug, Default)]
pub struct FoundTable {
    /// Whether a table or a view has this name.
    pub exists: MaybeRead<bool>,
    /// Read together with `exists`.
    pub is_view: bool,
    pub definition: MaybeRead<Option<TableDefinition>>,
    /// The source tables that other jobs replicate into a table of this name, in any lettercase.
    pub writers: MaybeRead<Vec<(JobId, SourceTable)>>,
    /// Whether each search has found a row.
    pub searches: Vec<(RowProbe, bool)>,
    pub row_count: MaybeRead<u64>,
    pub checksum: MaybeRead<u64>,
    /// Whether no other job can alter the table until this one has committed.
    pub is_locked: bool,
    /// Whether `Step::CreateInParallel` has created the table. The other facts still describe the time before that.
    pub is_created: bool,
    /// The steps on this table that have failed for good, in order.
    pub refusals: Vec<Refusal>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowProbe {
    pub rows: RowSet,
    /// Whether to find uncommitted rows too, for whose commit a schema change would wait.
    pub includes_uncommitted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The server has rejected a step that alters the table, with this error number if it has sent one.
    Statement(Option<u16>),
    /// `Step::Expect` has found another definition.
    Definition,
    /// `Step::SwapRebuiltTable` has met an obstacle.
    RebuiltTable,
}

/// Each variant stands for a field of `TargetFacts` or `FoundTable`. Questions must be answered in their order, because a lock
/// outdates the earlier answers, and because all jobs must take their locks in the same order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    Lock(TableName),
    Journal,
    IsRenamed,
    SharedTables,
    FoldsNames,
    Writers(TableName),
    Exists(TableName),
    Definition(TableName),
    Search(TableName, RowProbe),
    RowCount(TableName),
    Checksum(TableName),
}

impl TargetFacts {
    pub(super) fn table(&self, name: &TableName) -> Option<&FoundTable> {
        self.tables.get(name)
    }

    pub fn table_mut(&mut self, name: &TableName) -> &mut FoundTable {
        self.tables.entry(name.clone()).or_default()
    }

    /// Records a lock. Until now, another job could change the table and its own record of it.
    pub fn lock(&mut self, name: &TableName) {
        *self.table_mut(name) = FoundTable {
            is_locked: true,
            ..FoundTable::default()
        };
        self.shared_tables = None;
    }

    pub fn locked_tables(&self) -> impl Iterator<Item = &TableName> {
        self.tables.iter().filter(|(_, table)| table.is_locked).map(|(name, _)| name)
    }

    /// Whether `step` may harm a row that a search has not found, so that it must not wait for its lock a second time. The writes that
    /// have queued behind it run when it gives up.
    pub fn may_expire_for(&self, step: &Step) -> bool {
        let has_empty_search = |table: &FoundTable| table.searches.iter().any(|(_, has_rows)| !has_rows);
        let may_harm_rows =
            matches!(step, Step::Alter(_) | Step::ExchangePartition { .. } | Step::Rename(_)) || !step.destroys().is_empty();
        may_harm_rows
            && step
                .tables()
                .into_iter()
                .filter_map(|name| self.table(name))
                .any(has_empty_search)
    }

    /// Removes the facts that these steps have outdated, so that the others can serve the next event.
    pub fn outdate(&mut self, steps: &[Step]) {
        for step in steps {
            match step {
                Step::RecordIntent { entry, .. } => self.journal = Some(Some(entry.clone())),
                Step::Notify { .. } | Step::ForgetSharing(_) => self.shared_tables = None,
                Step::CreateSchema { .. } | Step::CreateInParallel(_) => {}
                step => {
                    for table in step.tables() {
                        self.forget(table);
                    }
                }
            }
        }
    }

    /// Forgets what a change to a table may have outdated.
    pub fn forget(&mut self, name: &TableName) {
        if let Some(table) = self.tables.get_mut(name) {
            *table = FoundTable {
                writers: table.writers.take(),
                is_locked: table.is_locked,
                ..FoundTable::default()
            };
        }
    }
}
