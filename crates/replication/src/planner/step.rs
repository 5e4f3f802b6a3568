//! The steps of a plan. All names and definitions are the target's.

use std::fmt;

use itertools::Itertools;
use peer_schema::definition::{ChangeIntent, DdlSession, ForeignKey, TableChange, TableDefinition};
use peer_schema::sql::name::TableName;
use peer_schema::table::TargetTable;

use crate::contract::RowSet;
use crate::ddl::rebuild::RebuildDefinitions;
use crate::ddl::takeover::JournalEntry;
use crate::diagnostic::Diagnostic;
use crate::ids::JobId;
use crate::planner::expectation::Expectation;

/// After a crash, a new plan omits the steps that have run, unless they are safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Commits the journal entry of a statement that must not run twice. A rename also needs its marker table.
    RecordIntent {
        entry: JournalEntry,
        renames: bool,
    },
    Notify {
        notice: Notice,
        tables: Vec<(JobId, TableName)>,
    },
    /// Deletes the job's `Notice::SharedTable`.
    ForgetSharing(TableName),
    /// Drops the views that the job has installed under these source names.
    DropViews(Vec<TableName>),
    /// Creates the schema of this table, unless it exists.
    CreateSchema {
        table: TableName,
        collation: Option<String>,
    },
    SetCollation {
        schema: String,
        collation: String,
    },
    /// `related` has the existing tables that may be its parents or children.
    CreateTable {
        table: Box<TargetTable>,
        related: Vec<TargetTable>,
    },
    /// Creates as many of these tables as the server accepts without knowing their related tables.
    CreateInParallel(Vec<TargetTable>),
    /// Creates the table's staging table, with the live table's constraints and with those of its indexes that `foreign_indexes` names.
    CreateStagingTable {
        table: Box<TargetTable>,
        foreign_indexes: Vec<String>,
        related: Vec<TargetTable>,
    },
    Alter(Box<TableAlteration>),
    /// Has the effect of `Alter`, by swapping in the table that was rebuilt during an online schema change.
    SwapRebuiltTable(Box<TableAlteration>),
    /// Fails unless the table has the expected definition.
    Expect {
        table: TableName,
        expectation: Box<Expectation>,
    },
    RaiseCounter {
        table: TableName,
        next: u64,
    },
    ExchangePartition {
        table: TableName,
        partition: String,
        with: TableName,
    },
    /// Renames the tables and the journal's marker atomically.
    Rename(Vec<(TableName, TableName)>),
    /// Drops the table's foreign keys and the checks that the job has given it. `only` limits that to some names.
    ReleaseConstraints {
        table: Box<TargetTable>,
        only: Option<Vec<String>>,
    },
    /// Gives the foreign key with the name of `key` this definition, if the table has such a key.
    RestoreForeignKey {
        table: TableName,
        key: Box<ForeignKey>,
    },
    /// Replaces or drops the table's equivalent of `old`, whatever its name.
    RepointForeignKey {
        table: TableName,
        old: Box<ForeignKey>,
        new: Option<Box<ForeignKey>>,
    },
    /// Points the keys of `children` that name former columns of `parent` at `replacement`, which does not exist yet.
    UpdateReferences {
        parent: TableName,
        replacement: TableName,
        children: Vec<TargetTable>,
    },
    /// Replaces the table with its staging table, if that still exists.
    SwapStagingTable {
        table: TableName,
        guard: Option<Box<RowGuard>>,
    },
    /// Drops the staging table of this table.
    DropStagingTable(TableName),
    /// Adds those of the table's constraints that it lacks and accepts.
    RestoreConstraints(Box<TargetTable>),
    DropTable(TableName),
    Truncate(TableName),
    /// Like `Truncate`, but deletes the rows in batches instead of blocking readers.
    Empty(TableName),
    DeleteRows {
        table: TableName,
        rows: RowSet,
    },
    /// Sets `columns` to a time in microseconds. `preserved` are the columns whose `ON UPDATE` must not fire.
    MarkRows {
        table: TableName,
        rows: RowSet,
        columns: Vec<String>,
        preserved: Vec<String>,
        time_us: u64,
    },
}

/// The rows that a replaced table must not have. An application may write one after the planner's search, so the table is searched
/// again once it has lost its name. If it has such a row, the job stops instead of dropping it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowGuard {
    pub rows: RowSet,
    pub stop: Diagnostic,
}

