//! The `ALTER TABLE` that follows from a source's statement, and its alternatives if the server refuses it.

use itertools::Itertools;
use peer_schema::definition::compare::{differences, have_same_partitions, is_unchanged};
use peer_schema::definition::{ChangeIntent, ColumnDefinition, DdlSession, TableDefinition};
use peer_schema::sql::name::is_same_name;
use peer_schema::table::SourceTable;

use crate::contract::{ForeignParts, SurplusRows, skipped_writes, surplus_rows};
use crate::ddl::online_change;
use crate::ddl::takeover::{ApprovalReason, Attempt, TakeoverDecision, definition_hash, verdict, wording_effect};
use crate::planner::draft::Draft;
use crate::planner::expectation::{CitedStatement, Expectation};
use crate::planner::facts::Refusal;
use crate::planner::plan::Planned;
use crate::planner::reconciliation::Reconciliation;
use crate::planner::row_identity::has_key_of;
use crate::planner::rules::{Reaction, TableEvent, Tenancy};
use crate::planner::safeguards::{self, LOSSLESS_MODE};
use crate::planner::schema_change::mapping;
use crate::planner::schema_change::statement::PlannedStatement;
use crate::planner::step::{Step, TableAlteration};
use crate::planner::writers::Writer;
use crate::resync::definition::defer_unique_keys;
use crate::stream::{DdlStep, RebuildPhase};

/// Errors with which a server says that it cannot reach a definition by one `ALTER TABLE`, whatever the rows are. They concern
/// dependencies between columns, foreign keys and checks, unsupported algorithms, and partition bounds.
const CANNOT_ALTER: [u16; 18] = [
    1025, 1054, 1072, 1510, 1511, 1520, 1553, 1828, 1832, 1845, 1846, 1901, 3106, 3107, 3108, 3837, 3855, 3959,
];

/// Errors for a value that does not fit its column. Outside strict mode, the source stores such a value of a generated column anyway.
const VALUE_DOES_NOT_FIT: [u16; 4] = [1264, 1265, 1292, 1406];

