//! What a job owns in a target table. Everything that deletes rows, drops columns or replaces a table asks this rule
//! (docs/algorithms/resync.md#ownership).

use peer_schema::definition::TableDefinition;
use peer_schema::filter::RowFilter;
use peer_schema::sql::name::has_name;
use peer_schema::table::{RowKind, TableSchema};

use crate::scope::fan_in::RowSubset;

/// Who else writes to a target table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherWriters {
    None,
    /// Applications at the target's site, whose changes another job replicates back.
    TargetSite,
    /// Other source tables, whose filters select other keys or whose origin differs. Their rows stay when they leave their job.
    DisjointShards,
    /// Writers whose rows cannot be told from the job's (`merge = true`).
    Unknown,
}

impl OtherWriters {
    /// `others` has one element for each other source table that is replicated into the target table of `table`. It says whether that
    /// table has `merge = true`.
    pub fn new(table: &TableSchema, others: &[bool], has_loop_guard: bool) -> Self {
        if table.is_merged() || others.contains(&true) {
            Self::Unknown
        } else if !others.is_empty() || table.state.was_shared || table.transforms().has_origin() {
            Self::DisjointShards
        } else if has_loop_guard {
            Self::TargetSite
        } else {
            Self::None
        }
    }
}

/// The rows of `TableSchema::owned_part` that a job may delete because the source does not have them. It may always overwrite a row whose
/// key the source has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnedRows {
    All,
    /// The rows for which this SQL condition on the target's columns holds.
    Matching(String),
    None,
}

impl OwnedRows {
    /// `table` is the source table with its mapping.
    pub fn new(table: &TableSchema, writers: OtherWriters) -> Self {
        let filter = table.map.as_ref().and_then(|map| map.filter.as_deref());
        match (writers, filter) {
            _ if table.keeps_deleted_rows() => Self::None,
            (OtherWriters::DisjointShards, _) if table.transforms().has_origin() => Self::All,
            (OtherWriters::None, _) | (OtherWriters::TargetSite, None) => Self::All,
            (OtherWriters::TargetSite | OtherWriters::DisjointShards, Some(filter)) => {
                target_condition(table, filter).map_or(Self::None, Self::Matching)
            }
            (OtherWriters::DisjointShards, None) | (OtherWriters::Unknown, _) => Self::None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOwnership {
    pub rows: OwnedRows,
    pub writers: OtherWriters,
    /// Whether the table also holds rows of other origins, or rows that are marked as deleted.
    has_other_rows: bool,
    /// The columns that only the target has.
    pub foreign_columns: Vec<String>,
    /// The indexes that only the target has.
    pub foreign_indexes: Vec<String>,
}

impl TableOwnership {
    /// `table` is the source table with its mapping, and `current` is the target table's real definition. `given` holds the
    /// definitions that the job has given the target table, or is about to give it.
    pub fn new(table: &TableSchema, writers: OtherWriters, current: &TableDefinition, given: &[&TableDefinition]) -> Self {
        // A shard needs none of its values in a column that it has dropped.
        let columns = current.columns.iter().map(|column| &column.name);
        let columns = columns.filter(|name| !has_name(&table.state.retired_columns, name));
        let indexes = current.indexes.iter().map(|index| &index.name);
        Self {
            rows: OwnedRows::new(table, writers),
            writers,
            has_other_rows: table.transforms().shares_table(),
            foreign_columns: columns
                .filter(|name| given.iter().all(|given| given.column(name).is_none()))
                .cloned()
                .collect(),
            foreign_indexes: indexes
                .filter(|name| given.iter().all(|given| given.index(name).is_none()))
                .cloned()
                .collect(),
        }
    }

    /// Whether every row is the job's, so that it may discard the values of a column.
    pub fn has_all_rows(&self) -> bool {
        self.rows == OwnedRows::All && !self.has_other_rows
    }

    /// Whether the table has no rows or writers besides the job's, so that a staging table may replace it.
    pub fn is_sole_writer(&self) -> bool {
        self.has_all_rows() && self.writers == OtherWriters::None
    }

    /// Whether deleting a row and inserting it again loses nothing.
    pub fn has_all_columns(&self) -> bool {
        self.foreign_columns.is_empty()
    }
}

/// Records what a job must assume about a target table that it finds with rows of unknown origin. `may_keep_rows` says whether the job's
/// settings could have saved rows that the source has lost.
pub fn assume_unknown_history(table: &mut TableSchema, may_keep_rows: bool) {
    table.state.keeps_rows = may_keep_rows;
    // The rows outside a key range may belong to a shard whose job has not started yet, or has lost its progress too.
    table.state.was_shared |= RowSubset::from_table(table).restricts(&table.on_target().key_names());
}

/// Returns a filter as a condition on the target table; `None` if the target lacks one of its columns, or has it renamed or masked.
fn target_condition(table: &TableSchema, filter: &str) -> Option<String> {
    let filter = RowFilter::new(filter, table).ok()?;
    let has_all = filter.columns().all(|column| table.is_unchanged(&column.name));
    has_all.then(|| filter.sql())
}

/// Whether the job skips inserts or updates, whose absence a resynchronization would undo.
pub fn skips_writes(table: &TableSchema) -> bool {
    table
        .map
        .iter()
        .flat_map(|map| &map.skip)
        .any(|kind| *kind != RowKind::Delete)
}
