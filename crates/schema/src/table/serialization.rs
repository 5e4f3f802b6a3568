//! Serializes a [`TableSchema`], and validates one that comes from another peer or from the target.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::definition::TableDefinition;
use crate::table::schema::TableSchema;
use crate::table::target_table;

impl Serialize for TableSchema {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

/// Rejects ordinals that are out of range. Definitions can come from other peers, and their ordinals are used as indexes.
impl<'de> Deserialize<'de> for TableSchema {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let table = Self::deserialize(deserializer)?;
        let of_key = table.key.iter().flat_map(|key| &key.columns);
        let of_map = table.map.iter().flat_map(|map| &map.columns).map(|column| &column.at);
        let of_defaults = table.defaults.iter().flat_map(BTreeMap::keys);
        if of_key.chain(of_map).chain(of_defaults).any(|at| *at >= table.columns.len()) {
            return Err(serde::de::Error::custom("a column ordinal is out of range"));
        }
        if let Some(map) = table.map.as_deref().filter(|map| map.transforms.changes_columns()) {
            let has_all = |mapped: TableDefinition| mapped.columns.len() == map.target_columns().count();
            if map.columns.is_empty() || !target_table::definition(&table, Some(map)).is_ok_and(has_all) {
                return Err(serde::de::Error::custom("the transforms do not fit the table"));
            }
        }
        Ok(table)
    }
}
