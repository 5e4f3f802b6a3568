//! A table as a job replicates it: the source's schema, the mapping to the target, and what the sink has recorded about it.
//!
//! Stored in `peer_meta.table_definition`, and sent over the link as JSON.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use crate::definition::safety::unportable_columns;
use crate::definition::server::ServerVersion;
use crate::definition::{TableDefinition, Unsupported};
use crate::sql::name::{TableName, has_name, is_same_name};
use crate::table::contract::{Contract, RowHistory, RowProvenance, TargetRole};
use crate::table::mapping::{MappedColumn, TableMap, TargetColumn};
use crate::table::reshape;
use crate::table::schema::Column;
use crate::table::state::{ResyncCommand, TableState};
use crate::table::target_table::added_column;
use crate::table::transform::{ColumnRole, Mask, OnDelete, Transforms};
use crate::table::{OwnedPart, TableSchema, TargetTable};

/// A table of the source at one position of its binlog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTable {
    pub schema: Arc<TableSchema>,
    /// How the table is mapped to the target; `None` if it is replicated unchanged.
    pub map: Option<Box<TableMap>>,
    /// Identifies the keys with which the target's values were hashed (`MaskKeys::fingerprint`); `None` without a hash mask.
    pub mask_fingerprint: Option<String>,
    /// Preserved across schema changes.
    pub state: TableState,
}

impl Deref for SourceTable {
    type Target = TableSchema;

    fn deref(&self) -> &TableSchema {
        &self.schema
    }
}

impl DerefMut for SourceTable {
    fn deref_mut(&mut self) -> &mut TableSchema {
        Arc::make_mut(&mut self.schema)
    }
}

impl From<TableSchema> for SourceTable {
    fn from(schema: TableSchema) -> Self {
        Self {
            schema: Arc::new(schema),
            map: None,
            mask_fingerprint: None,
            state: TableState::default(),
        }
    }
}

impl SourceTable {
    /// Like `TableSchema::defined`, without a mapping.
    pub fn defined(name: TableName, definition: TableDefinition) -> Self {
        TableSchema::defined(name, definition).into()
    }

    /// Returns the table under another name, without its mapping.
    #[must_use]
    pub fn renamed(&self, name: &TableName) -> Self {
        self.unmapped(reshape::renamed(self, name))
    }

