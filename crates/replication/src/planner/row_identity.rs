//! Finds out whether a change affects the columns that identify a job's rows: those of the key, and those of the boundary.

use peer_schema::definition::{ChangeIntent, Index, TableDefinition};
use peer_schema::filter::RowFilter;
use peer_schema::table::{Column, SourceTable};

use crate::contract::keeps_values;
use crate::planner::rules::TableEvent;

/// Returns the event if a change affects what identifies the job's rows. `intent` has the columns that the target renames.
pub(super) fn key_event(before: &SourceTable, after: &SourceTable, intent: &ChangeIntent, is_safe: bool) -> Option<TableEvent> {
    let old_key = before.live_target_definition().key_names();
    let has_same_key = old_key
        .iter()
        .map(|name| intent.new_column_name(name).to_lowercase())
        .eq(after.live_target_definition().key_names());
    if is_safe {
        return (!has_same_key).then_some(TableEvent::RedefineKey);
    }
    (!has_same_key || !keeps_identity(before, after, intent)).then_some(TableEvent::RewriteKey)
}

/// Like `key_event`, for changes that the job has not seen.
pub(super) fn missed_key_event(before: &SourceTable, after: &SourceTable) -> Option<TableEvent> {
    let intent = ChangeIntent::default();
    key_event(before, after, &intent, keeps_identity(before, after, &intent))
}

/// Whether the columns of the old key and of the boundary keep their values.
fn keeps_identity(before: &SourceTable, after: &SourceTable, intent: &ChangeIntent) -> bool {
    let contract = before.contract();
    let (before, after) = (&before.live_target_definition(), &after.live_target_definition());
    let boundary = contract.boundary().and_then(|boundary| RowFilter::new(boundary, before).ok());
    let key = before.key.iter().flat_map(|key| key.columns.iter().copied());
    let mut identifying = key.chain(boundary.iter().flat_map(RowFilter::columns_at));
    identifying.all(|at| keeps_values(before, at, after, intent))
}

/// Whether the real table `current` has the key of `wanted`, with the same columns and types.
pub(super) fn has_key_of(current: &TableDefinition, wanted: &TableDefinition) -> bool {
    let key = |table: &TableDefinition| -> Vec<Column> {
        let names = table.row_key().into_iter().flat_map(Index::columns);
        names.filter_map(|name| table.column(name)).map(Column::from).collect()
    };
    key(current) == key(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ruled_table as table;

    #[test]
    fn only_a_wider_boundary_column_keeps_the_identity_of_rows() {
        let slice = |column| table(column, "where = 'v < 9'");
        assert_eq!(missed_key_event(&slice("v int"), &slice("v bigint")), None);
        assert_eq!(
            missed_key_event(&slice("v int"), &slice("v tinyint")),
            Some(TableEvent::RewriteKey)
        );
    }
}
