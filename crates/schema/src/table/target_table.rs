//! Applies a [`TableMap`] to a table, which gives its name and definition on the target.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::definition::column::ColumnDefinition;
use crate::definition::safety::unportable_columns;
use crate::definition::server::ServerVersion;
use crate::definition::{TableDefinition, Unsupported, for_target};
use crate::sql::name::{TableName, has_name, helper_stem, is_same_name};
use crate::stable_hash::hash64;
use crate::table::contract::{Contract, RowHistory, RowProvenance, TargetRole};
use crate::table::mapping::{MappedColumn, TableMap, TargetColumn};
use crate::table::reshape;
use crate::table::schema::{Column, ColumnKind, ResyncCommand, TableSchema};
use crate::table::transform::{ADDED_TEXT_CHARS, ColumnRole, Constant, Mask, OnDelete, Transforms};

impl TableSchema {
    /// Returns the name under which applications read the table on the target.
    pub fn target_name(&self) -> &TableName {
        self.map.as_ref().map_or(&self.name, |map| &map.to)
    }

    pub fn transforms(&self) -> &Transforms {
        static NONE: Transforms = Transforms {
            add: BTreeMap::new(),
            mask: BTreeMap::new(),
            on_delete: OnDelete::Apply,
        };
        self.map.as_ref().map_or(&NONE, |map| &map.transforms)
    }

    /// Returns the role of a target table's column; `None` if it holds the source's values.
    pub fn role(&self, at: usize) -> Option<ColumnRole> {
        self.roles.get(at).copied().flatten()
    }

    /// Returns the ordinal of a target table's first column with this role.
    pub fn column_with(&self, role: ColumnRole) -> Option<usize> {
        self.roles.iter().position(|own| *own == Some(role))
    }

    /// Whether a column of a target table must have the same value as in the source's projected row.
    pub fn is_compared(&self, at: usize) -> bool {
        self.role(at) != Some(ColumnRole::CommitTime)
    }

    /// Whether the target gets this source column, with or without a mask.
    pub fn is_replicated(&self, column: &str) -> bool {
        let mapped = self.map.as_ref().map_or(&[][..], |map| &map.columns);
        mapped.is_empty() || mapped.iter().any(|own| is_same_name(&self.columns[own.at].name, column))
    }

    /// Whether the target has this source column with the same name and values.
    pub fn is_unchanged(&self, column: &str) -> bool {
        let mapped = self.map.as_ref().map_or(&[][..], |map| &map.columns);
        let is_it = |own: &MappedColumn| is_same_name(&own.name, column) && self.columns[own.at].name == own.name;
        mapped.is_empty() || mapped.iter().any(is_it) && self.transforms().mask_of(column).is_none()
    }

    /// Whether both definitions put the table's rows into the same target table, under the same origin.
    pub fn has_same_destination(&self, other: &Self) -> bool {
        self.target_name() == other.target_name() && self.transforms().origin().eq(other.transforms().origin())
    }

    /// Returns the target table as seen by comparisons with this source table. Its filter selects the rows of this origin that are not
    /// marked as deleted and match `filter`, and its key is the source's, without the origin.
    pub fn owned_part(&self, filter: Option<&str>) -> Self {
        let mut table = self.on_target().into_owned();
        let conditions = (self.transforms().part_filter().into_iter()).chain(filter.map(|filter| format!("({filter})")));
        table.map = conditions.reduce(|one, other| format!("{one} AND {other}")).map(|filter| {
            Box::new(TableMap {
                filter: Some(filter),
                ..TableMap::plain(self.target_name().clone())
            })
        });
        let origin = self.transforms().origin().count();
        if let Some(key) = table.key.as_mut().filter(|_| origin > 0) {
            key.columns.drain(..origin);
            let indexes = Arc::make_mut(&mut table.definition).indexes.iter_mut();
            for index in indexes.filter(|index| index.name == key.index) {
                index.parts.drain(..origin.min(index.parts.len()));
            }
        }
        table
    }

