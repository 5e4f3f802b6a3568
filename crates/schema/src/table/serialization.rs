//! Serializes a [`SourceTable`], and validates one that comes from another peer or from the target.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::definition::TableDefinition;
use crate::sql::name::TableName;
use crate::table::mapping::TableMap;
use crate::table::schema::{Cascade, Column, RowKey};
use crate::table::state::TableState;
use crate::table::{SourceTable, TableSchema};

#[derive(Serialize, Deserialize)]
struct StoredTable<'a> {
    name: Cow<'a, TableName>,
    columns: Cow<'a, [Column]>,
    key: Option<Cow<'a, RowKey>>,
    has_secondary_unique: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    defaults: Option<Cow<'a, BTreeMap<usize, String>>>,
    #[serde(default, skip_serializing_if = "<[Cascade]>::is_empty")]
    cascades: Cow<'a, [Cascade]>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schema_collation: Option<Cow<'a, str>>,
    definition: Arc<TableDefinition>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    map: Option<Cow<'a, TableMap>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mask_fingerprint: Option<Cow<'a, str>>,
    state: Cow<'a, TableState>,
}

impl Serialize for SourceTable {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = StoredTable {
            name: Cow::Borrowed(&self.name),
            columns: Cow::Borrowed(&self.columns),
            key: self.key.as_ref().map(Cow::Borrowed),
            has_secondary_unique: self.has_secondary_unique,
            defaults: self.defaults.as_ref().map(Cow::Borrowed),
            cascades: Cow::Borrowed(&self.cascades),
            schema_collation: self.schema_collation.as_deref().map(Cow::Borrowed),
            definition: Arc::clone(&self.definition),
            map: self.map.as_deref().map(Cow::Borrowed),
            mask_fingerprint: self.mask_fingerprint.as_deref().map(Cow::Borrowed),
            state: Cow::Borrowed(&self.state),
        };
        stored.serialize(serializer)
    }
}

/// Rejects ordinals that are out of range. Definitions can come from other peers, and their ordinals are used as indexes.
impl<'de> Deserialize<'de> for SourceTable {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = StoredTable::deserialize(deserializer)?;
        let table = Self {
            schema: Arc::new(TableSchema {
                name: stored.name.into_owned(),
                columns: stored.columns.into_owned(),
                key: stored.key.map(Cow::into_owned),
                has_secondary_unique: stored.has_secondary_unique,
                defaults: stored.defaults.map(Cow::into_owned),
                cascades: stored.cascades.into_owned(),
                schema_collation: stored.schema_collation.map(Cow::into_owned),
                definition: stored.definition,
                roles: Vec::new(),
            }),
            map: stored.map.map(|map| Box::new(map.into_owned())),
            mask_fingerprint: stored.mask_fingerprint.map(Cow::into_owned),
            state: stored.state.into_owned(),
        };
        let of_key = table.key.iter().flat_map(|key| &key.columns);
        let of_map = table.map.iter().flat_map(|map| &map.columns).map(|column| &column.at);
        let of_defaults = table.defaults.iter().flat_map(BTreeMap::keys);
        if of_key.chain(of_map).chain(of_defaults).any(|at| *at >= table.columns.len()) {
            return Err(serde::de::Error::custom("a column ordinal is out of range"));
        }
        if let Some(map) = table.map.as_deref().filter(|map| map.transforms.changes_columns()) {
            let has_all = |mapped: TableDefinition| mapped.columns.len() == map.target_columns().count();
            if map.columns.is_empty() || !table.mapped_definition(Some(map)).is_ok_and(has_all) {
                return Err(serde::de::Error::custom("the transforms do not fit the table"));
            }
        }
        Ok(table)
    }
}
