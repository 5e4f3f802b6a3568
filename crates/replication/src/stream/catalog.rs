//! State that a job collects from the binary log in order to interpret later statements, in addition to its table
//! definitions.
//!
//! The catalog is part of `Progress`, and changes in the same commit as the table definitions (docs/algorithms/ddl.md#catalog).

use std::collections::BTreeMap;

use peer_schema::definition::ChangeIntent;
use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use serde::{Deserialize, Serialize};

use crate::ids::Epoch;

/// Maximum length of each list of tables. The oldest entry is forgotten first.
const ENTRIES_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// Default collations of the source schemas that the job's rules can match.
    collations: BTreeMap<String, String>,
    ghosts: Vec<GhostTable>,
    /// Tables whose `CREATE TABLE` was skipped. They may already exist on the source, so a later `CREATE TABLE IF NOT EXISTS`
    /// may have had no effect.
    skipped: Vec<TableName>,
    /// The skipped tables that the source no longer had. Their children are copied again, so their cascades do not matter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    vanished: Vec<TableName>,
    /// The source and target names of tables that stayed on the target because the job skipped their `DROP` or `RENAME` together with
    /// its backlog.
    abandoned: Vec<(TableName, TableName)>,
    /// An entry is removed only when its tables have been dropped, so it may outlive its ghost table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rebuilds: Vec<TableRebuild>,
}

/// The target's own counterpart of a ghost table (docs/algorithms/ddl.md#rebuild).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRebuild {
    /// The source table.
    pub table: TableName,
    /// Its target table, from which the names of the helper tables are derived.
    pub target: TableName,
    /// Identifies the ghost table's definition. See `ddl::rebuild::ghost_hash`.
    pub ghost_hash: String,
    /// Identifies the definition that the target table had when the new table was created.
    pub live_hash: String,
    /// The target columns whose values are copied.
    pub columns: Vec<String>,
    pub phase: RebuildPhase,
    /// The last owner that is known to have repeated its writes in the new table.
    pub epoch: Epoch,
    /// The number of the job's events, such as pauses, when the task that began the rebuild started.
    pub event_count: u64,
}

impl TableRebuild {
    /// Whether the owner with `epoch` may continue the rebuild. The target table may have been written without the new table: by an
    /// owner of an older version, or by an operator while the job was paused.
    pub fn can_continue(&self, epoch: Epoch, event_count: u64) -> bool {
        epoch.0 <= self.epoch.0 + 1 && event_count == self.event_count
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RebuildPhase {
    /// The new table is being created, or waits to be dropped. It may have any definition and rows, and receives no writes.
    Unusable,
    /// The new table has all rows up to this key; `None` before the first range.
    Filling(Option<Key>),
    Filled,
}

/// The table that gh-ost or pt-online-schema-change fills in order to replace a table of the job. Its rows are not replicated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GhostTable {
    pub definition: SourceTable,
    /// The table that it will replace.
    pub original: TableName,
    /// The tool that keeps this table in sync with the original. `None` if the log shows no evidence of such a tool.
    pub tool: Option<OnlineTool>,
    /// Columns that were dropped or renamed in the ghost table, under both their old and new names. The tools differ in whether
    /// they copy such columns.
    pub touched_columns: Vec<String>,
    /// What the statements on the ghost table have done, in order.
    #[serde(default)]
    pub alterations: Vec<ChangeIntent>,
    /// Whether the ghost table's rows may differ from the original's. That is so if the original was altered or truncated
    /// after the ghost table was created, or if someone other than the tool altered the ghost table.
    pub is_outdated: bool,
    /// Whether the original table no longer exists on the source. This happens when the tool swaps the tables in two
    /// statements and has run only the first.
    pub is_original_gone: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnlineTool {
    /// gh-ost, or another job that rebuilds its target table.
    GhOst,
    /// pt-online-schema-change, with the name of its INSERT trigger.
    PtOsc { trigger: String },
}

/// A step of a schema change that affects only the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CatalogChange {
    /// Sets a schema's default collation. `collation` is `None` if the schema was dropped, or its collation is unknown.
    Collation {
        schema: String,
        collation: Option<String>,
    },
    GhostCreated {
        ghost: TableName,
        original: TableName,
        like: Option<TableName>,
        tool: Option<OnlineTool>,
    },
    GhostAltered {
        ghost: TableName,
    },
    GhostTool {
        ghost: TableName,
        tool: Option<OnlineTool>,
    },
    OriginalGone {
        ghost: TableName,
    },
    GhostDropped {
        ghost: TableName,
    },
    Skipped {
        table: TableName,
    },
}

impl Catalog {
    pub fn new(collations: BTreeMap<String, String>) -> Self {
        Self {
            collations,
            ..Self::default()
        }
    }

