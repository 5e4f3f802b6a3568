//! Decides what an unlogged cascade does to the job's tables, from the source's foreign keys (docs/decisions/0019-cascades.md).
//!
//! The rules are InnoDB's. The MySQL sink follows the steps depth first, and reads the rows through which a cascade continues.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use peer_schema::definition::{DataType, ForeignKey, ReferenceAction};
use peer_schema::row::{Change, Row, RowError};
use peer_schema::sql::name::{TableName, is_same_name};
use peer_schema::table::target_table::staging_name;
use peer_schema::table::{Column, ColumnKind, SchemaId, Storage, TableAttributes, TableKind, TargetTable};

use crate::apply::group_tables::{GroupTable, GroupTables};
use crate::apply::net_effect::TableEffect;

/// The new value of each updated column, by ordinal; `None` is NULL.
pub type NewValues = BTreeMap<usize, Option<Vec<u8>>>;

/// The cascading foreign keys among a job's tables.
#[derive(Debug, Default)]
pub struct CascadeKeys {
    /// The keys that reference each table, in the order in which InnoDB follows them.
    by_parent: HashMap<SchemaId, Vec<Reference>>,
    /// The recorded kind of each table.
    attributes: HashMap<SchemaId, TableAttributes>,
    /// The connected component of each table in the graph of keys, named after its first table.
    components: HashMap<SchemaId, SchemaId>,
    /// Whether a cascade may change the values of a child's stored generated columns.
    accepts_other_values: bool,
}

#[derive(Debug)]
struct Reference {
    key: ForeignKey,
    parent: Arc<GroupTable>,
    child: Arc<GroupTable>,
    child_id: SchemaId,
    /// The ordinals in the parent and in the child. Empty if a table lacks one of the columns.
    columns: Vec<(usize, usize)>,
}

/// What happens to some rows of one table.
#[derive(Clone, Debug)]
pub struct RowImpact {
    table: SchemaId,
    /// `None` if the rows are deleted.
    new_values: Option<NewValues>,
    /// The tables that the cascade has updated on its way to these rows, including this one.
    updated_tables: Vec<SchemaId>,
}

/// What one foreign key does to the children of changed rows.
#[derive(Debug)]
pub struct CascadeStep<'a> {
    reference: &'a Reference,
    impact: RowImpact,
}

impl CascadeKeys {
    /// `tables` holds the recorded definitions, with the target's names.
    pub fn new(tables: &GroupTables, attributes: HashMap<SchemaId, TableAttributes>) -> Self {
        let tables = tables.in_order();
        let by_name: HashMap<&TableName, _> = tables.iter().map(|entry| (&entry.1.schema.name, entry)).collect();
        let mut by_parent: HashMap<SchemaId, Vec<Reference>> = HashMap::new();
        for (child_id, child) in &tables {
            for key in child.schema.definition.cascading_keys() {
                let found = by_name.get(&key.parent).or_else(|| by_name.get(&staging_name(&key.parent)));
                let Some((parent_id, parent)) = found else { continue };
                let reference = Reference::new(key, parent, child, *child_id);
                if reference.can_match() {
                    by_parent.entry(*parent_id).or_default().push(reference);
                }
            }
        }
        for references in by_parent.values_mut() {
            references.sort_by_cached_key(Reference::rank);
        }
        let components = connected_components(&tables, by_parent.values().flatten());
        Self {
            by_parent,
            attributes,
            components,
            accepts_other_values: false,
        }
    }

    #[must_use]
    pub fn accepting_other_values(self, accepts_other_values: bool) -> Self {
        Self {
            accepts_other_values,
            ..self
        }
    }

    pub fn accepts_other_values(&self) -> bool {
        self.accepts_other_values
    }

