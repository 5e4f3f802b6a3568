//! Turns a delete into the update that marks its row as deleted (docs/algorithms/transforms.md#soft-deletes).

use peer_schema::row::image::{PartialRow, bitmap};
use peer_schema::row::{Change, Row, RowError};
use peer_schema::table::{ColumnRole, timestamp_bytes};

use crate::apply::group_tables::GroupTable;

/// Rewrites `change` if it deletes a row of a table with soft deletes. `unix_us` is the time of the delete.
///
/// # Errors
/// The row does not match the table's layout.
pub fn mark_deleted(change: &mut Change, target: &GroupTable, unix_us: u64) -> Result<(), RowError> {
    if target.schema.column_with(ColumnRole::DeletedAt).is_none() {
        return Ok(());
    }
    let time = timestamp_bytes(unix_us);
    let is_time = |at: usize| matches!(target.schema.role(at), Some(ColumnRole::DeletedAt | ColumnRole::CommitTime));
    let stamped = |row: &Row, keeps_values: bool| {
        let mut values = target.layout.values(row)?;
        for (at, value) in values.iter_mut().enumerate() {
            *value = if is_time(at) {
                Some(&time[..])
            } else {
                value.filter(|_| keeps_values)
            };
        }
        target.layout.build(&values)
    };
    match change {
        Change::Delete { table, before } => {
            *change = Change::Update {
                table: *table,
                after: stamped(before, true)?,
                before: before.clone(),
            };
        }
        Change::Partial {
            before,
            after: after @ None,
            ..
        } => {
            *after = Some(PartialRow {
                row: stamped(&before.row, false)?,
                present: bitmap(target.layout.columns(), is_time),
            });
        }
        _ => {}
    }
    Ok(())
}
