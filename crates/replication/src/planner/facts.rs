//! What a target shows, and the questions by which the planner asks for it.

use std::collections::{HashMap, HashSet};

use peer_schema::definition::TableDefinition;
use peer_schema::sql::name::TableName;
use peer_schema::table::TableSchema;

use crate::contract::RowSet;
use crate::ddl::takeover::JournalEntry;
use crate::ids::JobId;

/// `None` until it has been read.
pub(super) type Fact<T> = Option<T>;

/// The answers so far. All names are those of target tables.
#[derive(Debug, Default)]
pub struct TargetFacts {
    tables: HashMap<TableName, ObservedTable>,
    /// The job's unfinished schema change.
    pub journal: Fact<Option<JournalEntry>>,
    /// Whether the `RENAME` of that schema change has run.
    pub is_renamed: Fact<bool>,
    /// The tables for which the job has a `Notice::SharedTable`.
    pub shared_tables: Fact<HashSet<TableName>>,
    /// Whether the server ignores the case of table names.
    pub folds_names: Fact<bool>,
}

#[derive(Debug, Default)]
pub struct ObservedTable {
    /// Whether a table or a view has this name.
    pub exists: Fact<bool>,
    pub definition: Fact<Option<TableDefinition>>,
    /// The source tables that other jobs replicate into a table of this name, in any lettercase.
    pub writers: Fact<Vec<(JobId, TableSchema)>>,
    /// Whether each search has found a row.
    pub searches: Vec<(RowSearch, bool)>,
    pub row_count: Fact<u64>,
    pub checksum: Fact<u64>,
    /// Whether no other job can alter the table until this one has committed.
    pub is_locked: bool,
    /// Whether `Step::CreateInParallel` has created the table. The other facts still describe the time before that.
    pub is_created: bool,
    /// The steps on this table that have failed for good, in order.
    pub refusals: Vec<Refusal>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowSearch {
    pub rows: RowSet,
    /// Whether to find uncommitted rows too, for whose commit a schema change would wait.
    pub includes_uncommitted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The server has rejected `Step::Alter`, with this error number if it has sent one.
    Statement(Option<u16>),
    /// `Step::Expect` has found another definition.
    Definition,
    /// `Step::SwapRebuiltTable` has met an obstacle.
    RebuiltTable,
}

/// Each variant stands for a field of `TargetFacts` or `ObservedTable`. Questions must be answered in their order, because a lock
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
    Search(TableName, RowSearch),
    RowCount(TableName),
    Checksum(TableName),
}

impl TargetFacts {
    pub(super) fn table(&self, name: &TableName) -> Option<&ObservedTable> {
        self.tables.get(name)
    }

    pub fn table_mut(&mut self, name: &TableName) -> &mut ObservedTable {
        self.tables.entry(name.clone()).or_default()
    }

    /// Records a lock. Until now, another job could change the table and its own record of it.
    pub fn lock(&mut self, name: &TableName) {
        *self.table_mut(name) = ObservedTable {
            is_locked: true,
            ..ObservedTable::default()
        };
        self.shared_tables = None;
    }

    pub fn locked_tables(&self) -> impl Iterator<Item = &TableName> {
        self.tables.iter().filter(|(_, table)| table.is_locked).map(|(name, _)| name)
    }

    /// Forgets what the job's own change to a table may have outdated.
    pub(super) fn forget(&mut self, name: &TableName) {
        if let Some(table) = self.tables.get_mut(name) {
            *table = ObservedTable {
                writers: table.writers.take(),
                is_locked: table.is_locked,
                ..ObservedTable::default()
            };
        }
    }
}