/// What one writer of a target table tells the others, whose contracts it cannot amend without their fences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The job's rows in this target table cannot be told from another writer's, which stay even if that writer is purged.
    SharedTable,
    /// The target table of this source table was missing, and another writer has created it again.
    LostRows,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableAlteration {
    pub table: TableName,
    pub before: TableDefinition,
    pub after: TableDefinition,
    pub intent: ChangeIntent,
    /// The definition that the table really has.
    pub current: TableDefinition,
    /// The settings that determine the values of existing rows.
    pub session: DdlSession,
    /// Whether the table is resynchronized afterwards, so that the values of a new column do not matter.
    pub is_resynced: bool,
    /// Whether this is the statement that `Step::RecordIntent` has announced.
    pub is_journaled: bool,
}

impl TableAlteration {
    pub fn change(&self) -> TableChange<'_> {
        TableChange {
            before: &self.before,
            after: &self.after,
            intent: &self.intent,
        }
    }

    pub fn for_rebuild(&self) -> RebuildDefinitions<'_> {
        RebuildDefinitions {
            name: &self.table,
            before: &self.before,
            current: &self.current,
            after: &self.after,
        }
    }

    /// Returns `None` if there is nothing to change.
    pub(super) fn statement(&self) -> Option<String> {
        self.change().statement(&self.table, &self.current, self.after.server)
    }
}

/// Data that a step removes from the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destruction<'a> {
    Table(&'a TableName),
    Rows(&'a TableName, &'a RowSet),
    Column(&'a TableName, &'a str),
    Partition(&'a TableName, &'a str),
}

