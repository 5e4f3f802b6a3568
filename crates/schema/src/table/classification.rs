//! Derives a table's attributes and its [`Contract`] from its rule and from what the sink has found on the target.

use crate::table::SourceTable;
use crate::table::contract::{Contract, RowHistory, RowProvenance, TableKind, TargetRole};
use crate::table::mapping::RowKind;

/// What happens on the target to a row that the source deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum DeletedRows {
    Removed,
    Marked,
    Kept,
}

/// Which rows of a target table belong to the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum OwnedRows {
    /// All rows, and the job applies all inserts and updates.
    All,
    /// All rows, but the job omits some of the source's, and the target cannot tell which.
    Subset,
    /// The rows that match the table's `where`.
    ByCondition,
    /// The rows with the table's origin.
    ByOrigin,
    /// The rows whose keys the source has.
    ByKey,
}

/// The independent properties from which every decision about a target table follows (docs/algorithms/contracts.md#attributes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableAttributes {
    pub deleted_rows: DeletedRows,
    pub owned_rows: OwnedRows,
    pub target: TargetRole,
}

impl TableAttributes {
    /// Returns the attributes under the recorded contract. `table` is the source table with its mapping.
    pub fn of(table: &SourceTable) -> Self {
        let contract = table.contract();
        Self::new(table, contract.target(), contract.history())
    }

    /// Returns the attributes that the table's rule gives a table that the job creates.
    pub fn from_rule(table: &SourceTable, target: TargetRole) -> Self {
        Self::new(table, target, &RowHistory::default())
    }

    fn new(table: &SourceTable, target: TargetRole, history: &RowHistory) -> Self {
        let map = table.map.as_deref();
        let skipped = map.map_or(&[][..], |map| &map.skip);
        let has_filter = map.is_some_and(|map| map.filter.is_some());
        let has_condition = condition(table).is_some();
        let is_active = target == TargetRole::Active;
        let keeps_rows = skipped.contains(&RowKind::Delete) || history.has_truncated_rows || history.may_have_missed_truncate;
        // The target's own site writes the rows outside the filter.
        let has_hidden_rows = is_active && has_filter && (!has_condition || keeps_rows);
        let deleted_rows = if table.transforms().deleted_at().is_some() {
            DeletedRows::Marked
        } else if keeps_rows {
            DeletedRows::Kept
        } else {
            DeletedRows::Removed
        };
        let owned_rows = if history.provenance == RowProvenance::Mixed || has_hidden_rows || map.is_some_and(|map| map.merge) {
            OwnedRows::ByKey
        } else if !is_active && table.transforms().origin().next().is_some() {
            OwnedRows::ByOrigin
        } else if has_condition {
            OwnedRows::ByCondition
        } else if has_filter || skipped.iter().any(|kind| *kind != RowKind::Delete) {
            OwnedRows::Subset
        } else {
            OwnedRows::All
        };
        Self {
            deleted_rows,
            owned_rows,
            target,
        }
    }

    /// Returns the name under which users see these attributes.
    pub fn kind(self) -> TableKind {
        use DeletedRows::{Kept, Marked, Removed};
        match (self.target, self.deleted_rows, self.owned_rows) {
            (TargetRole::Kafka, _, _) => TableKind::Topic,
            (_, Removed, OwnedRows::ByKey) => TableKind::Shared,
            (_, Marked | Kept, OwnedRows::ByKey) => TableKind::SharedArchive,
            (_, Marked, _) => TableKind::SoftDeleteArchive,
            (_, Kept, _) => TableKind::Archive,
            (TargetRole::Active, Removed, OwnedRows::All) => TableKind::TwoWay,
            (TargetRole::Active, Removed, _) => TableKind::TwoWaySlice,
            (TargetRole::Replica, Removed, OwnedRows::All) => TableKind::Mirror,
            (TargetRole::Replica, Removed, OwnedRows::Subset) => TableKind::PartialMirror,
            (TargetRole::Replica, Removed, OwnedRows::ByCondition) => TableKind::ConditionSlice,
            (TargetRole::Replica, Removed, OwnedRows::ByOrigin) => TableKind::OriginSlice,
        }
    }

    /// Returns what happens to a row that the source lacks, if the job has seen no delete. Its key then no longer shows whose it is.
    pub fn surplus_rows(self) -> DeletedRows {
        if self.owned_rows == OwnedRows::ByKey {
            DeletedRows::Kept
        } else {
            self.deleted_rows
        }
    }

    /// Whether the job gives the table all of the source's rows and no others.
    pub fn mirrors_source(self) -> bool {
        self.deleted_rows == DeletedRows::Removed && self.owned_rows == OwnedRows::All
    }

    /// Whether another writer could not join the table without changing these attributes.
    pub fn excludes_other_writers(self) -> bool {
        let is_one_way_subset = self.owned_rows == OwnedRows::Subset && self.target == TargetRole::Replica;
        self.deleted_rows == DeletedRows::Removed && (self.owned_rows == OwnedRows::All || is_one_way_subset)
    }
}

/// Returns the table's `where` if the target can evaluate it.
fn condition(table: &SourceTable) -> Option<&String> {
    table.map.as_ref().filter(|map| !map.is_filter_hidden)?.filter.as_ref()
}

impl Contract {
    /// `table` is the source table with its mapping.
    pub fn new(table: &SourceTable, target: TargetRole, mut history: RowHistory) -> Self {
        let attributes = TableAttributes::new(table, target, &history);
        if attributes.owned_rows == OwnedRows::ByKey {
            history.provenance = RowProvenance::Mixed;
        }
        Self {
            kind: attributes.kind(),
            target,
            boundary: table.transforms().origin_filter().or(condition(table).cloned()),
            history,
        }
    }
}
