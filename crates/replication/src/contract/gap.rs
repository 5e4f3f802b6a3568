//! Decides what a gap endangers (docs/algorithms/contracts.md#gaps).
//!
//! A table has a gap if the job takes its definition from the source instead of the log, and so skips its changes up to that moment.

use peer_schema::sql::name::TableName;
use peer_schema::table::{DeletedRows, OwnedRows, SourceTable, TableAttributes};

/// Whether a resynchronization leaves the table with the same rows as the changes that it replaces.
pub(crate) fn holds_only_current_rows(table: &SourceTable) -> bool {
    TableAttributes::of(table).surplus_rows() == DeletedRows::Removed
}

/// Whether a table that a statement brings into the job is resynchronized from empty. A copy ignores the changes to rows that it has not
/// reached, so an archive would miss those that are deleted first. A shared archive cannot do so without overwriting others' rows.
pub fn enters_by_resync(table: &SourceTable) -> bool {
    let attributes = TableAttributes::of(table);
    attributes.deleted_rows != DeletedRows::Removed && attributes.owned_rows != OwnedRows::ByKey
}

/// Returns those of `tables` that miss changes if `name` has a gap: that table, and all that its cascades reach.
pub(crate) fn affected_by_gap<'a>(tables: &'a [SourceTable], name: &TableName) -> Vec<&'a SourceTable> {
    let mut affected: Vec<&SourceTable> = tables.iter().filter(|table| table.name == *name).collect();
    let mut visited = 0;
    while let Some(&parent) = affected.get(visited) {
        for table in tables {
            let is_child = table.definition.cascading_keys().any(|key| key.parent == parent.name);
            if is_child && affected.iter().all(|known| known.name != table.name) {
                affected.push(table);
            }
        }
        visited += 1;
    }
    affected
}