impl Step {
    pub fn destroys(&self) -> Vec<Destruction<'_>> {
        match self {
            Self::DropTable(table) | Self::SwapStagingTable { table, .. } => vec![Destruction::Table(table)],
            Self::Truncate(table) | Self::Empty(table) => vec![Destruction::Rows(table, &RowSet::All)],
            Self::DeleteRows { table, rows } => vec![Destruction::Rows(table, rows)],
            Self::Alter(alteration) | Self::SwapRebuiltTable(alteration) => {
                let TableAlteration {
                    table, before, intent, ..
                } = &**alteration;
                let is_kept = |old: &str| alteration.after.columns.iter().any(|new| intent.supplies(old, &new.name));
                let columns = before.columns.iter().filter(|column| !is_kept(&column.name));
                let partitions = intent.dropped_partitions.iter().chain(&intent.truncated_partitions);
                columns
                    .map(|column| Destruction::Column(table, &column.name))
                    .chain(partitions.map(|partition| Destruction::Partition(table, partition)))
                    .collect()
            }
            Self::RecordIntent { .. }
            | Self::Notify { .. }
            | Self::ForgetSharing(_)
            | Self::DropViews(_)
            | Self::CreateSchema { .. }
            | Self::SetCollation { .. }
            | Self::CreateTable { .. }
            | Self::CreateInParallel(_)
            | Self::CreateStagingTable { .. }
            | Self::Expect { .. }
            | Self::RaiseCounter { .. }
            | Self::ExchangePartition { .. }
            | Self::Rename(_)
            | Self::ReleaseConstraints { .. }
            | Self::RestoreForeignKey { .. }
            | Self::RepointForeignKey { .. }
            | Self::UpdateReferences { .. }
            | Self::DropStagingTable(_)
            | Self::RestoreConstraints(_)
            | Self::MarkRows { .. } => Vec::new(),
        }
    }

    /// Returns the job's tables that the step changes.
    pub(super) fn tables(&self) -> Vec<&TableName> {
        match self {
            Self::RecordIntent { .. }
            | Self::Notify { .. }
            | Self::ForgetSharing(_)
            | Self::DropViews(_)
            | Self::SetCollation { .. } => Vec::new(),
            Self::CreateTable { table, .. }
            | Self::CreateStagingTable { table, .. }
            | Self::ReleaseConstraints { table, .. }
            | Self::RestoreConstraints(table) => vec![&table.name],
            Self::CreateInParallel(tables) | Self::UpdateReferences { children: tables, .. } => {
                tables.iter().map(|table| &table.name).collect()
            }
            Self::Alter(alteration) | Self::SwapRebuiltTable(alteration) => vec![&alteration.table],
            Self::ExchangePartition { table, with, .. } => vec![table, with],
            Self::Rename(pairs) => pairs.iter().flat_map(|(from, to)| [from, to]).collect(),
            Self::CreateSchema { table, .. }
            | Self::Expect { table, .. }
            | Self::RaiseCounter { table, .. }
            | Self::RestoreForeignKey { table, .. }
            | Self::RepointForeignKey { table, .. }
            | Self::SwapStagingTable { table, .. }
            | Self::DropStagingTable(table)
            | Self::DropTable(table)
            | Self::Truncate(table)
            | Self::Empty(table)
            | Self::DeleteRows { table, .. }
            | Self::MarkRows { table, .. } => vec![table],
        }
    }

    /// Whether the server's error proves that the statement in the journal has had no effect.
    pub fn is_journaled(&self) -> bool {
        match self {
            Self::Alter(alteration) => alteration.is_journaled,
            step => matches!(step, Self::ExchangePartition { .. }),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RecordIntent { .. } => write!(f, "record the statement in the journal"),
            Self::Notify { notice, tables } => {
                let news = match notice {
                    Notice::SharedTable => "is shared",
                    Notice::LostRows => "has lost its rows",
                };
                let notices = tables
                    .iter()
                    .map(|(job, table)| format!("tell job {} that {table} {news}", job.name));
                write!(f, "{}", notices.format(", "))
            }
            Self::ForgetSharing(table) => write!(f, "forget that {table} was shared"),
            Self::DropViews(names) => write!(f, "drop the job's views named {}", names.iter().format(", ")),
            Self::CreateSchema { table, .. } => write!(f, "create schema {} unless it exists", table.schema),
            Self::SetCollation { schema, collation } => write!(f, "give schema {schema} the collation {collation}"),
            Self::CreateTable { table, .. } => write!(f, "create {}", table.name),
            Self::CreateInParallel(tables) => write!(f, "create {} tables in parallel", tables.len()),
            Self::CreateStagingTable { table, .. } => write!(f, "create a staging table for {}", table.name),
            Self::Alter(alteration) => match alteration.statement() {
                Some(sql) => write!(f, "run {sql}"),
                None => write!(f, "leave {} as it is", alteration.table),
            },
            Self::SwapRebuiltTable(alteration) => write!(f, "replace {} with its rebuilt table", alteration.table),
            Self::Expect { table, .. } => write!(f, "check the definition of {table}"),
            Self::RaiseCounter { table, next } => write!(f, "raise the AUTO_INCREMENT counter of {table} to {next}"),
            Self::ExchangePartition { table, partition, with } => {
                write!(f, "exchange partition {partition} of {table} with {with}")
            }
            Self::Rename(pairs) => {
                write!(
                    f,
                    "rename {}",
                    pairs.iter().map(|(from, to)| format!("{from} to {to}")).format(", ")
                )
            }
            Self::ReleaseConstraints { table, .. } => write!(f, "drop constraints of {}", table.name),
            Self::RestoreForeignKey { table, key } => write!(f, "restore foreign key {} of {table}", key.name),
            Self::RepointForeignKey { table, old, .. } => write!(f, "update foreign key {} of {table}", old.name),
            Self::UpdateReferences { parent, .. } => write!(f, "update the foreign keys that refer to {parent}"),
            Self::SwapStagingTable { table, .. } => write!(f, "replace {table} with its staging table"),
            Self::DropStagingTable(table) => write!(f, "drop the staging table of {table}"),
            Self::RestoreConstraints(table) => write!(f, "restore the constraints of {}", table.name),
            Self::DropTable(table) => write!(f, "drop {table}"),
            Self::Truncate(table) | Self::Empty(table) => write!(f, "empty {table}"),
            Self::DeleteRows { table, .. } => write!(f, "delete the job's rows from {table}"),
            Self::MarkRows { table, rows, .. } => write!(f, "mark the rows of {table} where {} as deleted", rows.sql()),
        }
    }
}

impl fmt::Display for Destruction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(table) => write!(f, "table {table}"),
            Self::Rows(table, RowSet::All) => write!(f, "all rows of {table}"),
            Self::Rows(table, rows) => write!(f, "the rows of {table} where {}", rows.sql()),
            Self::Column(table, column) => write!(f, "column {column} of {table}"),
            Self::Partition(table, partition) => write!(f, "the rows in partition {partition} of {table}"),
        }
    }
}
