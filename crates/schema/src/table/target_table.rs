//! A table as the target has it, and the names of its helper tables.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use crate::definition::column::ColumnDefinition;
use crate::definition::server::ServerVersion;
use crate::definition::{TableDefinition, for_target};
use crate::sql::name::{TableName, helper_stem};
use crate::stable_hash::hash64;
use crate::table::TableSchema;
use crate::table::reshape;
use crate::table::transform::{ADDED_TEXT_CHARS, Constant};

/// A table with the target's names and columns. `SourceTable::on_target` derives it, so it cannot be mapped twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetTable(pub(super) Arc<TableSchema>);

impl Deref for TargetTable {
    type Target = TableSchema;

    fn deref(&self) -> &TableSchema {
        &self.0
    }
}

impl DerefMut for TargetTable {
    fn deref_mut(&mut self) -> &mut TableSchema {
        Arc::make_mut(&mut self.0)
    }
}

/// The schema must already be the target's.
impl From<TableSchema> for TargetTable {
    fn from(schema: TableSchema) -> Self {
        Self(Arc::new(schema))
    }
}

impl TargetTable {
    #[must_use]
    pub fn staging_table(&self) -> Self {
        reshape::renamed(self, &staging_name(&self.name)).into()
    }

    /// Returns the definition that the table has on `server`.
    pub fn translated(&self, server: ServerVersion) -> TableDefinition {
        for_target(&self.definition, &self.name.table, server).table
    }
}

/// The rows of a target table that stand for one source table. Its key is the source's, without the origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedPart {
    pub table: TargetTable,
    /// `None` for all rows.
    pub filter: Option<String>,
}

impl Deref for OwnedPart {
    type Target = TableSchema;

    fn deref(&self) -> &TableSchema {
        &self.table
    }
}

/// Returns the name of the staging table that will replace `live`. A job's table patterns never match this name.
pub fn staging_name(live: &TableName) -> TableName {
    sibling(live, "new")
}

/// Returns the temporary name that the old `live` table gets when its staging table replaces it.
pub fn retired_name(live: &TableName) -> TableName {
    sibling(live, "old")
}

/// Returns the name of the table into which the target rebuilds `live` during an online schema change on the source.
pub fn rebuilt_name(live: &TableName) -> TableName {
    sibling(live, "gho")
}

/// Returns the name that the old `live` table has between its replacement by the rebuilt table and its removal.
pub fn replaced_name(live: &TableName) -> TableName {
    sibling(live, "del")
}

/// Whether the name is one that `sibling` returns.
pub fn is_own_helper_table(table: &str) -> bool {
    let hash = helper_stem(table).and_then(|stem| stem.rsplit_once("_peer"));
    hash.is_some_and(|(_, hash)| hash.len() == 8 && hash.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Returns a helper table name derived from `live`. It is kept short, so that the constraint names that the server derives
/// from it stay within the length limit.
fn sibling(live: &TableName, suffix: &str) -> TableName {
    let prefix: String = live.table.chars().take(24).collect();
    let hash = hash64(&[live.table.as_bytes()]) >> 32;
    TableName::new(&live.schema, format!("_{prefix}_peer{hash:08x}_{suffix}"))
}

/// Returns the definition of an added column. `constant` is `None` for a time.
pub fn added_column(name: &str, constant: Option<&Constant>) -> ColumnDefinition {
    match constant {
        Some(Constant::Integer(_)) => ColumnDefinition::integer(name),
        Some(Constant::Text(_)) => ColumnDefinition::text(name, ADDED_TEXT_CHARS),
        None => ColumnDefinition::timestamp(name),
    }
}
