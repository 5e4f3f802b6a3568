//! The rows of a target table that a job owns.

use peer_schema::definition::{ChangeIntent, TableDefinition};
use peer_schema::filter::RowFilter;
use peer_schema::table::compatibility::can_store;
use peer_schema::table::{
    ColumnRole, DeletedRows, ResyncCommand, RowKind, RowProvenance, SourceTable, TableAttributes, TableSchema, TargetRole,
};

use crate::contract::row_set::RowSet;

/// Returns the rows that the job may have written to `current`, the real table; `None` if that table lacks a column of the boundary.
/// The rows of an earlier rule are left to any of `shards` that has taken them over.
pub(crate) fn owned_rows<'a>(
    table: &SourceTable,
    current: &TableDefinition,
    shards: impl Iterator<Item = &'a SourceTable>,
) -> Option<RowSet> {
    let within = |table: &SourceTable, boundary: Option<&str>| {
        let Some(boundary) = boundary else {
            return Some(RowSet::All);
        };
        let filter = RowFilter::new(boundary, &table.live_target_definition()).ok()?;
        let has_columns = filter.columns_at().all(|at| current.column(&filter.name_of(at)).is_some());
        has_columns.then(|| RowSet::matching(boundary, &filter))
    };
    let contract = table.contract();
    let own = within(table, contract.boundary())?;
    let former = contract.history().former_conditions.iter();
    let former: Vec<RowSet> = former.filter_map(|condition| within(table, condition.as_deref())).collect();
    if former.is_empty() {
        return Some(own);
    }
    let taken = shards.filter_map(|shard| within(shard, shard.contract().boundary()));
    let unclaimed = [RowSet::Union(former)].into_iter().chain(taken.map(RowSet::complement));
    Some(RowSet::Union(vec![own, RowSet::Intersection(unclaimed.collect())]))
}

/// What a resynchronization does with a row within the boundary that the source lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurplusRows {
    Deleted,
    Marked,
    Kept,
    /// The job stops, because nothing shows that the row is its own.
    Unconfirmed,
}

pub fn surplus_rows(table: &SourceTable) -> SurplusRows {
    match TableAttributes::of(table).surplus_rows() {
        DeletedRows::Kept => SurplusRows::Kept,
        _ if table.contract().history().provenance == RowProvenance::Unconfirmed => SurplusRows::Unconfirmed,
        DeletedRows::Removed => SurplusRows::Deleted,
        DeletedRows::Marked => SurplusRows::Marked,
    }
}

/// Whether the table's rule lets the target repeat a cascade. The target cannot give the affected rows a commit time.
pub fn repeats_cascades(table: &SourceTable) -> bool {
    TableAttributes::from_rule(table, TargetRole::Replica).mirrors_source()
        && table
            .transforms()
            .added_columns()
            .all(|(_, role, _)| role != ColumnRole::CommitTime)
}

/// Whether a row outside the boundary can have the key of one of the source's rows, and yet belong to someone else. In two-way
/// replication, such a row is a version of the same row.
pub fn is_bounded_by_condition(table: &SourceTable) -> bool {
    let contract = table.contract();
    contract.boundary().is_some() && contract.target() == TargetRole::Replica && table.transforms().origin_filter().is_none()
}

/// Whether only its key shows that a row is the job's, because the table is shared with writers that have no boundary.
pub fn owns_rows_by_key(table: &SourceTable) -> bool {
    let contract = table.contract();
    contract.history().provenance == RowProvenance::Mixed && contract.target() == TargetRole::Replica
}

/// Whether a resynchronization must stop at a row outside the boundary that has the key of one of the source's rows.
pub fn protects_outside_rows(table: &SourceTable) -> bool {
    is_bounded_by_condition(table) && table.state.resync_command != Some(ResyncCommand::Explicit)
}

/// Returns the first kind of change that the job skips, and that a resynchronization would apply after all.
pub fn skipped_writes(table: &SourceTable) -> Option<RowKind> {
    table.map.as_ref()?.skip.iter().copied().find(|kind| *kind != RowKind::Delete)
}

/// Returns why a source table's `where` may select other rows after a change; `None` if it selects the same.
pub fn changed_filter(before: &SourceTable, after: &SourceTable, intent: &ChangeIntent) -> Option<String> {
    let filter = RowFilter::new(before.map.as_ref()?.filter.as_ref()?, before).ok()?;
    let is_changed = |at: &usize| {
        let old = &before.columns[*at];
        let is_required = after
            .definition
            .column(&old.name)
            .is_none_or(|new| old.is_nullable && !new.is_nullable);
        is_required || !intent.supplies(&old.name, &old.name) || !keeps_values(before, *at, after, intent)
    };
    let changed = filter.columns_at().find(is_changed)?;
    Some(format!(
        "column `{}`, which `where` uses, has changed",
        before.columns[changed].name
    ))
}

/// Whether the column with the ordinal `at` in `before` still has the same values, which compare in the same way.
pub(crate) fn keeps_values(before: &TableSchema, at: usize, after: &TableSchema, intent: &ChangeIntent) -> bool {
    let is_numbered =
        |table: &TableSchema, name: &str| table.definition.column(name).is_some_and(|column| column.is_auto_increment);
    let old = &before.columns[at];
    after
        .columns
        .iter()
        .find(|new| intent.supplies(&old.name, &new.name))
        .is_some_and(|new| {
            can_store(&new.kind, &old.kind)
                && new.collation == old.collation
                && (is_numbered(before, &old.name) || !is_numbered(after, &new.name))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ruled_table as table;

    #[test]
    fn surplus_rows_are_removed_only_on_evidence() {
        use SurplusRows::{Deleted, Kept, Marked, Unconfirmed};
        for (rule, expected) in [
            ("", [Deleted, Unconfirmed, Kept]),
            ("where = 'v < 9'", [Deleted, Unconfirmed, Kept]),
            ("on_delete = { set = 'gone' }", [Marked, Unconfirmed, Kept]),
            ("on_delete = 'skip'", [Kept; 3]),
            ("merge = true", [Kept; 3]),
        ] {
            let mut table = table("v int", rule);
            let actual = [RowProvenance::Own, RowProvenance::Unconfirmed, RowProvenance::Mixed].map(|provenance| {
                table.amend_contract(|history| history.provenance = provenance);
                surplus_rows(&table)
            });
            assert_eq!(actual, expected, "{rule}");
        }
    }

    #[test]
    fn slice_owns_nothing_in_a_table_without_its_column() {
        let slice = table("v int", "where = 'v < 9'");
        assert!(
            owned_rows(&slice, &slice.definition, [].iter())
                .unwrap()
                .sql()
                .contains("`v`")
        );
        assert_eq!(owned_rows(&slice, &table("w int", "").definition, [].iter()), None);
    }
}
