//! The tables of a stream, with what is needed to combine the changes to their rows.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use peer_schema::definition::compare::has_other_expression;
use peer_schema::row::auto_increment::counter_column;
use peer_schema::row::{Change, Row, RowError, RowLayout};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, SchemaId, TargetTable};

/// A table's definition and row layout, as groups need them. Shared and immutable.
#[derive(Debug)]
pub struct GroupTable {
    pub schema: TargetTable,
    pub layout: RowLayout,
    /// The AUTO_INCREMENT column; `None` if there is none.
    pub counted: Option<usize>,
    /// The columns on which secondary unique keys depend.
    unique: Vec<usize>,
}

impl GroupTable {
    pub fn new(schema: TargetTable) -> Self {
        Self {
            layout: RowLayout::new(&schema),
            counted: counter_column(&schema),
            unique: unique_columns(&schema),
            schema,
        }
    }

    /// Returns whether an update changes a value in a secondary unique key. If it does, its order relative to other updates
    /// matters.
    pub fn changes_unique_value(&self, before: &Row, after: &Row) -> Result<bool, RowError> {
        if self.unique.is_empty() {
            return Ok(false);
        }
        let old = self.layout.values(before)?;
        let new = self.layout.values(after)?;
        Ok(self.unique.iter().any(|at| old[*at] != new[*at]))
    }
}

/// Returns the columns on which secondary unique keys depend. Returns all columns if a unique key covers a generated column,
/// or if a unique key exists only on the target and is therefore missing from the definition.
fn unique_columns(table: &TargetTable) -> Vec<usize> {
    if !table.has_secondary_unique {
        return Vec::new();
    }
    let keys: Vec<_> = table.definition.indexes.iter().filter(|index| index.is_unique()).collect();
    let all = 0..table.columns.len();
    let is_listed = |at: &usize| {
        keys.iter()
            .flat_map(|key| key.columns())
            .any(|name| name == table.columns[*at].name)
    };
    let listed: Vec<usize> = all.clone().filter(is_listed).collect();
    let is_computed = keys.iter().any(|key| key.columns().count() < key.parts.len());
    let is_known = keys.len() > 1 && !is_computed && !listed.iter().any(|at| table.columns[*at].is_generated);
    if is_known { listed } else { all.collect() }
}

#[derive(Clone, Debug, Default)]
pub struct GroupTables {
    all: HashMap<SchemaId, Arc<GroupTable>>,
    /// When several source tables are merged into one target table, the lowest-numbered table represents them all. This maps
    /// each of the other tables to that representative.
    ones: HashMap<SchemaId, SchemaId>,
    by_name: HashMap<TableName, BTreeSet<SchemaId>>,
    /// Tables whose partial row images may be folded into the net effect. This is possible only if the target accepts the table's
    /// changes as row events.
    folded: HashSet<SchemaId>,
}

impl GroupTables {
    /// Registers `schema` as the definition of table `id`, replacing any earlier definition.
    pub fn set(&mut self, id: SchemaId, schema: TargetTable) {
        let is_replaced = self.remove(id);
        let name = schema.name.clone();
        self.by_name.entry(name.clone()).or_default().insert(id);
        self.all.insert(id, Arc::new(GroupTable::new(schema)));
        self.link(&name, if is_replaced { SchemaId(0) } else { id });
    }

    /// Removes the tables whose ID is `len` or higher.
    pub fn truncate(&mut self, len: usize) {
        let gone: Vec<SchemaId> = self.all.keys().filter(|id| id.0 as usize >= len).copied().collect();
        for id in gone {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: SchemaId) -> bool {
        let Some(old) = self.all.remove(&id) else { return false };
        self.ones.remove(&id);
        let name = &old.schema.name;
        if self
            .by_name
            .get_mut(name)
            .is_some_and(|ids| ids.remove(&id) && ids.is_empty())
        {
            self.by_name.remove(name);
        }
        self.link(name, id);
        true
    }

    /// Recomputes the representative (see `ones`) of each table that has this target name and an ID of `from` or higher.
    fn link(&mut self, name: &TableName, from: SchemaId) {
        let Some(ids) = self.by_name.get(name) else { return };
        for id in ids.range(from..) {
            let schema = &self.all[id].schema;
            let is_one = |other: &&SchemaId| {
                let other = &self.all[*other].schema;
                // A change is checked against the expressions of its representative.
                let is_computed_alike = |column: &Column| {
                    !column.is_generated || !has_other_expression(&schema.definition, &other.definition, &column.name)
                };
                other.columns == schema.columns
                    && other.key == schema.key
                    && other.roles == schema.roles
                    && schema.columns.iter().all(is_computed_alike)
            };
            match ids.range(..id).find(is_one) {
                Some(one) => self.ones.insert(*id, *one),
                None => self.ones.remove(id),
            };
        }
    }

    /// Sets the tables whose partial images are folded from now on.
    pub(crate) fn set_folded(&mut self, folded: &[SchemaId]) {
        self.folded = folded.iter().copied().collect();
    }

    /// Whether partial images of this table are folded.
    pub(crate) fn is_folded(&self, id: SchemaId) -> bool {
        self.folded.contains(&id)
    }

    /// Returns the change as a change of the representative table, so that changes to the same key from merged tables are folded
    /// together.
    pub fn canonicalize(&self, mut change: Change) -> Change {
        match &mut change {
            Change::Insert { table, .. }
            | Change::Delete { table, .. }
            | Change::Update { table, .. }
            | Change::Partial { table, .. } => *table = self.ones.get(table).copied().unwrap_or(*table),
            // A table with cascades is replicated unchanged and is never merged.
            Change::Cascade(_) => {}
        }
        change
    }

    pub fn get(&self, id: SchemaId) -> Option<&Arc<GroupTable>> {
        self.all.get(&id)
    }

    /// Returns all tables, ordered by number.
    pub fn in_order(&self) -> Vec<(SchemaId, Arc<GroupTable>)> {
        let mut all: Vec<_> = self.all.iter().map(|(id, table)| (*id, Arc::clone(table))).collect();
        all.sort_by_key(|(id, _)| *id);
        all
    }
}
