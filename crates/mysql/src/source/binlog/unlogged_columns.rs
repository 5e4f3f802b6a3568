//! The fix for generated columns that MariaDB 11 omits from row images, in a job that writes records and so needs whole rows.

use itertools::Itertools;
use peer_replication::diagnostic::Action;
use peer_schema::row::Change;
use peer_schema::table::{RowKind, is_computable};

use crate::source::binlog::rows_head::RowsError;
use crate::source::binlog::scope::ScopeTable;

/// Returns `None` unless `changes` are incomplete, and the job needs a generated column of their table.
pub(super) fn fix(table: &ScopeTable, changes: &Result<Vec<Change>, RowsError>) -> Option<Action> {
    let schema = &table.schema;
    let map = schema.map.as_ref();
    let is_incomplete = match changes {
        Ok(changes) => {
            let is_partial_delete = matches!(changes.first()?.plain(), Change::Partial { after: None, .. });
            is_partial_delete && map.is_none_or(|map| !map.skip.contains(&RowKind::Delete))
        }
        Err(error) => matches!(error, RowsError::Incomplete(_)),
    };
    if !is_incomplete {
        return None;
    }
    let generated = schema.columns.iter().positions(|column| column.is_generated);
    let needed = generated.filter(|at| !table.optional.contains(at)).collect_vec();
    if needed.is_empty() {
        return None;
    }
    let name = &schema.name;
    // Filters and keys are evaluated before any value is computed again.
    let is_in_key = schema.key.iter().flat_map(|key| &key.columns).any(|at| needed.contains(at));
    if is_in_key || map.is_some_and(|map| map.filter.is_some()) {
        return Some(Action::edit_job(format!("exclude {name}")));
    }
    let column_names = |columns: &[usize]| columns.iter().map(|at| schema.columns[*at].name.clone()).collect_vec();
    let mut as_plain = schema.clone();
    as_plain.state.plain_columns = column_names(&needed);
    let uncomputable = needed
        .iter()
        .copied()
        .filter(|at| !is_computable(&as_plain, *at))
        .collect_vec();
    Some(if uncomputable.is_empty() {
        let columns = column_names(&needed);
        Action::edit_job(format!(
            "add {columns:?} to `to.plain_columns` in a [[tables]] entry for {name}"
        ))
        .note("The source then computes the values, and the table is published again.")
    } else {
        let columns = column_names(&uncomputable);
        Action::edit_job(format!("omit {columns:?} from `columns` in a [[tables]] entry for {name}"))
            .note("The table is then published again.")
    })
}