    /// Returns the recorded contract. Without one, nothing is known about the rows that the target already has.
    pub fn contract(&self) -> Cow<'_, Contract> {
        let unrecorded = || {
            let history = RowHistory {
                provenance: RowProvenance::Unconfirmed,
                ..RowHistory::default()
            };
            Cow::Owned(Contract::new(self, TargetRole::Replica, history))
        };
        self.state.contract.as_deref().map_or_else(unrecorded, Cow::Borrowed)
    }

    /// Gives the table the contract that follows from its current rule and these facts.
    pub fn set_contract(&mut self, target: TargetRole, history: RowHistory) {
        self.state.contract = Some(Box::new(Contract::new(self, target, history)));
    }

    /// Like `set_contract`, for a change to the recorded facts.
    pub fn amend_contract(&mut self, amend: impl FnOnce(&mut RowHistory)) {
        let mut history = self.contract().history().clone();
        amend(&mut history);
        self.set_contract(self.contract().target(), history);
    }

    /// Records that a resynchronization has removed the rows of earlier rules. If an operator has asked for it, and it has left no
    /// surplus row, all rows within the boundary are now the job's.
    pub fn end_resync(&mut self, has_surplus_rows: bool) {
        let is_confirmed = self.state.resync_command == Some(ResyncCommand::Explicit) && !has_surplus_rows;
        self.amend_contract(|history| {
            history.former_conditions.clear();
            if is_confirmed && history.provenance == RowProvenance::Unconfirmed {
                history.provenance = RowProvenance::Own;
            }
        });
    }

    /// Returns the key columns that servers may sort differently. Only numbers and temporal values sort alike everywhere.
    pub fn server_sorted_columns(&self) -> impl Iterator<Item = &Column> {
        use ColumnKind as K;
        let ordinals = self.key.iter().flat_map(|key| &key.columns);
        let columns = ordinals.filter(|at| self.role(**at).is_none()).map(|at| &self.columns[*at]);
        columns.filter(|column| {
            let is_number = matches!(
                column.kind,
                K::Int { .. } | K::Decimal { .. } | K::Float | K::Double | K::Bit { .. }
            );
            let is_temporal = matches!(
                column.kind,
                K::Year | K::Date | K::Time { .. } | K::DateTime { .. } | K::Timestamp { .. }
            );
            !is_number && !is_temporal
        })
    }

    /// Returns the source names of the generated columns that are ordinary columns on the target.
    pub fn plain_columns(&self) -> Vec<String> {
        let of_rule = self.map.iter().flat_map(|map| &map.plain_columns);
        of_rule.chain(&self.state.plain_columns).cloned().collect()
    }

    /// Returns the names of the source columns that cannot affect the target: they are not replicated, and there is no row filter.
    pub fn omitted_columns(&self) -> Vec<String> {
        let map = self
            .map
            .as_ref()
            .filter(|map| !map.columns.is_empty() && map.filter.is_none());
        let is_omitted = |at: &usize| map.is_some_and(|map| map.columns.iter().all(|mapped| mapped.at != *at));
        (0..self.columns.len())
            .filter(is_omitted)
            .map(|at| self.columns[at].name.clone())
            .collect()
    }

    /// Decides which generated columns a new table on `target` stores as ordinary columns.
    pub fn choose_plain_columns(&mut self, target: ServerVersion) {
        self.state.plain_columns = unportable_columns(&self.definition, target);
    }

    /// Keeps the plain columns of `known`, an earlier definition. Their expressions may only look portable now: MySQL 5.7 can truncate a
    /// literal when it alters a table, and keeps the stored values.
    pub fn keep_plain_columns(&mut self, known: Option<&Self>) {
        for name in known.iter().flat_map(|known| &known.state.plain_columns) {
            let is_generated = self.definition.column(name).is_some_and(|column| column.generated.is_some());
            if is_generated && !has_name(&self.state.plain_columns, name) {
                self.state.plain_columns.push(name.clone());
            }
        }
    }

    /// Leaves to the target the columns that it already generates. `existing` holds the columns of its table.
    pub fn keep_generated(&mut self, existing: &[Column]) {
        let mapped = self.map.as_ref().map_or(&[][..], |map| &map.columns);
        self.state.plain_columns.retain(|name| {
            let renamed = mapped.iter().find(|mapped| self.columns[mapped.at].name == *name);
            let name = renamed.map_or(name, |mapped| &mapped.name);
            !existing
                .iter()
                .any(|column| column.is_generated && is_same_name(&column.name, name))
        });
    }

    /// Whether the column at this ordinal is anything but a virtual column.
    pub fn is_stored(&self, at: usize) -> bool {
        let column = &self.columns[at];
        !column.is_generated || self.definition.column(&column.name).is_some_and(ColumnDefinition::is_stored)
    }

    /// Whether this source column is an ordinary column on the target, even if it is generated on the source.
    pub fn is_plain(&self, column: &str) -> bool {
        has_name(&self.plain_columns(), column)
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
        if self.map.is_none() && self.state.plain_columns.is_empty() {
            return Cow::Borrowed(self);
        }
        let mut table = Self {
            name: self.target_name().clone(),
            // A definition that cannot be mapped was already rejected when the mapping was built.
            definition: Arc::new(definition(self, self.map.as_deref()).unwrap_or_default()),
            defaults: None,
            map: None,
            ..self.clone()
        };
        table.state.plain_columns.clear();
        for column in table.columns.iter_mut().filter(|column| column.is_generated) {
            column.is_generated = !self.is_plain(&column.name);
        }
        let Some(map) = &self.map else {
            return Cow::Owned(table);
        };
        for cascade in &mut table.cascades {
            cascade.parent = map.parent(&cascade.parent).unwrap_or(&cascade.parent).clone();
        }
        if !map.columns.is_empty() {
            table.map_columns(map);
        }
        Cow::Owned(table)
    }

    /// Returns the definition that a target table has on `server`.
    pub fn translated(&self, server: ServerVersion) -> TableDefinition {
        for_target(&self.definition, &self.name.table, server).table
    }

    /// Replaces the source's columns and key with the target's. The definition is already the target's.
    fn map_columns(&mut self, map: &TableMap) {
        let defined = Column::all(&self.definition);
        let mut columns = Vec::new();
        let mut roles = Vec::new();
        for (at, column) in map.target_columns().enumerate() {
            let (source, role) = match column {
                TargetColumn::Added { role, .. } => (None, Some(role)),
                TargetColumn::Replicated(mapped) if map.transforms.mask.contains_key(&self.columns[mapped.at].name) => {
                    (None, Some(ColumnRole::Masked))
                }
                TargetColumn::Replicated(mapped) => (Some(mapped), None),
            };
            let source = source.map(|mapped| Column {
                name: mapped.name.clone(),
                ..self.columns[mapped.at].clone()
            });
            columns.extend(source.or_else(|| defined.get(at).cloned()));
            roles.push(role);
        }
        self.columns = columns;
        if let Some(key) = &mut self.key {
            let origin = map.transforms.origin().count();
            let place = |old: &usize| Some(origin + map.columns.iter().position(|mapped| mapped.at == *old)?);
            key.columns = (0..origin).chain(key.columns.iter().filter_map(place)).collect();
        }
        if map.transforms.changes_columns() {
            self.roles = roles;
            self.has_secondary_unique = self.definition.has_secondary_unique();
        }
    }

    /// Returns the names of the table's key columns in lower case; empty for a keyless table.
    pub fn key_names(&self) -> Vec<String> {
        let key_columns = self.key.iter().flat_map(|key| &key.columns);
        key_columns.map(|at| self.columns[*at].name.to_lowercase()).collect()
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

/// Returns the table's definition with the target's names and columns, but still in the source's dialect.
///
/// # Errors
/// A replicated column or the partitioning depends on a column that is not replicated.
pub fn definition(table: &TableSchema, map: Option<&TableMap>) -> Result<TableDefinition, Unsupported> {
    let mut definition = TableDefinition::clone(&table.definition);
    definition.make_plain(&table.state.plain_columns);
    let Some(map) = map else { return Ok(definition) };
    definition.make_plain(&map.plain_columns);
    definition.map_parents(|parent| map.parent(parent).cloned());
    definition.rename_constraints(&table.name.table, &map.to.table);
    for (name, mask) in &map.transforms.mask {
        definition.mask_column(name, matches!(mask, Mask::Hash { .. }));
    }
    if !map.columns.is_empty() {
        let pairs = map
            .columns
            .iter()
            .map(|mapped| (table.columns[mapped.at].name.as_str(), mapped.name.as_str()));
        definition.select_columns(&pairs.collect::<Vec<_>>())?;
    }
    if map.transforms.part_filter().is_some() {
        // The source drops and adds partitions by itself, whereas the target's would hold rows that must stay.
        definition.partitioning = None;
    }
    if map.transforms.deleted_at().is_some() {
        definition.relax_unique_keys();
        // A deleted row misses the updates that make the source's rows satisfy a new constraint.
        definition.checks.clear();
    }
    let mut added = (map.transforms.added_columns()).map(|(name, _, constant)| added_column(name, constant));
    let origin: Vec<_> = added.by_ref().take(map.transforms.origin().count()).collect();
    if !origin.is_empty() {
        definition.add_origin(origin);
    }
    definition.columns.extend(added);
    Ok(definition)
}