    /// Moves cascading changes ahead of changes to unrelated tables, so that deletes from one table can share a cascade.
    /// Changes keep their order among tables that are connected by keys.
    pub fn coalesce<'e>(&self, effects: &'e [TableEffect]) -> Vec<Cow<'e, TableEffect>> {
        let mut coalesced: Vec<Cow<'e, TableEffect>> = Vec::new();
        let mut last_of_component = HashMap::new();
        for effect in effects {
            let last = last_of_component
                .entry(self.components.get(&effect.table))
                .or_insert(coalesced.len());
            match coalesced.get_mut(*last) {
                Some(earlier) if earlier.table == effect.table && effect.has_only_cascades() => {
                    earlier.to_mut().in_order.extend_from_slice(&effect.in_order);
                }
                _ => {
                    *last = coalesced.len();
                    coalesced.push(Cow::Borrowed(effect));
                }
            }
        }
        coalesced
    }

    /// Returns the kind of a step's table if its contract does not let a cascade change its rows.
    pub fn forbidding_kind(&self, step: &CascadeStep<'_>) -> Option<TableKind> {
        let attributes = self.attributes.get(&step.impact.table)?;
        (!attributes.mirrors_source()).then(|| attributes.kind())
    }

    /// Returns the cascading keys of a table that can be followed, each with the table that holds its parent rows.
    pub fn parents(&self, child: SchemaId) -> impl Iterator<Item = (&ForeignKey, SchemaId)> {
        self.by_parent.iter().flat_map(move |(parent, references)| {
            references
                .iter()
                .filter(move |reference| reference.child_id == child && !reference.columns.is_empty())
                .map(|reference| (&reference.key, *parent))
        })
    }

    fn references(&self, parent: SchemaId) -> &[Reference] {
        self.by_parent.get(&parent).map_or(&[], Vec::as_slice)
    }

    /// Returns the columns of a table whose old values a cascade needs.
    pub fn referenced_columns(&self, table: SchemaId) -> BTreeSet<usize> {
        let pairs = self.references(table).iter().flat_map(|reference| &reference.columns);
        pairs.map(|(parent, _)| *parent).collect()
    }

    /// Returns the next level of a cascade. Each step must be followed to its end before the next one begins.
    pub fn steps(&self, impact: &RowImpact) -> Vec<CascadeStep<'_>> {
        let references = self.references(impact.table).iter();
        references.filter_map(|reference| reference.step(impact)).collect()
    }

    /// Whether cascades from this table must follow one row at a time. That is so if SET NULL can hide a row from another key, so that
    /// the result depends on which key reaches the row first.
    pub fn depends_on_row_order(&self, table: SchemaId) -> bool {
        self.reachable(table).iter().filter(|own| own.sets_null()).any(|own| {
            let used = self.referenced_columns(own.child_id);
            own.child_columns().any(|at| used.contains(&at))
        })
    }

    /// Whether consecutive deletes from this table may share one cascade, after the last of them. They may not if the cascade of one
    /// can alter the before image of the next.
    pub fn can_combine_deletes(&self, table: SchemaId) -> bool {
        let alters_table = |reference: &&Reference| reference.child_id == table && reference.sets_null();
        !self.depends_on_row_order(table) && !self.reachable(table).iter().any(alters_table)
    }

    fn reachable(&self, table: SchemaId) -> Vec<&Reference> {
        let mut reachable = Vec::new();
        let mut visited = BTreeSet::new();
        let mut pending = vec![table];
        while let Some(parent) = pending.pop() {
            if visited.insert(parent) {
                reachable.extend(self.references(parent));
                pending.extend(self.references(parent).iter().map(|reference| reference.child_id));
            }
        }
        reachable
    }
}

/// Tables are identified by name, because several shards may write one target table.
fn connected_components<'a>(
    tables: &'a [(SchemaId, Arc<GroupTable>)],
    references: impl Iterator<Item = &'a Reference>,
) -> HashMap<SchemaId, SchemaId> {
    let mut neighbors: HashMap<&TableName, Vec<&TableName>> = HashMap::new();
    for Reference { parent, child, .. } in references {
        neighbors.entry(&parent.schema.name).or_default().push(&child.schema.name);
        neighbors.entry(&child.schema.name).or_default().push(&parent.schema.name);
    }
    let mut by_name = HashMap::new();
    for (id, table) in tables {
        let mut pending = vec![&table.schema.name];
        while let Some(name) = pending.pop() {
            by_name.entry(name).or_insert(*id);
            pending.extend(neighbors.remove(name).unwrap_or_default());
        }
    }
    tables.iter().map(|(id, table)| (*id, by_name[&table.schema.name])).collect()
}

