//! Cascading foreign keys, and the row changes that trigger them.
//!
//! MySQL before 9.6 logs only the change to the parent row, and so do later versions with native foreign keys. The sink
//! must therefore repeat the cascade. `peer_mysql::schema::inspect` reads the keys into the child's
//! definition, `peer_mysql::source::binlog::scope` uses them to mark such changes (`Change::Cascade`), and
//! `peer_replication::copy::copy_state` uses them to copy parents first. This module does not know whether a server logs cascades; the
//! flags of a rows event show that.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::row::change::Change;
use crate::row::image::PartialRow;
use crate::row::key::KeyOrder;
use crate::row::layout::{RowError, RowLayout};
use crate::sql::name::{TableName, has_name};
use crate::table::schema::{Cascade, SchemaId};
use crate::table::{SourceTable, TableSchema};

/// The cascade relationships among the tables of a job.
#[derive(Clone, Debug, Default)]
pub struct CascadeGraph {
    /// The direct and indirect children of each parent. A table may be among its own children.
    children: BTreeMap<SchemaId, BTreeSet<SchemaId>>,
}

impl CascadeGraph {
    /// Returns the relationships among these tables, which are numbered by their index.
    pub fn new(tables: &[SourceTable]) -> Self {
        let id = |at: usize| SchemaId(u32::try_from(at).expect("a job has fewer than 2^32 tables"));
        let mut children: BTreeMap<SchemaId, BTreeSet<SchemaId>> = BTreeMap::new();
        let places: HashMap<&TableName, usize> = tables.iter().enumerate().map(|(at, table)| (&table.name, at)).collect();
        for (child, table) in tables.iter().enumerate() {
            for cascade in &table.cascades {
                if let Some(&parent) = places.get(&cascade.parent) {
                    children.entry(id(parent)).or_default().insert(id(child));
                }
            }
        }
        // Compute the transitive closure. The loop terminates because each table can be added to a set only once.
        loop {
            let mut has_grown = false;
            for parent in children.keys().copied().collect::<Vec<_>>() {
                let near = children[&parent].clone();
                let far: BTreeSet<SchemaId> = near
                    .iter()
                    .filter_map(|child| children.get(child))
                    .flatten()
                    .copied()
                    .collect();
                let of_parent = children.entry(parent).or_default();
                let before = of_parent.len();
                of_parent.extend(far);
                has_grown |= of_parent.len() > before;
            }
            if !has_grown {
                return Self { children };
            }
        }
    }

    /// Returns the tables to which a change in this table may cascade, directly or indirectly.
    pub fn children(&self, parent: SchemaId) -> impl Iterator<Item = SchemaId> {
        self.children.get(&parent).into_iter().flatten().copied()
    }

    /// Returns the other tables with which this table forms a cascade cycle.
    pub fn cycle(&self, table: SchemaId) -> impl Iterator<Item = SchemaId> {
        self.children(table)
            .filter(move |child| *child != table && self.children(*child).any(|other| other == table))
    }

    /// Returns the tables that must be copied before this table: its parents, except those that are also its children.
    pub fn prerequisites(&self, child: SchemaId) -> impl Iterator<Item = SchemaId> {
        let is_child = move |parent: &SchemaId| self.children.get(&child).is_some_and(|children| children.contains(parent));
        let of_child = self.children.iter().filter(move |(_, children)| children.contains(&child));
        of_child
            .map(|(parent, _)| *parent)
            .filter(move |parent| *parent != child && !is_child(parent))
    }
}

/// Returns the columns of each cascading foreign key that refers to the table's own key. Returns `None` if a self-referencing
/// foreign key refers to other columns, or if the table's keys can be ordered only by the server (`KeyOrder::Server`).
pub fn self_references(table: &TableSchema) -> Option<Vec<Vec<usize>>> {
    let columns_of = |cascade: &Cascade| {
        let is_to_key = cascade.columns.iter().map(|name| name.to_lowercase()).eq(table.key_names());
        let key = table.definition.cascading_keys().find(|key| key.name == cascade.constraint);
        key.filter(|_| is_to_key && KeyOrder::of(table) == KeyOrder::Rust)?
            .columns
            .iter()
            .map(|name| table.columns.iter().position(|column| column.name == *name))
            .collect()
    };
    table
        .cascades
        .iter()
        .filter(|cascade| cascade.parent == table.name)
        .map(columns_of)
        .collect()
}

