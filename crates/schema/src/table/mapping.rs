//! How a table is mapped to the target: its name, its columns, and which rows and kinds of change are replicated.
//!
//! Built by `peer_replication::scope::table_map` when a job starts, and stored in the table's schema, so that a resumed job keeps the names
//! that it started with. `SourceTable::on_target` is the table that the sink creates and writes. `peer_replication::scope::projection`
//! converts rows to that form before they are sent.

use serde::{Deserialize, Serialize};

use crate::sql::name::TableName;
use crate::table::transform::{ColumnRole, Constant, Transforms};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableMap {
    pub to: TableName,
    /// The replicated columns, in the target's order. Empty if all columns are replicated unchanged and none is added.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<MappedColumn>,
    /// The SQL condition that selects the replicated rows; `None` for all rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// Whether the target cannot evaluate `filter`, because one of its columns is omitted, renamed or masked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_filter_hidden: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skip: Vec<RowKind>,
    /// Other sources also write to the target table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub merge: bool,
    /// Source columns that were added by a skipped schema change. They are not replicated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// The source names of generated columns that are ordinary columns on the target. Their values are replicated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plain_columns: Vec<String>,
    /// The source name and target name of each parent table that this table's foreign keys refer to. Foreign keys to any
    /// other parent are omitted on the target.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<(TableName, TableName)>,
    /// The result of `Transforms::for_table`. Skipped deletes are in `skip`.
    #[serde(default, skip_serializing_if = "Transforms::is_empty")]
    pub transforms: Transforms,
}

/// A kind of row change, as it would reach the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RowKind {
    Insert,
    Update,
    Delete,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedColumn {
    /// The column's zero-based ordinal on the source.
    pub at: usize,
    /// The column's name on the target.
    pub name: String,
}

#[derive(Clone, Copy, Debug)]
pub enum TargetColumn<'a> {
    Replicated(&'a MappedColumn),
    Added {
        name: &'a str,
        role: ColumnRole,
        /// `None` for a time.
        constant: Option<&'a Constant>,
    },
}

impl TableMap {
    /// Returns the mapping that replicates a table unchanged under this name.
    pub fn plain(to: TableName) -> Self {
        Self {
            to,
            columns: Vec::new(),
            filter: None,
            is_filter_hidden: false,
            skip: Vec::new(),
            merge: false,
            left_out: Vec::new(),
            plain_columns: Vec::new(),
            parents: Vec::new(),
            transforms: Transforms::default(),
        }
    }

    /// Returns the target's columns in order. Call it only if `columns` is not empty.
    pub fn target_columns(&self) -> impl Iterator<Item = TargetColumn<'_>> {
        let added = |(name, role, constant)| TargetColumn::Added { name, role, constant };
        let origin = self.transforms.origin().count();
        (self.transforms.added_columns().take(origin).map(added))
            .chain(self.columns.iter().map(TargetColumn::Replicated))
            .chain(self.transforms.added_columns().skip(origin).map(added))
    }

    pub fn parent(&self, source: &TableName) -> Option<&TableName> {
        self.parents.iter().find(|(name, _)| name == source).map(|(_, target)| target)
    }
}