impl Reference {
    fn new(key: &ForeignKey, parent: &Arc<GroupTable>, child: &Arc<GroupTable>, child_id: SchemaId) -> Self {
        let ordinal = |table: &GroupTable, name: &str| table.schema.columns.iter().position(|own| is_same_name(&own.name, name));
        let names = key.parent_columns.iter().zip(&key.columns);
        let columns = names.map(|(referenced, own)| ordinal(parent, referenced).zip(ordinal(child, own)));
        Self {
            key: key.clone(),
            parent: Arc::clone(parent),
            child: Arc::clone(child),
            child_id,
            columns: columns.collect::<Option<_>>().unwrap_or_default(),
        }
    }

    /// InnoDB compares stored bytes, so a DATETIME(3) never equals a DATETIME, although a key may link them.
    fn can_match(&self) -> bool {
        self.columns.iter().all(|(parent, child)| {
            let parent = self.parent.schema.columns[*parent].kind.storage();
            let child = self.child.schema.columns[*child].kind.storage();
            parent == child || matches!((parent, child), (Storage::Prefixed(_), Storage::Prefixed(_)))
        })
    }

    /// InnoDB changes the parent's indexes in turn, and follows the keys on each index in the order of their names.
    fn rank(&self) -> (Option<usize>, String) {
        let mut indexes = self.parent.schema.definition.indexes.iter();
        let index = indexes.position(|index| index.serves(self.key.parent_columns.iter().map(String::as_str)));
        (index, format!("{}/{}", self.child.schema.name.schema, self.key.name))
    }

    fn sets_null(&self) -> bool {
        self.key.effects().contains(&Some(ReferenceAction::SetNull))
    }

    fn child_columns(&self) -> impl Iterator<Item = usize> {
        self.columns.iter().map(|(_, child)| *child)
    }

    fn step(&self, parent: &RowImpact) -> Option<CascadeStep<'_>> {
        let [on_delete, on_update] = self.key.effects();
        let (action, mut new_values) = match &parent.new_values {
            None => (on_delete?, None),
            Some(values) => (on_update?, Some(self.inherited_values(values)?)),
        };
        if action == ReferenceAction::SetNull {
            new_values = Some(self.child_columns().map(|at| (at, None)).collect());
        }
        // InnoDB rejects a cascade that updates a table twice, so the source had no such child row.
        if parent.updated_tables.contains(&self.child_id) {
            return None;
        }
        Some(CascadeStep {
            reference: self,
            impact: RowImpact::after(&parent.updated_tables, self.child_id, new_values),
        })
    }

    /// Returns the values that ON UPDATE CASCADE gives to the child; `None` if no referenced column is updated.
    fn inherited_values(&self, parent: &NewValues) -> Option<NewValues> {
        let inherit = |pair: &(usize, usize)| {
            let value = parent.get(&pair.0)?.as_deref();
            Some((pair.1, value.map(|value| self.child_value(*pair, value))))
        };
        let inherited: NewValues = self.columns.iter().filter_map(inherit).collect();
        (!inherited.is_empty() || self.columns.is_empty()).then_some(inherited)
    }

    /// Converts a value of the parent. InnoDB copies the padding of CHAR and BINARY, which row images omit.
    fn child_value(&self, (parent, child): (usize, usize), value: &[u8]) -> Vec<u8> {
        let mut value = value.to_vec();
        if let Some((pad, _)) = padding(&self.child.schema, child) {
            while value.ends_with(pad) {
                value.truncate(value.len() - pad.len());
            }
        } else if let Some((pad, length)) = padding(&self.parent.schema, parent) {
            value.extend(pad.repeat(length.saturating_sub(value.len() / pad.len())));
        }
        value
    }
}

