//! What the applications have written, and which other data a target must keep or may keep.

use std::collections::{BTreeMap, BTreeSet};

use crate::combinations::topology::Topology;

#[derive(Clone, Copy, Debug)]
pub struct Row {
    pub v: u64,
    /// The number of identical rows, which exceeds 1 only in a table without a key.
    pub copies: usize,
    /// The id of the parent row.
    pub item: Option<u64>,
}

/// Rows by id. No id is used twice.
pub type Rows = BTreeMap<u64, Row>;

#[derive(Debug, Default)]
pub struct TableModel {
    /// The rows on the sites that wrote them.
    pub rows: Rows,
    /// The rows that only the target has, and their `v`, as of the last comparison.
    kept: BTreeMap<u64, u64>,
    /// The rows that the source has lost since then.
    removed: BTreeMap<u64, Removal>,
    /// The ids of the rows that were on the target at the last comparison, and that no accident has removed there.
    confirmed: BTreeSet<u64>,
    /// The ids of all rows that a soft-delete archive had at the last comparison. None of them may disappear.
    pub archived: BTreeSet<u64>,
    /// The values of each row that an application on the target has written, by id and column.
    pub foreign: BTreeMap<u64, BTreeMap<String, Option<String>>>,
    /// Whether the target may have missed changes since the last comparison, or was damaged.
    pub has_gap: bool,
    /// Whether the target's table still has its own column and index.
    pub is_wider: bool,
    /// The columns that the target had at the last comparison.
    pub known_columns: Vec<String>,
    /// The columns that the source has dropped or redefined since the last comparison.
    pub changed_columns: Vec<String>,
    /// Changed columns that may stay, or stay wider, because the job has missed the statement (docs/reference/table-kinds.md).
    pub missed_columns: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
struct Removal {
    v: u64,
    /// Whether the target is meant to keep the row.
    is_archived: bool,
}

/// What a target must do with a row that its source does not have.
#[derive(Clone, Copy, Debug)]
pub enum Leftover {
    /// It must have the row, with this `v` if one is given.
    Required(Option<u64>),
    Allowed,
}

impl TableModel {
    pub fn remove(&mut self, id: u64, is_archived: bool) {
        if let Some(Row { v, .. }) = self.rows.remove(&id) {
            self.removed.insert(id, Removal { v, is_archived });
        }
    }

    /// Returns the source to an earlier state. An archive keeps the rows that the source loses.
    pub fn restore(&mut self, backup: Rows, is_archive: bool) {
        let lost: Vec<u64> = self.rows.keys().filter(|id| !backup.contains_key(id)).copied().collect();
        for id in lost {
            self.remove(id, is_archive);
        }
        for id in backup.keys().filter(|id| !self.rows.contains_key(id)) {
            self.removed.remove(id);
            self.kept.remove(id);
            self.confirmed.remove(id);
        }
        self.rows = backup;
    }

    pub fn damage_on_target(&mut self, id: u64) {
        self.confirmed.remove(&id);
        self.archived.remove(&id);
        self.has_gap = true;
    }

    pub fn drop_on_target(&mut self) {
        self.kept.clear();
        self.confirmed.clear();
        self.archived.clear();
        self.foreign.clear();
        self.known_columns.clear();
        self.has_gap = true;
        self.is_wider = false;
    }

    /// Whether the row has been on the target since the last comparison, unless a job removed it.
    pub fn is_confirmed(&self, id: u64) -> bool {
        self.confirmed.contains(&id)
    }

    /// Returns the rows that the target may have in addition to `rows`.
    pub fn leftovers(&self, topology: &Topology) -> BTreeMap<u64, Leftover> {
        let mut leftovers: BTreeMap<_, _> = self.kept.iter().map(|(id, v)| (*id, Leftover::Required(Some(*v)))).collect();
        for (id, removal) in &self.removed {
            let leftover = match (removal.is_archived, self.has_gap) {
                (true, false) => Leftover::Required(Some(removal.v)),
                (true, true) if self.is_confirmed(*id) => Leftover::Required(None),
                (_, true) if !topology.owns_all_rows() => Leftover::Allowed,
                _ => continue,
            };
            leftovers.insert(*id, leftover);
        }
        leftovers
    }

    /// Records a successful comparison. From now on, the target must keep the leftovers that it has.
    pub fn confirm(&mut self, leftovers: BTreeMap<u64, u64>) {
        self.kept = leftovers;
        self.removed.clear();
        self.changed_columns.clear();
        self.confirmed = self.rows.keys().copied().collect();
        self.has_gap = false;
    }
}
