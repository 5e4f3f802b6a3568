//! How a table is mapped to the target: its name, its columns, and which rows and kinds of change are replicated.
//!
//! Built by `core::scope::table_map` when a job starts, and stored in the table's schema, so that a resumed job keeps the names
//! that it started with. `TableSchema::on_target` is the table that the sink creates and writes. `core::scope::projection`
//! converts rows to that form before they are sent.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::core::stable_hash::hash64;
use crate::core::table::definition::{self, Columns};
use crate::core::table::foreign_key::with_parents;
use crate::core::table::reshape;
use crate::core::table::schema::{Column, RowKey, TableName, TableSchema};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableMap {
    pub to: TableName,
    /// The columns on the target, in order. Empty if all columns are replicated unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<MappedColumn>,
    /// The SQL condition that selects the replicated rows; `None` for all rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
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

impl TableMap {
    pub fn parent(&self, source: &TableName) -> Option<&TableName> {
        self.parents.iter().find(|(name, _)| name == source).map(|(_, target)| target)
    }

    /// Whether the target's table holds exactly the rows of the source's.
    pub fn has_all_rows(&self) -> bool {
        self.filter.is_none() && self.skip.is_empty() && !self.merge
    }

    /// Whether this source column is an ordinary column on the target, even if it is generated on the source.
    pub fn is_plain(&self, column: &str) -> bool {
        self.plain_columns.iter().any(|name| is_same(name, column))
    }
}

impl TableSchema {
    /// Returns the name under which applications read the table on the target.
    pub fn target_name(&self) -> &TableName {
        self.map.as_ref().map_or(&self.name, |map| &map.to)
    }

    /// Whether the target keeps rows that the source deletes.
    pub fn is_archive(&self) -> bool {
        self.map.as_ref().is_some_and(|map| map.skip.contains(&RowKind::Delete))
    }

    /// Whether the source's table is InnoDB. Other engines ignore foreign keys, and keep rows in another order.
    pub fn is_innodb(&self) -> bool {
        !self.state.has_other_engine && definition::engine(&self.create_sql).is_none_or(|engine| engine == "InnoDB")
    }

    /// Returns the definition of the target table that receives the rows. Rows on the link have this table's columns. While
    /// the table is being copied again, this is the staging table.
    pub fn on_target(&self) -> Cow<'_, Self> {
        let live = self.live_target_definition();
        if self.state.is_staged {
            return Cow::Owned(reshape::renamed(&live, &staging_name(&live.name)));
        }
        live
    }

    /// Returns the definition of the live table, [`Self::target_name`]. If a staging table exists, this is the definition
    /// that applies after the swap.
    pub fn live_target_definition(&self) -> Cow<'_, Self> {
        let Some(map) = &self.map else {
            return Cow::Borrowed(self);
        };
        let mut table = Self {
            name: map.to.clone(),
            // A definition that cannot be rewritten was already rejected when the mapping was built.
            create_sql: definition(self, map).unwrap_or_default(),
            defaults: None,
            map: None,
            ..self.clone()
        };
        for column in table.columns.iter_mut().filter(|column| map.is_plain(&column.name)) {
            column.is_generated = false;
        }
        for cascade in &mut table.cascades {
            cascade.parent = map.parent(&cascade.parent).unwrap_or(&cascade.parent).clone();
        }
        if !map.columns.is_empty() {
            let column = |mapped: &MappedColumn| Column {
                name: mapped.name.clone(),
                ..table.columns[mapped.at].clone()
            };
            table.columns = map.columns.iter().map(column).collect();
            table.key = self.key.as_ref().map(|key| moved_key(key, &map.columns));
        }
        Cow::Owned(table)
    }

    /// Returns the source table with the mapping's plain columns turned into ordinary columns, which gives a definition that the
    /// target accepts.
    pub fn with_plain_columns(&self) -> Cow<'_, Self> {
        let Some(map) = self.map.as_ref().filter(|map| !map.plain_columns.is_empty()) else {
            return Cow::Borrowed(self);
        };
        let mut table = self.clone();
        table.create_sql = definition::with_plain_columns(&self.create_sql, &map.plain_columns);
        for column in table.columns.iter_mut().filter(|column| map.is_plain(&column.name)) {
            column.is_generated = false;
        }
        Cow::Owned(table)
    }

    /// Returns the names of the table's key columns in lower case; empty for a keyless table.
    pub fn key_names(&self) -> Vec<String> {
        let key_columns = self.key.iter().flat_map(|key| &key.columns);
        key_columns.map(|at| self.columns[*at].name.to_lowercase()).collect()
    }
}

/// Returns the name of the staging table that will replace `live`. As with ghost tables, a job's table patterns never match
/// this name.
pub(crate) fn staging_name(live: &TableName) -> TableName {
    sibling(live, "new")
}

/// Returns the temporary name that the old `live` table gets when its staging table replaces it.
pub(crate) fn retired_name(live: &TableName) -> TableName {
    sibling(live, "old")
}

/// Returns a helper table name derived from `live`. It is kept short, so that the constraint names that the server derives
/// from it stay within the length limit.
fn sibling(live: &TableName, suffix: &str) -> TableName {
    let prefix: String = live.table.chars().take(24).collect();
    let hash = hash64(&[live.table.as_bytes()]) >> 32;
    TableName::new(&live.schema, format!("_{prefix}_peer{hash:08x}_{suffix}"))
}

/// Returns the key with the target's column ordinals.
fn moved_key(key: &RowKey, columns: &[MappedColumn]) -> RowKey {
    let place = |old: &usize| columns.iter().position(|mapped| mapped.at == *old);
    RowKey {
        index: key.index.clone(),
        columns: key.columns.iter().filter_map(place).collect(),
    }
}

fn definition_columns<'a>(table: &'a TableSchema, map: &'a TableMap) -> Option<Columns<'a>> {
    let pair = |mapped: &'a MappedColumn| (table.columns[mapped.at].name.as_str(), mapped.name.as_str());
    (!map.columns.is_empty()).then(|| Columns {
        all: table.columns.iter().map(|column| column.name.as_str()).collect(),
        chosen: map.columns.iter().map(pair).collect(),
    })
}

/// Returns `CREATE TABLE` as the target gets it, or the reason why it cannot be rewritten.
pub(crate) fn definition(table: &TableSchema, map: &TableMap) -> Result<String, String> {
    let columns = definition_columns(table, map);
    let create_sql = definition::with_plain_columns(&table.create_sql, &map.plain_columns);
    let create_sql = with_parents(&create_sql, &table.name.schema, &map.to.schema, |parent| {
        map.parent(parent).cloned()
    });
    definition::rewritten(&create_sql, &table.name, &map.to, columns.as_ref())
}

/// Whether two column names are equal. Column names are case-insensitive.
pub(crate) fn is_same(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}