/// Returns the pad character and the declared length of a fixed-length string column.
fn padding(table: &TargetTable, at: usize) -> Option<(&'static [u8], usize)> {
    let Column { name, kind, charset, .. } = &table.columns[at];
    let DataType::Char(length) = table.definition.column(name)?.data_type else {
        return None;
    };
    let pad: &[u8] = match (kind, charset.as_deref()) {
        (ColumnKind::Binary { .. }, _) => b"\0",
        (_, Some("ucs2" | "utf16")) => b"\0 ",
        (_, Some("utf16le")) => b" \0",
        (_, Some("utf32")) => b"\0\0\0 ",
        _ => b" ",
    };
    Some((pad, length as usize))
}

impl RowImpact {
    /// Returns the start of a change's cascade. `before` is its before image, with all referenced columns.
    ///
    /// # Errors
    /// A row does not match the table's layout.
    pub fn new(table: &GroupTable, change: &Change, before: &Row) -> Result<Self, RowError> {
        let after = match change.plain() {
            Change::Update { after, .. } => after.clone(),
            Change::Partial { after: Some(after), .. } => after.overlay(before, &table.layout)?,
            _ => return Ok(Self::after(&[], change.table(), None)),
        };
        let old = table.layout.values(before)?;
        let new = table.layout.values(&after)?;
        let changed = (0..old.len()).filter(|at| old[*at] != new[*at]);
        let new_values = changed.map(|at| (at, new[at].map(<[u8]>::to_vec))).collect();
        Ok(Self::after(&[], change.table(), Some(new_values)))
    }

    fn after(updated_tables: &[SchemaId], table: SchemaId, new_values: Option<NewValues>) -> Self {
        let mut updated_tables = updated_tables.to_vec();
        if new_values.is_some() {
            updated_tables.push(table);
        }
        Self {
            table,
            new_values,
            updated_tables,
        }
    }

    pub fn table(&self) -> SchemaId {
        self.table
    }

    /// Returns `None` if the rows are deleted.
    pub fn new_values(&self) -> Option<&NewValues> {
        self.new_values.as_ref()
    }
}

