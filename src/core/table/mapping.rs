//! What becomes of a table on its way to the target: its name, its columns, which rows and which kinds of change.
//!
//! Made by `core::scope::table_map` when a job starts and kept inside the table's schema, so that a resumed job goes
//! on with the names it began with. `TableSchema::on_target` is what the sink makes and writes; rows take that form in
//! `core::scope::projection` before they travel.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::core::stable_hash::hash64;
use crate::core::table::definition;
use crate::core::table::definition::Columns;
use crate::core::table::foreign_key::with_parents;
use crate::core::table::reshape;
use crate::core::table::schema::{Column, RowKey, TableName, TableSchema};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableMap {
    pub to: TableName,
    /// Its columns on the target, in order; empty: all, as they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<MappedColumn>,
    /// Rows that are replicated, as SQL; None: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skip: Vec<RowKind>,
    /// Others write into the table on the target too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub merge: bool,
    /// Columns of the source that came by a schema change that was skipped: they do not travel.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// Generated columns of the source, by their names there, that are plain ones on the target: their values travel.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plain_columns: Vec<String>,
    /// The parents of its foreign keys, by their names on the source and on the target. The target lacks keys to other parents.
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
    /// Its ordinal on the source, from 0.
    pub at: usize,
    /// Its name on the target.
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

    /// A column of the source is a plain one on the target, whatever it is on the source.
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

    /// Returns the table of the target that receives the rows, which have these columns on the link. While the table is
    /// copied again, this is its staging table.
    pub fn on_target(&self) -> Cow<'_, Self> {
        let live = self.live_on_target();
        if self.state.is_staged {
            return Cow::Owned(reshape::renamed(&live, &staging_name(&live.name)));
        }
        live
    }

    /// Returns the definition that the table has, or will have after a swap, under [`Self::target_name`].
    pub fn live_on_target(&self) -> Cow<'_, Self> {
        let Some(map) = &self.map else {
            return Cow::Borrowed(self);
        };
        let mut table = Self {
            name: map.to.clone(),
            // A definition that cannot be rewritten was refused when the map was made.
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

    /// The table of the source with those columns plain that are plain on the target: a definition that the target can have.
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

    /// The columns of its key, in lower case; empty without one.
    pub fn key_names(&self) -> Vec<String> {
        let of_key = self.key.iter().flat_map(|key| &key.columns);
        of_key.map(|at| self.columns[*at].name.to_lowercase()).collect()
    }
}

/// Returns the name of the table that is filled in order to replace `live`. Like a ghost table, no pattern of a job matches it.
pub(crate) fn staging_name(live: &TableName) -> TableName {
    sibling(live, "new")
}

/// Returns the name that `live` has for a moment after its staging table has replaced it.
pub(crate) fn retired_name(live: &TableName) -> TableName {
    sibling(live, "old")
}

/// The name is short enough for the constraint names that the server derives from it.
fn sibling(live: &TableName, suffix: &str) -> TableName {
    let prefix: String = live.table.chars().take(24).collect();
    let hash = hash64(&[live.table.as_bytes()]) >> 32;
    TableName::new(&live.schema, format!("_{prefix}_peer{hash:08x}_{suffix}"))
}

/// The key, by the ordinals of the target.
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

/// Servers compare names of columns without case.
pub(crate) fn is_same(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}
