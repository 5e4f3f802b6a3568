//! The events that only read the target: they tell other parts of a job what the table's writers permit.

use itertools::Itertools;
use peer_schema::definition::{Index, IndexKind, TableDefinition};
use peer_schema::table::{ResyncCommand, RowProvenance, SourceTable};

use crate::contract::{ForeignParts, RowSet, SurplusRows, owned_rows, protects_outside_rows, surplus_rows};
use crate::diagnostic::Diagnostic;
use crate::planner::draft::{Draft, PlannerEvent};
use crate::planner::plan::{Planned, gather};
use crate::planner::stops::ProtectedRows;
use crate::planner::writers::{self, TargetIndex, Writer};

/// The rows of `table` are about to be compared with the source's. `tables` are all of the job's.
#[derive(Debug)]
pub struct RowComparison<'a> {
    pub tables: &'a [SourceTable],
    pub table: &'a SourceTable,
}

/// What a resynchronization may do with the rows of a target table.
#[derive(Clone, Debug)]
pub struct RepairLimits {
    /// The real definition of the table that receives the rows.
    pub current: TableDefinition,
    pub surplus_rows: SurplusRows,
    /// The rows that the job may delete, or would have to compare if it may delete none. They include those that are marked as deleted.
    pub owned_rows: RowSet,
    /// Whether the other rows must not be overwritten, even if the source has their keys.
    pub protects_other_rows: bool,
    /// Whether deleting a row and inserting it again would lose values.
    pub has_foreign_columns: bool,
    /// The stop that takes the place of deleting a row, if no operator has given up those values.
    pub deletion_stop: Option<Diagnostic>,
    /// The job's secondary unique keys, if they must be relaxed when a stale row collides in one of them. Deleting that row would lose
    /// the columns that only the target has, or it cannot be found because the key is functional.
    pub relaxable_keys: Vec<Index>,
}

impl PlannerEvent for RowComparison<'_> {
    type Outcome = RepairLimits;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<RepairLimits> {
        let others = writers::others(draft, self.table, self.tables)?;
        let source = writers::refreshed(draft, self.table, &others)?;
        let table = source.owned_part(None);
        let current = draft.definition(&table.name)?.unwrap_or_default();
        let foreign = ForeignParts::new(&source, &current, &[&table.definition]);
        // The job's rows have no values in a column that only other shards replicate.
        let is_of_shard = |name: &String| others.iter().any(|other| other.accounts_for(name));
        let has_foreign_columns = !foreign.columns.iter().all(is_of_shard);
        let is_relaxable = |index: &&Index| {
            index.kind == IndexKind::Unique
                && table.key.as_ref().is_none_or(|key| key.index != index.name)
                && !foreign.indexes.contains(&index.name)
                && writers::recorded_tenancy(&source, &others).is_replaceable()
                && (has_foreign_columns || index.is_functional())
        };
        let stored = foreign.stored_columns(&current).filter(|name| !is_of_shard(name));
        let stored = stored.map(|name| format!("`{name}`")).join(", ");
        let surplus_rows = surplus_rows(&source);
        let is_guarded = source.state.guards_foreign_values;
        let protected = match table.key {
            _ if stored.is_empty() || !is_guarded && source.state.resync_command == Some(ResyncCommand::Explicit) => None,
            None => Some(ProtectedRows::Irreplaceable),
            Some(_) => (is_guarded && surplus_rows == SurplusRows::Deleted).then_some(ProtectedRows::WithForeignValues),
        };
        Ok(RepairLimits {
            surplus_rows,
            owned_rows: owned_rows(&source, &current, others.iter().map(|other| &other.table)).unwrap_or(RowSet::Empty),
            protects_other_rows: protects_outside_rows(&source),
            has_foreign_columns,
            deletion_stop: protected.map(|rows| {
                rows.diagnostic(&table.name)
                    .with_source_table(&source.name)
                    .with_detail(format!("those columns are {stored}"))
            }),
            relaxable_keys: current.indexes.iter().filter(is_relaxable).cloned().collect(),
            current,
        })
    }
}

/// A row of `table` has collided with an existing one. The outcome names the shards that may have written that row, if there are any.
#[derive(Debug)]
pub struct KeyCollision<'a> {
    pub tables: &'a [SourceTable],
    pub table: &'a SourceTable,
}

impl PlannerEvent for KeyCollision<'_> {
    type Outcome = Option<String>;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<Option<String>> {
        const NAMED_MAX: usize = 5;
        let others = writers::others(draft, self.table, self.tables)?;
        if others.is_empty() || self.table.transforms().origin_filter().is_some() {
            return Ok(None);
        }
        let mut names = others.iter().map(Writer::who).take(NAMED_MAX).join(" or ");
        if others.len() > NAMED_MAX {
            names += " or another shard";
        }
        Ok(Some(format!(
            "the new row comes from table {}, and the existing row may belong to {names}",
            self.table.name
        )))
    }
}

/// A reader needs the contracts that all of a job's tables have now. The outcome is these tables, in the same order.
#[derive(Debug)]
pub struct ContractReview<'a>(pub &'a [SourceTable]);

impl PlannerEvent for ContractReview<'_> {
    type Outcome = Vec<SourceTable>;

    fn draft(&self, draft: &mut Draft<'_>) -> Planned<Vec<SourceTable>> {
        let index = TargetIndex::new(self.0);
        gather(self.0.iter().map(|table| {
            let others = writers::others(draft, table, index.positions(table).iter().map(|position| &self.0[*position]))?;
            let mut table = table.clone();
            if writers::is_shared(draft, &table, &others)? {
                table.amend_contract(|history| history.provenance = RowProvenance::Mixed);
            }
            Ok(table)
        }))
    }
}