impl CascadeStep<'_> {
    pub fn constraint(&self) -> &str {
        &self.reference.key.name
    }

    pub fn child(&self) -> &Arc<GroupTable> {
        &self.reference.child
    }

    /// Returns what happens to the child rows.
    pub fn impact(&self) -> &RowImpact {
        &self.impact
    }

    /// Returns the child's columns in the key. `None` if the parent lacks a referenced column, as it may while the child's definition is
    /// from a later position.
    pub fn columns(&self) -> Option<Vec<usize>> {
        (!self.reference.columns.is_empty()).then(|| self.reference.child_columns().collect())
    }

    /// Returns the values of `columns` in the children of a row, given its old values and what happened to it. Returns `None` if a
    /// referenced value is NULL, or if the row already had the new values.
    ///
    /// # Errors
    /// The row does not match the parent's layout.
    pub fn child_values(&self, parent: &Row, impact: &RowImpact) -> Result<Option<Vec<Vec<u8>>>, RowError> {
        let reference = self.reference;
        let old = reference.parent.layout.values(parent)?;
        if let Some(new) = &impact.new_values {
            let is_changed = |(at, _): &(usize, usize)| new.get(at).is_some_and(|value| value.as_deref() != old[*at]);
            if !reference.columns.iter().any(is_changed) {
                return Ok(None);
            }
        }
        let convert = |pair: &(usize, usize)| Some(reference.child_value(*pair, old[pair.0]?));
        Ok(reference.columns.iter().map(convert).collect())
    }
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::parsed;
    use peer_schema::table::TableSchema;

    use super::*;

    const ROOT: SchemaId = SchemaId(0);
    const CASCADE: &str = "FOREIGN KEY (b) REFERENCES t0 (a) ON DELETE CASCADE ON UPDATE CASCADE";
    const SET_NULL: &str = "FOREIGN KEY (b) REFERENCES t0 (a) ON DELETE SET NULL";

    fn table(number: usize, keys: &[&str]) -> TargetTable {
        let keys: Vec<String> = (0..)
            .zip(keys)
            .map(|(at, key)| format!(", CONSTRAINT k{number}{at} {key}"))
            .collect();
        let sql = format!(
            "CREATE TABLE t{number} (a varchar(9), b varchar(9), c char(3), KEY a (a, b), KEY b (b){}) DEFAULT CHARSET=latin1",
            keys.concat()
        );
        TargetTable::from(TableSchema::defined(
            TableName::new("s", format!("t{number}")),
            (*parsed(&sql)).clone(),
        ))
    }

    /// Builds the tables `t0`, `t1` and so on, each with these foreign keys.
    fn keys(tables: &[&[&str]]) -> CascadeKeys {
        let mut all = GroupTables::default();
        for (id, keys) in (0..).zip(tables) {
            all.set(SchemaId(id), table(id as usize, keys));
        }
        CascadeKeys::new(&all, HashMap::new())
    }

    fn deleted() -> RowImpact {
        RowImpact::after(&[], ROOT, None)
    }

    fn updated(at: usize, value: &str) -> RowImpact {
        RowImpact::after(&[], ROOT, Some([(at, Some(value.into()))].into()))
    }

    /// Lists the steps of an acyclic cascade in execution order.
    fn plan(keys: &CascadeKeys, impact: &RowImpact) -> Vec<String> {
        let mut lines = Vec::new();
        for step in keys.steps(impact) {
            let mut line = step.child().schema.name.table.clone();
            for (at, value) in step.impact().new_values().into_iter().flatten() {
                line += &format!(" {at}={}", String::from_utf8_lossy(value.as_deref().unwrap_or(b"NULL")));
            }
            lines.push(line);
            lines.extend(plan(keys, step.impact()));
        }
        lines
    }

    /// Coalesces one cascading delete from each of these tables, and returns the table and the number of changes of each effect.
    fn coalesced(keys: &CascadeKeys, tables: &[u32]) -> Vec<(u32, usize)> {
        let effects: Vec<_> = tables.iter().map(|table| cascading_delete(SchemaId(*table))).collect();
        keys.coalesce(&effects)
            .iter()
            .map(|effect| (effect.table.0, effect.in_order.len()))
            .collect()
    }

    fn cascading_delete(table: SchemaId) -> TableEffect {
        let delete = Change::Delete {
            table,
            before: Row(Vec::new().into()),
        };
        TableEffect {
            in_order: vec![Change::Cascade(Box::new(delete))],
            ..TableEffect::new(table)
        }
    }

    #[test]
    fn cascades_are_coalesced_only_across_unrelated_tables() {
        let other_parent = "FOREIGN KEY (a) REFERENCES t2 (a) ON DELETE CASCADE";
        let keys = keys(&[&[], &[CASCADE, other_parent], &[], &[]]);
        assert_eq!(coalesced(&keys, &[0, 3, 0, 3, 0]), [(0, 3), (3, 2)]);
        assert_eq!(coalesced(&keys, &[0, 1, 0, 3, 0]), [(0, 1), (1, 1), (0, 2), (3, 1)]);
        assert_eq!(coalesced(&keys, &[0, 2, 0]), [(0, 1), (2, 1), (0, 1)]);
    }

    #[test]
    fn effect_with_other_changes_is_not_coalesced() {
        let mut folded = cascading_delete(ROOT);
        let row = folded.in_order[0].rows().next().cloned();
        folded.inserts.extend(row.clone());
        let transient = TableEffect {
            passing: row,
            ..cascading_delete(ROOT)
        };
        let mut ordered = cascading_delete(ROOT);
        ordered.in_order.insert(0, ordered.in_order[0].plain().clone());
        let effects = [cascading_delete(ROOT), folded, transient, ordered];
        assert_eq!(keys(&[&[], &[CASCADE]]).coalesce(&effects).len(), effects.len());
    }

    #[test]
    fn set_null_continues_as_an_update() {
        let below = "FOREIGN KEY (a) REFERENCES t1 (b) ON DELETE CASCADE ON UPDATE CASCADE";
        let keys = keys(&[&[], &[SET_NULL], &[below], &["FOREIGN KEY (b) REFERENCES t0 (a)"]]);
        assert_eq!(plan(&keys, &deleted()), ["t1 1=NULL", "t2 0=NULL"]);
        assert!(plan(&keys, &updated(0, "x")).is_empty());
    }

    #[test]
    fn composite_key_inherits_changed_columns_but_clears_all() {
        let key = |action: &str| format!("FOREIGN KEY (b, a) REFERENCES t0 (a, b) ON UPDATE {action}");
        let keys = keys(&[&[], &[&key("CASCADE")], &[&key("SET NULL")]]);
        assert_eq!(plan(&keys, &updated(0, "x")), ["t1 1=x", "t2 0=NULL 1=NULL"]);
        assert!(plan(&keys, &updated(2, "x")).is_empty());
    }

    #[test]
    fn only_deletes_return_to_their_table() {
        let keys = keys(&[&[CASCADE]]);
        assert!(keys.steps(&updated(0, "x")).is_empty());
        assert_eq!(keys.steps(keys.steps(&deleted())[0].impact()).len(), 1);
    }

    #[test]
    fn keys_are_followed_by_parent_index_and_then_by_name() {
        let keys = keys(&[
            &[],
            &["FOREIGN KEY (b) REFERENCES t0 (b) ON DELETE CASCADE"],
            &[CASCADE],
            &[CASCADE],
        ]);
        assert_eq!(plan(&keys, &deleted()), ["t2", "t3", "t1"]);
    }

    #[test]
    fn deletes_are_combined_unless_their_order_matters() {
        assert!(keys(&[&[CASCADE], &[SET_NULL]]).can_combine_deletes(ROOT));
        assert!(!keys(&[&[SET_NULL]]).can_combine_deletes(ROOT));
        assert!(!keys(&[&[], &[SET_NULL], &["FOREIGN KEY (a) REFERENCES t1 (b) ON DELETE CASCADE"]]).can_combine_deletes(ROOT));
    }

    #[test]
    fn null_and_unchanged_values_have_no_children() {
        let keys = keys(&[&[], &[CASCADE]]);
        let impact = updated(0, "X");
        let children = |old: Option<&[u8]>| {
            let row = GroupTable::new(table(0, &[])).layout.build(&[old, None, None]).unwrap();
            keys.steps(&impact)[0].child_values(&row, &impact).unwrap()
        };
        assert_eq!(children(Some(b"x")), Some(vec![b"x".to_vec()]));
        assert_eq!(children(Some(b"X")), None);
        assert_eq!(children(None), None);
    }

    #[test]
    fn varchar_inherits_the_padding_of_char() {
        let keys = keys(&[
            &[],
            &["FOREIGN KEY (a) REFERENCES t0 (c) ON UPDATE CASCADE"],
            &["FOREIGN KEY (c) REFERENCES t1 (a) ON UPDATE CASCADE"],
        ]);
        assert_eq!(plan(&keys, &updated(2, "x")), ["t1 0=x  ", "t2 2=x"]);
    }

    #[test]
    fn key_to_an_unknown_column_is_reported() {
        let keys = keys(&[&[], &["FOREIGN KEY (a) REFERENCES t0 (renamed) ON UPDATE CASCADE"]]);
        assert_eq!(keys.steps(&updated(0, "x"))[0].columns(), None);
    }

    #[test]
    fn staging_tables_take_the_place_of_live_tables() {
        let mut all = GroupTables::default();
        for (id, table) in (0..).zip([table(0, &[]), table(1, &[CASCADE])]) {
            all.set(SchemaId(id), table.staging_table());
        }
        let staging = staging_name(&TableName::new("s", "t1"));
        assert_eq!(plan(&CascadeKeys::new(&all, HashMap::new()), &deleted()), [staging.table]);
    }
}