    /// Returns the table with the schema that it has after a rename. Its mapping must be built again.
    #[must_use]
    pub fn unmapped(&self, schema: TableSchema) -> Self {
        Self {
            schema: Arc::new(schema),
            map: None,
            ..self.clone()
        }
    }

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
    /// marked as deleted and match `filter`.
    pub fn owned_part(&self, filter: Option<&str>) -> OwnedPart {
        let mut table = self.on_target();
        let conditions = (self.transforms().part_filter().into_iter()).chain(filter.map(|filter| format!("({filter})")));
        let origin = self.transforms().origin().count();
        if origin > 0 {
            let schema: &mut TableSchema = &mut table;
            if let Some(key) = &mut schema.key {
                key.columns.drain(..origin);
                let indexes = Arc::make_mut(&mut schema.definition).indexes.iter_mut();
                for index in indexes.filter(|index| index.name == key.index) {
                    index.parts.drain(..origin.min(index.parts.len()));
                }
            }
        }
        OwnedPart {
            table,
            filter: conditions.reduce(|one, other| format!("{one} AND {other}")),
        }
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
        self.state.guards_foreign_values = false;
        self.amend_contract(|history| {
            history.former_conditions.clear();
            if is_confirmed && history.provenance == RowProvenance::Unconfirmed {
                history.provenance = RowProvenance::Own;
            }
        });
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
            let is_generated = self
                .schema
                .definition
                .column(name)
                .is_some_and(|column| column.generated.is_some());
            if is_generated && !has_name(&self.state.plain_columns, name) {
                self.state.plain_columns.push(name.clone());
            }
        }
    }

    /// Leaves to the target the columns that it already generates. `existing` holds the columns of its table.
    pub fn keep_generated(&mut self, existing: &[Column]) {
        let mapped = self.map.as_ref().map_or(&[][..], |map| &map.columns);
        self.state.plain_columns.retain(|name| {
            let renamed = mapped.iter().find(|mapped| self.schema.columns[mapped.at].name == *name);
            let name = renamed.map_or(name, |mapped| &mapped.name);
            !existing
                .iter()
                .any(|column| column.is_generated && is_same_name(&column.name, name))
        });
    }

    /// Whether this source column is an ordinary column on the target, even if it is generated on the source.
    pub fn is_plain(&self, column: &str) -> bool {
        has_name(&self.plain_columns(), column)
    }

    /// Returns the target table that receives the rows. Rows on the link have its columns. While the table is being copied again, this
    /// is the staging table.
    pub fn on_target(&self) -> TargetTable {
        let live = self.live_target_definition();
        if self.state.is_staged { live.staging_table() } else { live }
    }

    /// Returns the live table, [`Self::target_name`]. If a staging table exists, this is the definition that applies after the swap.
    pub fn live_target_definition(&self) -> TargetTable {
        let mut table = TargetTable(Arc::clone(&self.schema));
        if self.map.is_none() && self.state.plain_columns.is_empty() {
            return table;
        }
        table.name = self.target_name().clone();
        // A definition that cannot be mapped was already rejected when the mapping was built.
        table.definition = Arc::new(self.mapped_definition(self.map.as_deref()).unwrap_or_default());
        table.defaults = None;
        for column in table.columns.iter_mut().filter(|column| column.is_generated) {
            column.is_generated = !self.is_plain(&column.name);
        }
        let Some(map) = &self.map else { return table };
        for cascade in &mut table.cascades {
            cascade.parent = map.parent(&cascade.parent).unwrap_or(&cascade.parent).clone();
        }
        if !map.columns.is_empty() {
            map_columns(&mut table, map);
        }
        table
    }

    /// Returns the table's definition with the target's names and columns, but still in the source's dialect.
    ///
    /// # Errors
    /// A replicated column or the partitioning depends on a column that is not replicated.
    pub fn mapped_definition(&self, map: Option<&TableMap>) -> Result<TableDefinition, Unsupported> {
        let mut definition = TableDefinition::clone(&self.definition);
        definition.make_plain(&self.state.plain_columns);
        let Some(map) = map else { return Ok(definition) };
        definition.make_plain(&map.plain_columns);
        definition.map_parents(|parent| map.parent(parent).cloned());
        definition.rename_constraints(&self.name.table, &map.to.table);
        for (name, mask) in &map.transforms.mask {
            definition.mask_column(name, matches!(mask, Mask::Hash { .. }));
        }
        if !map.columns.is_empty() {
            let pairs = map
                .columns
                .iter()
                .map(|mapped| (self.columns[mapped.at].name.as_str(), mapped.name.as_str()));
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
}

/// Replaces the source's columns and key with the target's. The definition is already the target's.
fn map_columns(table: &mut TableSchema, map: &TableMap) {
    let defined = Column::all(&table.definition);
    let mut columns = Vec::new();
    let mut roles = Vec::new();
    for (at, column) in map.target_columns().enumerate() {
        let (source, role) = match column {
            TargetColumn::Added { role, .. } => (None, Some(role)),
            TargetColumn::Replicated(mapped) if map.transforms.mask.contains_key(&table.columns[mapped.at].name) => {
                (None, Some(ColumnRole::Masked))
            }
            TargetColumn::Replicated(mapped) => (Some(mapped), None),
        };
        let source = source.map(|mapped| Column {
            name: mapped.name.clone(),
            ..table.columns[mapped.at].clone()
        });
        columns.extend(source.or_else(|| defined.get(at).cloned()));
        roles.push(role);
    }
    table.columns = columns;
    if let Some(key) = &mut table.key {
        let origin = map.transforms.origin().count();
        let place = |old: &usize| Some(origin + map.columns.iter().position(|mapped| mapped.at == *old)?);
        key.columns = (0..origin).chain(key.columns.iter().filter_map(place)).collect();
    }
    if map.transforms.changes_columns() {
        table.roles = roles;
        table.has_secondary_unique = table.definition.has_secondary_unique();
    }
}
