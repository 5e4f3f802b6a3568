//! Decides what a gap endangers (docs/algorithms/contracts.md#gaps).
//!
//! A table has a gap if the job takes its definition from the source instead of the log, and so skips its changes up to that moment.

use peer_schema::sql::name::TableName;
use peer_schema::table::{DeletedRows, OwnedRows, SourceTable, TableAttributes};

use crate::diagnostic::{Diagnostic, ErrorCode};
use crate::scope::base_tables;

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

/// Returns a warning for each foreign key that an online schema change has left on its old table, if cascades pass through that table.
/// The target cannot repeat those. The child is resynchronized when its key changes.
pub fn detached_keys(tables: &[SourceTable]) -> Vec<Diagnostic> {
    let find = |name: &TableName| tables.iter().find(|table| table.name == *name);
    let mut warnings = Vec::new();
    for child in tables {
        for cascade in child.cascades.iter().filter(|cascade| cascade.is_unlogged) {
            let base = base_tables(&cascade.parent).iter().find_map(find);
            let Some(base) = base.filter(|base| base.has_unlogged_cascades() && find(&cascade.parent).is_none()) else {
                continue;
            };
            let sentence = format!(
                "{} misses the cascades that pass through {}, to which its foreign key `{}` refers",
                child.name, cascade.parent, cascade.constraint
            );
            let fix = format!(
                "unless the online schema change is still running, point that key at {} on the source",
                base.name
            );
            let warning = Diagnostic::stating(ErrorCode::SourceTable, format!("table {}", child.name), sentence, fix);
            warnings.push(warning.with_table(&child.name));
        }
    }
    warnings
}