    pub fn collation(&self, schema: &str) -> Option<&str> {
        self.collations.get(schema).map(String::as_str)
    }

    pub(crate) fn set_collation(&mut self, schema: &str, collation: Option<&str>) {
        match collation {
            Some(collation) => self.collations.insert(schema.to_owned(), collation.to_owned()),
            None => self.collations.remove(schema),
        };
    }

    pub fn ghosts(&self) -> &[GhostTable] {
        &self.ghosts
    }

    pub(crate) fn ghosts_mut(&mut self) -> &mut [GhostTable] {
        &mut self.ghosts
    }

    pub fn ghost(&self, name: &TableName) -> Option<&GhostTable> {
        self.ghosts.iter().find(|ghost| ghost.definition.name == *name)
    }

    pub(crate) fn ghost_mut(&mut self, name: &TableName) -> Option<&mut GhostTable> {
        self.ghosts.iter_mut().find(|ghost| ghost.definition.name == *name)
    }

    pub(crate) fn add_ghost(&mut self, ghost: GhostTable) {
        self.forget(&ghost.definition.name);
        push_bounded(&mut self.ghosts, ghost);
    }

    pub fn rebuilds(&self) -> &[TableRebuild] {
        &self.rebuilds
    }

    /// Returns the rebuild of the source table `table`.
    pub fn rebuild(&self, table: &TableName) -> Option<&TableRebuild> {
        self.rebuilds.iter().find(|rebuild| rebuild.table == *table)
    }

    /// Replaces or removes the rebuild of the source table `table`.
    pub fn set_rebuild(&mut self, table: &TableName, rebuild: Option<TableRebuild>) {
        self.rebuilds.retain(|old| old.table != *table);
        self.rebuilds.extend(rebuild);
    }

    pub fn is_skipped(&self, table: &TableName) -> bool {
        self.skipped.contains(table)
    }

    pub fn is_vanished(&self, table: &TableName) -> bool {
        self.vanished.contains(table)
    }

    pub(crate) fn add_vanished(&mut self, table: &TableName) {
        self.add_skipped(table);
        push_bounded(&mut self.vanished, table.clone());
    }

    pub(crate) fn add_skipped(&mut self, table: &TableName) {
        self.forget(table);
        push_bounded(&mut self.skipped, table.clone());
    }

    /// Whether the target table of `table` holds the rows of an earlier source table with the same name.
    pub fn is_abandoned(&self, table: &SourceTable) -> bool {
        self.abandoned
            .iter()
            .any(|(source, target)| *source == table.name && target == table.target_name())
    }

    /// Records `tables` as abandoned, in addition to those of the catalog that this one replaces.
    pub(crate) fn set_abandoned<'a>(&mut self, replaced: &Self, tables: impl Iterator<Item = &'a SourceTable>) {
        self.abandoned.clone_from(&replaced.abandoned);
        for table in tables {
            push_bounded(&mut self.abandoned, (table.name.clone(), table.target_name().clone()));
        }
    }

    /// Removes every entry for this table, including any ghost table that is meant to replace it.
    pub(crate) fn forget(&mut self, table: &TableName) {
        self.ghosts
            .retain(|ghost| ghost.definition.name != *table && ghost.original != *table);
        self.skipped.retain(|skipped| skipped != table);
        self.vanished.retain(|skipped| skipped != table);
        self.abandoned.retain(|(source, _)| source != table);
    }
}

fn push_bounded<T>(entries: &mut Vec<T>, entry: T) {
    if entries.len() == ENTRIES_MAX {
        entries.remove(0);
    }
    entries.push(entry);
}
