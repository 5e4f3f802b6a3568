//! Counts the inserts, updates and deletes of each table, for `peer status JOB --tables`.

use std::collections::BTreeMap;

use peer_schema::row::Change;
use peer_schema::table::SchemaId;
use serde::{Deserialize, Serialize};

/// The row changes of one table, as the source made them: before they are folded, and excluding copied rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableChanges {
    pub inserts: u64,
    pub updates: u64,
    pub deletes: u64,
    /// When the source committed the last change, in milliseconds since 1970; `None` if there was no change.
    pub last_change_ms: Option<u64>,
}

impl TableChanges {
    pub fn add(&mut self, other: &Self) {
        self.inserts += other.inserts;
        self.updates += other.updates;
        self.deletes += other.deletes;
        self.last_change_ms = self.last_change_ms.max(other.last_change_ms);
    }

    pub fn total(&self) -> u64 {
        self.inserts.saturating_add(self.updates).saturating_add(self.deletes)
    }
}

/// The changes of one commit on the target.
#[derive(Clone, Debug, Default)]
pub struct ChangeTally(BTreeMap<SchemaId, TableChanges>);

impl ChangeTally {
    /// `commit_us` is the source's commit time, in microseconds since 1970.
    pub fn count(&mut self, change: &Change, commit_us: u64) {
        let changes = self.0.entry(change.table()).or_default();
        match change.images() {
            (None, _) => changes.inserts += 1,
            (Some(_), Some(_)) => changes.updates += 1,
            (Some(_), None) => changes.deletes += 1,
        }
        changes.last_change_ms = Some(commit_us / 1000);
    }

    pub fn add(&mut self, other: &Self) {
        for (table, changes) in other.tables() {
            self.0.entry(table).or_default().add(changes);
        }
    }

    pub fn tables(&self) -> impl Iterator<Item = (SchemaId, &TableChanges)> {
        self.0.iter().map(|(table, changes)| (*table, changes))
    }
}
