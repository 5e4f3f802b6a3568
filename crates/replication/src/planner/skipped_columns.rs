//! Decides when a column is replicated although `on_ddl` has skipped the statement that added it.

use peer_schema::definition::compare::{Likeness, column_likeness};
use peer_schema::table::SourceTable;

use crate::planner::draft::Draft;
use crate::planner::plan::Planned;
use crate::planner::writers::{self, Writer};
use crate::scope::{TableSelector, with_map};

/// Returns `table` with those of its left-out columns that an operator has added to the target, and that have no values of the
/// target's own. `is_candidate` selects them by their names on the source.
pub(super) fn adopt(
    draft: &mut Draft<'_>,
    mut table: SourceTable,
    other_writers: &[Writer],
    wanted: &TableSelector,
    is_candidate: impl Fn(&str) -> bool,
) -> Planned<SourceTable> {
    let mut left_out = table.map.as_ref().map(|map| map.left_out.clone()).unwrap_or_default();
    let candidates: Vec<String> = left_out.iter().filter(|name| is_candidate(name)).cloned().collect();
    for name in candidates {
        let current = draft.definition(table.target_name())?.unwrap_or_default();
        let others: Vec<String> = left_out.iter().filter(|other| **other != name).cloned().collect();
        let Ok(wider) = with_map(table.clone(), wanted, &others) else {
            continue;
        };
        let [before, after] = [&table, &wider].map(|table| table.live_target_definition().translated(draft.settings.server));
        let Some(added) = after.columns.iter().find(|column| before.column(&column.name).is_none()) else {
            continue;
        };
        let Some(own) = current.column(&added.name) else { continue };
        let is_alike = own.generated.is_none() && column_likeness(own, added) != Likeness::Different;
        // Without a boundary, a search would find the values that an earlier shard has replicated.
        let is_replicated = |other: &Writer| other.table.on_target().definition.column(&own.name).is_some();
        let has_shard_values = table.contract().boundary().is_none() && other_writers.iter().any(is_replicated);
        if is_alike && (has_shard_values || !writers::has_written_values(draft, &table, &current, own)?) {
            (table, left_out) = (wider, others);
        } else {
            let message = "a column is not replicated, because the target's has another definition or values of its own";
            draft.warn(Some(table.target_name()), message, Some(format!("column `{name}`").into()));
        }
    }
    Ok(table)
}
