//! Derives a table's [`Contract`] from its rule and from what the sink has found on the target.

use crate::table::contract::{Contract, RowHistory, RowProvenance, TableKind, TargetRole};
use crate::table::mapping::RowKind;
use crate::table::schema::TableSchema;

impl TableKind {
    /// Returns the kind that the table's rule gives a table that the job creates.
    pub fn from_rule(table: &TableSchema, target: TargetRole) -> Self {
        Contract::new(table, target, RowHistory::default()).kind
    }
}

impl Contract {
    /// `table` is the source table with its mapping.
    pub fn new(table: &TableSchema, target: TargetRole, mut history: RowHistory) -> Self {
        let map = table.map.as_deref();
        let skipped = map.map_or(&[][..], |map| &map.skip);
        let filter = map.and_then(|map| map.filter.as_ref());
        let condition = filter.filter(|_| map.is_some_and(|map| !map.is_filter_hidden));
        let origin = table.transforms().origin_filter();
        let marks_rows = table.transforms().deleted_at().is_some();
        let keeps_rows = skipped.contains(&RowKind::Delete) || history.has_truncated_rows || history.may_have_missed_truncate;
        let is_partial = filter.is_some() || !skipped.is_empty();
        let is_active = target == TargetRole::Active;
        // The target's own site writes the rows outside the filter.
        let has_hidden_rows = is_active && filter.is_some() && (condition.is_none() || keeps_rows);
        if has_hidden_rows || map.is_some_and(|map| map.merge) {
            history.provenance = RowProvenance::Mixed;
        }
        let kind = match history.provenance {
            _ if target == TargetRole::Kafka => TableKind::Topic,
            RowProvenance::Mixed if keeps_rows || marks_rows => TableKind::SharedArchive,
            RowProvenance::Mixed => TableKind::Shared,
            _ if marks_rows => TableKind::SoftDeleteArchive,
            _ if keeps_rows => TableKind::Archive,
            _ if is_active && is_partial => TableKind::TwoWaySlice,
            _ if is_active => TableKind::TwoWay,
            _ if origin.is_some() => TableKind::OriginSlice,
            _ if condition.is_some() => TableKind::ConditionSlice,
            _ if is_partial => TableKind::PartialMirror,
            _ => TableKind::Mirror,
        };
        Self {
            kind,
            target,
            boundary: origin.or(condition.cloned()),
            history,
        }
    }
}