#[derive(Debug)]
pub(super) struct TargetChange {
    alteration: TableAlteration,
    is_by_tool: bool,
    /// Whether the change leads from the table's real definition to its expected one, instead of repeating the source's statement.
    is_reconciled: bool,
    /// Takes the place of the new columns if other shards have stale values that a narrower column rejects.
    wider_columns: Option<Vec<ColumnDefinition>>,
    method: AlterMethod,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AlterMethod {
    /// Only `ALTER TABLE` can make the change, for this reason.
    InPlace(&'static str),
    /// A rebuilt table could replace the table, but none is ready.
    Rebuildable,
    /// A rebuilt table is ready to replace the table.
    Rebuilt,
}

/// See the fields of `ExpectedTable`.
#[derive(Debug, Default)]
pub(super) struct ColumnDoubts {
    pub stale: Vec<String>,
    pub claimed: Vec<String>,
    pub adopted: Vec<String>,
}

impl TargetChange {
    /// Returns the source's change in the target's terms.
    pub(super) fn new(
        draft: &Draft<'_>,
        statement: &PlannedStatement<'_>,
        step: &DdlStep,
        (before, after): (&SourceTable, &SourceTable),
        tenancy: Tenancy,
    ) -> Planned<Self> {
        let table = before.target_name().clone();
        let source = &statement.ddl.session;
        let is_by_tool = matches!(step, DdlStep::Swap { .. });
        // The source's mode may truncate values, which must not happen to rows that only the target has.
        let is_replayed = !is_by_tool && source.server.is_like(draft.settings.server) && tenancy.is_restorable();
        let current = draft.definition(&table)?.unwrap_or_default();
        // A renamed column may be dropped and added only if nothing but the source's data depends on it.
        let may_drop_and_add = || {
            tenancy.is_restorable()
                && surplus_rows(before) != SurplusRows::Unconfirmed
                && ForeignParts::new(before, &current, &[&statement.target_definition(before)]) == ForeignParts::default()
        };
        let ghost = match step {
            DdlStep::Swap { ghost, .. } if !may_drop_and_add() => statement.outcome.catalog().ghost(ghost),
            _ => None,
        };
        let intent = ghost.map_or_else(
            || statement.ddl.intent.clone(),
            |ghost| online_change::logged_intent(ghost, before),
        );
        // The source may have been upgraded since the table last changed. Both definitions must be translated by the same rules.
        let mut old = before.clone();
        old.definition_mut().server = after.definition.server;
        Ok(Self {
            alteration: TableAlteration {
                table,
                before: statement.target_definition(&old),
                after: statement.target_definition(after),
                intent: mapping::target_intent(statement, &intent, before, after)?,
                current,
                session: DdlSession {
                    sql_mode: if is_replayed { source.sql_mode } else { LOSSLESS_MODE },
                    ..source.clone()
                },
                is_resynced: false,
                is_journaled: true,
            },
            is_by_tool,
            is_reconciled: false,
            wider_columns: None,
            method: AlterMethod::InPlace("the source has altered the table in place"),
        })
    }

    pub(super) fn alteration(&self) -> &TableAlteration {
        &self.alteration
    }

    /// Returns the journal entry to write before the statement runs.
    pub(super) fn attempt(&self) -> Attempt {
        Attempt::Begun {
            before: definition_hash(&self.alteration.current),
        }
    }

    pub(super) fn has_new_key_already(&self) -> bool {
        let TableAlteration {
            before, after, current, ..
        } = &self.alteration;
        has_key_of(current, after) && !has_key_of(current, before)
    }

    /// Finds out whether a rebuilt table can make the change that an online schema change tool has made to `table`.
    pub(super) fn consider_rebuild(
        &mut self,
        statement: &PlannedStatement<'_>,
        table: &SourceTable,
        tenancy: Tenancy,
        foreign: &ForeignParts,
    ) {
        let current = &self.alteration.current;
        let has_only_own_data = tenancy.decide(TableEvent::OnlineChange) == Reaction::Rebuild
            && !self.is_reconciled
            && foreign.stored_columns(current).next().is_none();
        let rebuild = statement.outcome.catalog().rebuild(&table.name);
        self.method = if !has_only_own_data {
            AlterMethod::InPlace("the table has rows or columns that the job does not write")
        } else if !self.alteration.intent.renamed_columns.is_empty() {
            AlterMethod::InPlace("a column is renamed")
        } else if let Some(obstacle) = self.alteration.for_rebuild().obstacle() {
            AlterMethod::InPlace(obstacle)
        } else if rebuild
            .is_some_and(|rebuild| rebuild.phase == RebuildPhase::Filled && rebuild.live_hash == definition_hash(current))
        {
            AlterMethod::Rebuilt
        } else {
            AlterMethod::Rebuildable
        };
    }

    pub(super) fn has_rebuilt_table(&self) -> bool {
        self.method == AlterMethod::Rebuilt
    }

    /// Returns the change for which a table is worth rebuilding, or the reason why it is altered in place.
    pub(super) fn into_rebuild(self) -> Result<TableAlteration, &'static str> {
        match self.method {
            AlterMethod::InPlace(reason) => Err(reason),
            _ if !self.alteration.for_rebuild().may_read_rows() => Err("the change reads no rows"),
            AlterMethod::Rebuildable | AlterMethod::Rebuilt => Ok(self.alteration),
        }
    }

    /// A column that the statement adds is not the job's until the job has added it.
    pub(super) fn foreign_parts(&self, table: &SourceTable, attempt: &Attempt) -> ForeignParts {
        let TableAlteration {
            before, after, current, ..
        } = &self.alteration;
        let mut given = after.clone();
        if !self.is_interrupted(attempt) {
            given.columns.retain(|column| before.column(&column.name).is_some());
        }
        let mut foreign = ForeignParts::new(table, current, &[before, &given]);
        let key = |table: &TableDefinition| {
            table
                .row_key()
                .map(|key| key.columns().map(str::to_lowercase).collect::<Vec<_>>())
        };
        if ![None, key(before), key(after)].contains(&key(current)) {
            foreign.lost_by_staging.get_or_insert_with(|| "the primary key".into());
        }
        foreign
    }

    /// Whether the table has changed since an earlier owner began the statement. An operator may have had to confirm that.
    fn is_interrupted(&self, attempt: &Attempt) -> bool {
        attempt.is_begun() && *attempt != self.attempt() || attempt.has_asked(ApprovalReason::Outcome)
    }

    /// Whether an earlier owner may have run the change without a trace, because columns take each other's names and positions.
    pub(super) fn has_unknown_outcome(&self, attempt: &Attempt) -> bool {
        let change = self.alteration.change();
        let names = |table: &TableDefinition| table.columns.iter().map(|column| column.name.to_lowercase()).collect_vec();
        *attempt == self.attempt()
            && change.intent.renamed_columns.iter().any(|(old, new)| !is_same_name(old, new))
            && names(change.before) == names(change.after)
            && !change.is_detectable()
    }

    /// Adapts the change to the table's other rows, and records the retired columns in the contract of `table`.
    pub(super) fn reconcile(
        &mut self,
        draft: &Draft<'_>,
        table: &mut SourceTable,
        tenancy: Tenancy,
        others: &[Writer],
        attempt: &Attempt,
    ) -> Planned<ColumnDoubts> {
        // Renames and drops must not be repeated, and the definition does not show whether they or another job's change have run.
        let is_interrupted = self.is_interrupted(attempt);
        let TableAlteration {
            before,
            after,
            intent,
            current,
            ..
        } = &mut self.alteration;
        let reconciliation = Reconciliation {
            tenancy,
            current,
            recorded: Some(before),
            wanted: after,
            intent: (!is_interrupted).then_some(intent),
            shards: &others.iter().map(|other| other.as_shard(current.server)).collect::<Vec<_>>(),
            retired_columns: &table.contract().history().retired_columns.clone(),
            protected_columns: &[],
            may_narrow: true,
        };
        let expected = reconciliation
            .expected()
            .map_err(|conflict| safeguards::column_conflict(draft, table, others, current, &conflict))?;
        let wider = Reconciliation {
            may_narrow: false,
            ..reconciliation
        }
        .expected()
        .ok();
        self.wider_columns = wider
            .filter(|wider| wider.after != expected.after)
            .map(|wider| wider.after.columns);
        let mut doubts = ColumnDoubts {
            stale: expected.stale_columns,
            claimed: expected.claimed_columns,
            adopted: expected.adopted_columns,
        };
        if is_interrupted {
            let renamed = intent.renamed_columns.iter().map(|(_, new)| new);
            doubts.stale.extend(renamed.chain(&intent.dropped_columns).cloned());
            // No other job can have altered the table, and nobody has approved a resynchronization.
            if !tenancy.has_other_rows() && skipped_writes(table).is_some() {
                doubts.stale.clear();
                doubts.claimed.clear();
            }
        }
        *before = expected.before;
        *after = expected.after;
        *intent = ChangeIntent {
            counter: intent.counter.filter(|_| others.is_empty()),
            ..expected.intent
        };
        self.is_reconciled = true;
        table.amend_contract(|history| history.retired_columns = expected.retired_columns);
        Ok(doubts)
    }

    /// Lets the statement succeed on rows that differ from the source's. Returns whether it now leaves out unique keys.
    pub(super) fn prepare_resync(&mut self, sql_mode: u64) -> bool {
        let change = &mut self.alteration;
        change.is_resynced = true;
        change.session.sql_mode = sql_mode;
        let mut enforced = change.before.clone();
        enforced.indexes.retain(|index| change.current.index(&index.name).is_some());
        enforced.rename_columns(&|old| Some(change.intent.new_column_name(old).to_owned()), true);
        defer_unique_keys(&mut change.after, &enforced)
    }

    /// Whether the statement would remove partitions that hold other rows than on the source.
    pub(super) fn removes_other_rows(&self) -> bool {
        let TableAlteration {
            before,
            after,
            intent,
            current,
            ..
        } = &self.alteration;
        intent.removes_rows() && !have_same_partitions(before, current) && !have_same_partitions(after, current)
    }

    /// Whether an earlier owner or an operator has already made the change (docs/algorithms/ddl.md#takeover). Stops if an earlier owner
    /// began it, and the table has neither the old nor the new definition.
    pub(super) fn is_done(&self, statement: &PlannedStatement<'_>) -> Planned<bool> {
        let attempt = &statement.attempt;
        if *attempt == Attempt::None || self.is_reconciled {
            return Ok(false);
        }
        if attempt.has_asked(ApprovalReason::Outcome) {
            return Ok(true);
        }
        let TableAlteration { table, current, .. } = &self.alteration;
        let change = self.alteration.change();
        let has_effect = if change.is_detectable() {
            (!is_unchanged(change.before, current)).then(|| change.unmet(current).is_empty())
        } else if attempt.is_begun() && change.intent.dropped_columns.is_empty() && !change.intent.removes_rows() {
            wording_effect(change, current)
        } else {
            // The statement has not run, or it discards values, which is safe to repeat.
            None
        };
        match verdict(attempt, &definition_hash(current), has_effect) {
            TakeoverDecision::Unclear => Err(CitedStatement::new(&statement.ddl)
                .unexpected_definition(table, &differences(change.after, current), change.after)
                .into()),
            decision => Ok(decision == TakeoverDecision::Done),
        }
    }

    /// Whether an operator added or renamed the columns before the source did, so that the statement would fail.
    pub(super) fn is_anticipated(&self) -> bool {
        let TableAlteration {
            before, after, current, ..
        } = &self.alteration;
        let is_taken =
            |column: &ColumnDefinition| before.column(&column.name).is_none() && current.column(&column.name).is_some();
        after.columns.iter().any(is_taken) && self.alteration.change().unmet(current).is_empty()
    }

    /// Returns a column of an anticipated statement that may have the target's own values. While a renamed column's old name is still in
    /// use, nothing shows that the operator has renamed it.
    pub(super) fn overwritten_column(&self) -> Option<&ColumnDefinition> {
        let TableAlteration {
            before,
            after,
            intent,
            current,
            ..
        } = &self.alteration;
        let mut renames = intent.renamed_columns.iter();
        let doubtful = renames.find(|(old, new)| current.column(old).is_some() && before.column(new).is_none());
        doubtful
            .and_then(|(_, new)| after.column(new))
            .or_else(|| self.new_columns().next())
    }

    fn new_columns(&self) -> impl Iterator<Item = &ColumnDefinition> {
        let change = self.alteration.change();
        change
            .after
            .columns
            .iter()
            .filter(move |column| change.origin(&column.name).is_none())
    }

    /// Returns a reason for resynchronizing the table that lies in the target's table; `None` if there is none.
    pub(super) fn resync_reason(&self, is_made_by_hand: bool) -> Option<String> {
        let TableAlteration {
            before, after, intent, ..
        } = &self.alteration;
        let volatile = self
            .new_columns()
            .find(|column| is_made_by_hand && column.has_volatile_default());
        let renames = intent.renamed_columns.iter().any(|(old, new)| old != new);
        match volatile {
            Some(column) => Some(format!(
                "column `{}` was added by hand, and may have other values than on the source",
                column.name
            )),
            None if self.removes_other_rows() => Some("the target's table has other partitions".into()),
            // After a crash, the definition would not show whether the statement has run.
            None if renames && definition_hash(before) == definition_hash(after) => {
                Some("columns exchange their names and positions".into())
            }
            None => None,
        }
    }

    /// Adds the steps of the first alternative that the server has not refused. Returns false, and adds none, if `may_replace` and only
    /// a staging table is left.
    pub(super) fn add_steps(mut self, draft: &mut Draft<'_>, cause: CitedStatement, may_replace: bool) -> Planned<bool> {
        let table = self.alteration.table.clone();
        let mut refusals = draft.refusals(&table);
        let mut swaps = self.has_rebuilt_table();
        if let [Refusal::RebuiltTable, later @ ..] = refusals {
            (swaps, refusals) = (false, later);
        }
        if let [Refusal::Statement(_), later @ ..] = refusals
            && self.relax(draft)
        {
            refusals = later;
        }
        if may_replace && refusals.first().is_some_and(|refusal| self.is_cured_by_copy(*refusal)) {
            let reason = match refusals[0] {
                Refusal::Statement(Some(code)) => format!("error {code}"),
                _ => "it does not have the expected definition".into(),
            };
            draft.inform(
                &table,
                "the table cannot be altered in place, and is copied into a staging table",
                Some(reason.into()),
            );
            return Ok(false);
        }
        let TableAlteration {
            before, after, intent, ..
        } = self.alteration.clone();
        let alteration = Box::new(self.alteration);
        draft.push(if swaps {
            Step::SwapRebuiltTable(alteration)
        } else {
            Step::Alter(alteration)
        })?;
        let expectation = Box::new(Expectation::Changed {
            cause,
            before,
            after,
            intent,
        });
        draft.push(Step::Expect { table, expectation })?;
        Ok(true)
    }

    /// Gives up the part of the change that other writers' rows may not fit. Returns whether there is one.
    fn relax(&mut self, draft: &mut Draft<'_>) -> bool {
        let TableAlteration {
            table, before, after, ..
        } = &mut self.alteration;
        if self.is_reconciled && after.partitioning != before.partitioning {
            draft.warn(
                Some(table),
                "the target keeps its partitions, which hold rows that the source lacks",
                None,
            );
            after.partitioning.clone_from(&before.partitioning);
            return true;
        }
        let Some(columns) = self.wider_columns.take() else {
            return false;
        };
        after.columns = columns;
        true
    }

    fn is_cured_by_copy(&self, refusal: Refusal) -> bool {
        let TableAlteration {
            before,
            after,
            current,
            is_resynced,
            ..
        } = &self.alteration;
        let has_generated = after.columns.iter().any(|column| column.generated.is_some());
        let is_curable = |code| CANNOT_ALTER.contains(&code) || has_generated && VALUE_DOES_NOT_FIT.contains(&code);
        match refusal {
            _ if *is_resynced || self.is_by_tool => true,
            Refusal::Statement(code) => code.is_some_and(is_curable) && is_unchanged(before, current),
            Refusal::Definition | Refusal::RebuiltTable => false,
        }
    }
}