/// Whether the cascade of a parent's `change` can give rows of `child` another key.
pub fn may_change_keys(change: &Change, child: &TableSchema) -> bool {
    let is_delete = matches!(change, Change::Delete { .. } | Change::Partial { after: None, .. });
    let key = child.key_names();
    let updating = child.definition.cascading_keys().filter(|own| own.effects()[1].is_some());
    !is_delete && updating.flat_map(|own| &own.columns).any(|name| has_name(&key, name))
}

/// Returns the ordinals of the columns of `parent` that `others` refer to; `None` if nothing cascades from `parent`.
pub fn referenced<'a>(parent: &TableSchema, others: impl Iterator<Item = &'a TableSchema>) -> Option<BTreeSet<usize>> {
    let mut is_parent = false;
    let mut columns = BTreeSet::new();
    for cascade in others
        .flat_map(|table| &table.cascades)
        .filter(|cascade| cascade.parent == parent.name)
    {
        is_parent = true;
        for name in &cascade.columns {
            let is_it = |column: &crate::table::schema::Column| column.name.eq_ignore_ascii_case(name);
            match parent.columns.iter().position(is_it) {
                Some(at) => drop(columns.insert(at)),
                // The parent has no column of this name, so the column must have been renamed. Treat every column as referenced.
                None => columns.extend(0..parent.columns.len()),
            }
        }
    }
    is_parent.then_some(columns)
}

/// Whether this change can cascade to child rows, because it deletes a row or changes a referenced column.
///
/// # Errors
/// A row does not match its table's layout.
pub fn is_cascading(change: &Change, columns: &BTreeSet<usize>, layout: &RowLayout) -> Result<bool, RowError> {
    Ok(match change {
        Change::Insert { .. } => false,
        Change::Delete { .. } | Change::Partial { after: None, .. } | Change::Cascade(_) => true,
        Change::Update { before, after, .. } => {
            let old = layout.values(before)?;
            let new = layout.values(after)?;
            columns.iter().any(|at| old[*at] != new[*at])
        }
        Change::Partial {
            after: Some(after),
            before,
            ..
        } => {
            let values = (layout.values(&before.row)?, layout.values(&after.row)?);
            columns.iter().any(|at| has_changed(*at, before, after, &values))
        }
    })
}

type Values<'a> = (Vec<Option<&'a [u8]>>, Vec<Option<&'a [u8]>>);

/// Whether an update changed the column. A column that appears only in the after image was assigned a value, so it counts as
/// changed.
fn has_changed(at: usize, before: &PartialRow, after: &PartialRow, values: &Values<'_>) -> bool {
    after.has(at) && (!before.has(at) || values.0[at] != values.1[at])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::table_of;
    use crate::table::schema::ColumnKind;

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    fn table(of: &str, parents: &[(&str, &str)]) -> TableSchema {
        let cascade = |(parent, column): &(&str, &str)| Cascade {
            constraint: "fk".into(),
            parent: name(parent),
            columns: vec![(*column).into()],
            is_unlogged: true,
        };
        TableSchema {
            name: name(of),
            cascades: parents.iter().map(cascade).collect(),
            ..table_of(vec![ColumnKind::Year, ColumnKind::Year], 1)
        }
    }

    #[test]
    fn parents_are_copied_first_except_in_cycles() {
        let tables = [
            table("grandchild", &[("child", "c0")]),
            table("child", &[("parent", "c0"), ("outside", "c0")]),
            table("parent", &[]),
            table("tree", &[("tree", "c0")]),
            table("hen", &[("egg", "c0")]),
            table("egg", &[("hen", "c0"), ("parent", "c0")]),
        ];
        let family = CascadeGraph::new(&tables.map(SourceTable::from));
        let ids = |ids: &mut dyn Iterator<Item = SchemaId>| ids.map(|id| id.0).collect::<Vec<_>>();
        let children = |at| ids(&mut family.children(SchemaId(at)));
        let before = |at| ids(&mut family.prerequisites(SchemaId(at)));
        assert_eq!((children(2), children(1), children(0)), (vec![0, 1, 4, 5], vec![0], vec![]));
        assert_eq!((children(3), children(4)), (vec![3], vec![4, 5]));
        assert_eq!((before(0), before(1), before(2)), (vec![1, 2], vec![2], vec![]));
        assert_eq!((before(3), before(4), before(5)), (vec![], vec![2], vec![2]));
    }

    #[test]
    fn unknown_referenced_column_matches_any() {
        let parent = table("parent", &[]);
        let of = |column| referenced(&parent, [table("child", &[("parent", column)])].iter());
        assert_eq!(of("C1"), Some([1].into()));
        assert_eq!(of("gone"), Some([0, 1].into()));
        assert_eq!(referenced(&parent, [table("child", &[("other", "c0")])].iter()), None);
    }
}
