//! Plans what happens to a target table before, during and after its copy (docs/algorithms/copy.md#staging).

use peer_schema::sql::name::TableName;
use peer_schema::table::target_table::staging_name;
use peer_schema::table::{RowProvenance, SourceTable, TargetTable};

use crate::contract::ForeignParts;
use crate::copy::deferred_indexes;
use crate::ddl::takeover::definition_hash;
use crate::planner::admission::relatives;
use crate::planner::draft::{Draft, PlannerEvent};
use crate::planner::plan::Planned;
use crate::planner::step::Step;
use crate::planner::stops::unsuitable;
use crate::planner::{safeguards, writers};
use crate::stream::{CopyRow, ExistingRowsAction};

/// A table whose copy row `needs_clearing` is emptied, created again, or gets its staging table. The outcome is its new copy row.
#[derive(Debug)]
pub struct Clearing {
    table: SourceTable,
    row: CopyRow,
    related: Vec<TargetTable>,
}

impl Clearing {
    /// `tables` are all of the job's.
    pub fn new(tables: &[SourceTable], table: &SourceTable, row: &CopyRow) -> Self {
        Self {
            table: table.clone(),
            row: row.clone(),
            related: relatives(table, tables),
        }
    }
}

impl PlannerEvent for Clearing {
    type Outcome = CopyRow;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<CopyRow> {
        let Self { table, row, related } = self;
        let filled = table.on_target();
        let defers_indexes = !table.state.is_staged && !deferred_indexes(&filled, row.rows_estimate).is_empty();
        let is_emptied = !table.state.is_staged && row.old_rows != ExistingRowsAction::Dropped;
        let cleared = CopyRow {
            old_rows: ExistingRowsAction::None,
            // An earlier job may have been purged before it built the indexes of a table that is only emptied.
            lacks_indexes: defers_indexes || is_emptied && row.lacks_indexes,
            ..row.clone()
        };
        if is_emptied {
            draft.push(Step::Empty(filled.name.clone()))?;
            return Ok(cleared);
        }
        if table.state.is_staged && draft.exists(&filled.name)? {
            require_unaltered(draft, table)?;
        }
        draft.push(Step::DropTable(filled.name.clone()))?;
        if !related.is_empty() {
            draft.push(Step::UpdateReferences {
                parent: table.target_name().clone(),
                replacement: filled.name.clone(),
                children: related.clone(),
            })?;
        }
        let related = related.clone();
        draft.push(if table.state.is_staged {
            Step::CreateStagingTable {
                table: Box::new(table.live_target_definition()),
                foreign_indexes: table.state.foreign_indexes.clone(),
                related,
            }
        } else {
            Step::CreateTable {
                table: Box::new(filled),
                related,
            }
        })?;
        Ok(cleared)
    }
}

/// This table has just been cleared. The outcome is the table with the hash of the live table's definition, if it is staged.
#[derive(Debug)]
pub struct StagingStart<'a>(pub &'a SourceTable);

impl PlannerEvent for StagingStart<'_> {
    type Outcome = SourceTable;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<SourceTable> {
        let mut table = self.0.clone();
        if table.state.is_staged {
            table.state.replaced_definition = draft.definition(table.target_name())?.as_ref().map(definition_hash);
        }
        Ok(table)
    }
}

/// The staging table of this table is complete, and replaces the live one. The outcome is the table without its staging table.
#[derive(Debug)]
pub struct StagingEnd<'a>(pub &'a SourceTable);

impl PlannerEvent for StagingEnd<'_> {
    type Outcome = SourceTable;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<SourceTable> {
        let mut table = self.0.clone();
        let is_swapped = !draft.exists(&staging_name(table.target_name()))?;
        if !is_swapped {
            safeguards::require_no_outside_rows(draft, &table)?;
            require_unaltered(draft, &table)?;
        }
        draft.push(Step::SwapStagingTable {
            table: table.target_name().clone(),
            guard: safeguards::swap_guard(draft, &table, is_swapped)?.map(Box::new),
        })?;
        // The operator may have kept the old table, under a name that the job's account cannot see.
        if is_swapped && table.state.replaced_rows.is_some() || !draft.exists(table.target_name())? {
            table.state.recreations = Some(writers::next_recreation(&table, &[]));
        }
        table.state.is_staged = false;
        table.state.guards_foreign_values = false;
        table.state.foreign_indexes.clear();
        table.state.replaced_rows = None;
        table.state.replaced_definition = None;
        table.amend_contract(|history| history.former_conditions.clear());
        Ok(table)
    }
}

/// These tables have left the job while they had staging tables. Their live tables stay.
#[derive(Debug)]
pub struct AbandonedStaging(pub(super) Vec<SourceTable>);

impl PlannerEvent for AbandonedStaging {
    type Outcome = ();

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<()> {
        for table in &self.0 {
            draft.push(Step::DropStagingTable(table.target_name().clone()))?;
            draft.push(Step::RestoreConstraints(Box::new(table.live_target_definition())))?;
        }
        Ok(())
    }
}

/// Stops if the live table has been altered since its staging table was created.
fn require_unaltered(draft: &Draft<'_>, table: &SourceTable) -> Planned<()> {
    let name = table.target_name();
    let hashes = draft
        .definition(name)?
        .as_ref()
        .map(definition_hash)
        .zip(table.state.replaced_definition.as_ref());
    if hashes.is_none_or(|(found, recorded)| found == *recorded) {
        return Ok(());
    }
    Err(unsuitable(
        name,
        "that it was altered while its new copy was filled",
        "an unchanged definition, because the new copy is about to replace the table",
        safeguards::move_to_backup(draft, name)?,
    )
    .into())
}

/// The source has to begin a table's copy again.
#[derive(Debug)]
pub struct CopyRestart<'a> {
    /// All of the job's tables.
    pub tables: &'a [SourceTable],
    pub table: &'a SourceTable,
    pub row: &'a CopyRow,
}

#[derive(Debug)]
pub struct RestartedCopy {
    pub row: CopyRow,
    /// The table to empty in the transaction that commits `row`; `None` if it is resynchronized instead.
    pub emptied: Option<TableName>,
}

impl PlannerEvent for CopyRestart<'_> {
    type Outcome = RestartedCopy;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<RestartedCopy> {
        let others = writers::others(draft, self.table, self.tables)?;
        let table = writers::refreshed(draft, self.table, &others)?;
        let target = table.target_name();
        let mut row = CopyRow {
            cursor: None,
            rows: 0,
            is_done: false,
            ..self.row.clone()
        };
        if table.contract().history().provenance == RowProvenance::Mixed && table.key.is_none() && !row.is_compared() {
            return Err(unsuitable(
                target,
                format!("rows from other writers, but the copy of {} must restart", table.name),
                "a target table with no other writers, or a table with a key",
                format!(
                    "delete the rows of {} from {target} manually, remove the table from the job, and add it again",
                    table.name
                ),
            )
            .into());
        }
        // The definition stays. Without a search, only a table without a boundary is known to have no foreign rows.
        let tenancy = writers::recorded_tenancy(&table, &others);
        let has_only_this_copy = table.contract().boundary().is_none()
            && safeguards::may_replace(&table, tenancy, &ForeignParts::default(), draft.settings.server);
        // Readers may be using a table whose copy has ended.
        if !(has_only_this_copy || table.state.is_staged) || self.row.is_done {
            row.old_rows = ExistingRowsAction::Compared;
        }
        Ok(RestartedCopy {
            emptied: (!row.is_compared()).then(|| table.on_target().name.clone()),
            row,
        })
    }
}
