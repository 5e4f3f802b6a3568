//! The part of `Progress` that a schema change modifies. Its size depends on the change, not on the number of tables in the job.
//!
//! `ddl::outcome` builds it. The sink commits it, and sends a `Resumption` so that the source task can continue the stream.

use peer_schema::table::SourceTable;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::stream::binlog_position::BinlogPosition;
use crate::stream::catalog::Catalog;
use crate::stream::position::Position;
use crate::stream::progress::{CopyRow, Progress};
use crate::stream::transaction_set::TransactionSet;

/// Changes to a list: its new length, and the elements that differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListEdit<T> {
    len: usize,
    changed: BTreeMap<usize, T>,
}

impl<T: Clone + PartialEq> ListEdit<T> {
    /// Returns the edit that leaves `list` unchanged.
    pub(crate) fn new(list: &[T]) -> Self {
        Self {
            len: list.len(),
            changed: BTreeMap::new(),
        }
    }

    /// Returns the edit that turns `before` into `after`.
    pub(crate) fn between(before: &[T], after: &[T]) -> Self {
        let differs = |(at, element): &(usize, &T)| before.get(*at) != Some(element);
        Self {
            len: after.len(),
            changed: after
                .iter()
                .enumerate()
                .filter(differs)
                .map(|(at, element)| (at, element.clone()))
                .collect(),
        }
    }

    /// Returns the new and changed elements with their indexes.
    pub fn changed(&self) -> impl Iterator<Item = (usize, &T)> {
        self.changed.iter().map(|(at, element)| (*at, element))
    }

    /// Returns the elements of `list` that are overwritten or cut off.
    pub fn replaced<'a>(&'a self, list: &'a [T]) -> impl Iterator<Item = &'a T> {
        let overwritten = self.changed.keys().filter_map(|at| list.get(*at));
        overwritten.chain(list.iter().skip(self.len))
    }

    /// Iterates over `list` as it is after the edit.
    #[cfg(test)]
    pub(crate) fn iter<'a>(&'a self, list: &'a [T]) -> impl Iterator<Item = &'a T> {
        (0..self.len).map_while(|at| self.changed.get(&at).or_else(|| list.get(at)))
    }

    /// Replaces the element at `at`, or appends one if `at` is `None`.
    pub fn set(&mut self, list: &[T], at: Option<usize>, element: T) {
        let at = at.unwrap_or(self.len);
        self.len = self.len.max(at + 1);
        if list.get(at) == Some(&element) {
            self.changed.remove(&at);
        } else {
            self.changed.insert(at, element);
        }
    }

    /// Removes the elements at these indexes. The last elements move into the gaps, so all others keep their indexes.
    pub(crate) fn remove(&mut self, list: &[T], mut indexes: Vec<usize>) {
        indexes.sort_unstable();
        for at in indexes.into_iter().rev() {
            self.len -= 1;
            let last = self.changed.remove(&self.len).unwrap_or_else(|| list[self.len].clone());
            if at < self.len {
                self.changed.insert(at, last);
            }
        }
    }

    pub fn apply(self, list: &mut Vec<T>) {
        list.truncate(self.len);
        for (at, element) in self.changed {
            match list.get_mut(at) {
                Some(old) => *old = element,
                None => list.push(element),
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgressEdit {
    pub tables: ListEdit<SourceTable>,
    pub copy: ListEdit<CopyRow>,
    /// The new catalog; `None` if it is unchanged.
    pub catalog: Option<Catalog>,
}

impl ProgressEdit {
    /// Returns the edit that leaves `progress` unchanged.
    pub fn new(progress: &Progress) -> Self {
        Self {
            tables: ListEdit::new(&progress.tables),
            copy: ListEdit::new(&progress.copy),
            catalog: None,
        }
    }

    pub fn between(before: &Progress, after: &Progress) -> Self {
        Self {
            tables: ListEdit::between(&before.tables, &after.tables),
            copy: ListEdit::between(&before.copy, &after.copy),
            catalog: (before.catalog != after.catalog).then(|| after.catalog.clone()),
        }
    }

    pub fn apply(self, progress: &mut Progress) {
        self.tables.apply(&mut progress.tables);
        self.copy.apply(&mut progress.copy);
        if let Some(catalog) = self.catalog {
            progress.catalog = catalog;
        }
    }
}

/// What the source task needs in order to continue the stream after the sink has committed a schema change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    pub executed: Position,
    pub position: BinlogPosition,
    pub acknowledged: Option<TransactionSet>,
    /// The changes to the table definitions, relative to those before the schema change.
    pub tables: ListEdit<SourceTable>,
    /// The copies that are not finished.
    pub copy: Vec<CopyRow>,
    pub catalog: Catalog,
}

impl Resumption {
    pub fn new(progress: &Progress, tables: ListEdit<SourceTable>) -> Self {
        Self {
            executed: progress.executed.clone(),
            position: progress.position.clone(),
            acknowledged: progress.acknowledged.clone(),
            tables,
            copy: progress.copy.iter().filter(|row| !row.is_done).cloned().collect(),
            catalog: progress.catalog.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn edit_matches_direct_list_operations(
            list in proptest::collection::vec(0..50_u8, 0..8),
            appended in proptest::collection::vec(50..99_u8, 0..3),
            removed in proptest::collection::btree_set(0..11_usize, 0..5),
        ) {
            let (mut edit, mut expected) = (ListEdit::new(&list), [list.clone(), appended.clone()].concat());
            appended.into_iter().for_each(|element| edit.set(&list, None, element));
            let removed: Vec<usize> = removed.into_iter().filter(|at| *at < expected.len()).collect();
            for at in removed.iter().rev() {
                expected.swap_remove(*at);
            }
            edit.remove(&list, removed);
            prop_assert_eq!(&edit.iter(&list).copied().collect::<Vec<_>>(), &expected);
            let mut found = list;
            edit.apply(&mut found);
            prop_assert_eq!(found, expected);
        }
    }
}
