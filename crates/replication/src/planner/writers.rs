//! Finds out who else writes to a target table, and keeps the job's contract in line with that (docs/algorithms/contracts.md).
//!
//! The answer relies on the definitions that jobs record in their meta schema. Applications do not appear there, nor do jobs with
//! another meta schema, so a rule must declare them with `merge = true`.

use std::collections::HashMap;
use std::num::NonZeroU32;

use itertools::Itertools;
use peer_schema::definition::{ColumnDefault, ColumnDefinition, DataType, ServerVersion, TableDefinition};
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::{RowHistory, RowProvenance, SourceTable, TableAttributes, TargetRole};

use crate::contract::{Filler, RowSet, owned_rows};
use crate::diagnostic::Action;
use crate::ids::JobId;
use crate::planner::draft::Draft;
use crate::planner::facts::Question;
use crate::planner::plan::Planned;
use crate::planner::reconciliation::OtherShard;
use crate::planner::rules::{Occupancy, Tenancy};
use crate::planner::step::{Notice, Step};
use crate::planner::stops::unsuitable;
use crate::scope::{RowSubset, may_collide, separate_origins};

/// Another source table that is replicated into the same target table.
#[derive(Clone, Debug)]
pub(super) struct Writer {
    /// `None` if the table belongs to this job.
    pub job: Option<JobId>,
    pub table: SourceTable,
}

impl Writer {
    /// Returns a description such as `table s.t of job x`.
    pub(super) fn who(&self) -> String {
        match &self.job {
            Some(job) => format!("table {} of job {}", self.table.name, job.name),
            None => format!("table {} of this job", self.table.name),
        }
    }

    /// Whether this writer replicates a column of the target table, or once did.
    pub(super) fn accounts_for(&self, column: &str) -> bool {
        self.table.on_target().definition.column(column).is_some()
            || has_name(&self.table.contract().history().retired_columns, column)
    }

    pub(super) fn as_shard(&self, server: ServerVersion) -> OtherShard {
        OtherShard {
            who: self.who(),
            attributes: TableAttributes::of(&self.table),
            definition: self.table.live_target_definition().translated(server),
            retired_columns: self.table.contract().history().retired_columns.clone(),
        }
    }
}

/// The positions of a job's tables, by their target tables in lowercase.
#[derive(Debug)]
pub(super) struct TargetIndex(HashMap<TableName, Vec<usize>>);

impl TargetIndex {
    pub(super) fn new(tables: &[SourceTable]) -> Self {
        let targets = tables.iter().map(|table| table.target_name().folded());
        Self(targets.zip(0..).into_group_map())
    }

    pub(super) fn positions(&self, table: &SourceTable) -> &[usize] {
        self.0.get(&table.target_name().folded()).map_or(&[], Vec::as_slice)
    }
}

/// Whether two names may mean the same table.
pub(super) fn is_spelled_alike(one: &TableName, other: &TableName) -> bool {
    let is_alike = |one: &str, other: &str| {
        one.chars()
            .flat_map(char::to_lowercase)
            .eq(other.chars().flat_map(char::to_lowercase))
    };
    is_alike(&one.table, &other.table) && is_alike(&one.schema, &other.schema)
}

/// Returns the other writers of the target table of `table`. `own` includes those of this job.
pub(super) fn others<'t>(
    draft: &Draft<'_>,
    table: &SourceTable,
    own: impl IntoIterator<Item = &'t SourceTable>,
) -> Planned<Vec<Writer>> {
    let target = table.target_name();
    let of_other_jobs = draft.writers_of_other_jobs(target)?;
    let is_sibling = |other: &&SourceTable| is_spelled_alike(other.target_name(), target) && other.name != table.name;
    let siblings = own.into_iter().filter(is_sibling).map(|other| (None, other.clone()));
    let mut writers: Vec<Writer> = siblings
        .chain(of_other_jobs.iter().map(|(job, other)| (Some(job.clone()), other.clone())))
        .map(|(job, table)| Writer { job, table })
        .collect();
    let is_same = |writer: &Writer| writer.table.target_name() == target;
    if !writers.iter().all(is_same) && !draft.facts.folds_names.ok_or(Question::FoldsNames)? {
        writers.retain(is_same);
    }
    Ok(writers)
}

/// Like `others`, for a change of the table's definition.
pub(super) fn lock_others<'t>(
    draft: &Draft<'_>,
    table: &SourceTable,
    own: impl IntoIterator<Item = &'t SourceTable>,
) -> Planned<Vec<Writer>> {
    if TableAttributes::of(table).excludes_other_writers() {
        return Ok(Vec::new());
    }
    draft.lock(table.target_name())?;
    others(draft, table, own)
}

pub(super) fn declares_merge(table: &SourceTable) -> bool {
    table.map.as_ref().is_some_and(|map| map.merge)
}

/// Whether the rows of a table's writers cannot be told apart.
fn are_mixed(table: &SourceTable, others: &[Writer]) -> bool {
    let mut writers = others.iter().map(|other| &other.table).chain([table]);
    !others.is_empty() && writers.any(|writer| declares_merge(writer) || writer.contract().boundary().is_none())
}

/// Whether another writer has mixed its rows with the job's, now or in the past.
pub(super) fn is_shared(draft: &Draft<'_>, table: &SourceTable, others: &[Writer]) -> Planned<bool> {
    Ok(are_mixed(table, others) || draft.is_known_as_shared(table.target_name())?)
}

/// Returns the table with the contract that it has now.
pub(super) fn refreshed(draft: &Draft<'_>, table: &SourceTable, others: &[Writer]) -> Planned<SourceTable> {
    let mut history = table.contract().history().clone();
    if is_shared(draft, table, others)? {
        history.provenance = RowProvenance::Mixed;
    }
    let mut table = table.clone();
    table.set_contract(draft.settings.role, history);
    Ok(table)
}

/// Lets a table begin to write among `others`. If its rows cannot be told from theirs, their jobs get a record that outlasts this one.
pub(super) fn join(draft: &mut Draft<'_>, table: &mut SourceTable, others: &[Writer]) -> Planned<()> {
    let unaware = others.iter().filter(|other| !declares_merge(&other.table));
    let tables: Vec<_> = unaware
        .map(|other| (job_of(draft, other), other.table.target_name().clone()))
        .dedup()
        .collect();
    if are_mixed(table, others) && !tables.is_empty() {
        draft.push(Step::Notify {
            notice: Notice::SharedTable,
            tables,
        })?;
    }
    *table = refreshed(draft, table, others)?;
    Ok(())
}

/// Tells `writers` that their rows are gone if their target table is missing. Once it is created again, nothing else would show that.
pub(super) fn report_lost_rows(draft: &mut Draft<'_>, writers: &[Writer]) -> Planned<()> {
    let Some(first) = writers.first() else { return Ok(()) };
    if draft.exists(first.table.target_name())? {
        return Ok(());
    }
    if let Some(jobs) = other_jobs(writers) {
        let message = "the table is created again, and lacks the rows of other jobs until they are resynchronized";
        draft.warn(Some(first.table.target_name()), message, Some(jobs.into()));
    }
    let tables = writers
        .iter()
        .map(|writer| (job_of(draft, writer), writer.table.name.clone()))
        .collect();
    draft.push(Step::Notify {
        notice: Notice::LostRows,
        tables,
    })
}

/// Lists the other jobs among `writers`; `None` if there are none.
pub(super) fn other_jobs(writers: &[Writer]) -> Option<String> {
    let jobs = writers.iter().filter_map(|writer| writer.job.as_ref());
    let names = jobs.map(|job| &job.name.0).unique().join(", ");
    (!names.is_empty()).then_some(names)
}

/// Returns the number of the next time that one of a table's writers creates it again.
pub(super) fn next_recreation(table: &SourceTable, others: &[Writer]) -> NonZeroU32 {
    let writers = others.iter().map(|other| &other.table).chain([table]);
    let last = writers.filter_map(|writer| writer.state.recreations).max();
    last.map_or(NonZeroU32::MIN, |last| last.saturating_add(1))
}

fn job_of(draft: &Draft<'_>, writer: &Writer) -> JobId {
    writer.job.as_ref().unwrap_or(&draft.settings.job).clone()
}

/// Stops if other writers share the target table, unless their keys cannot collide or a rule declares `merge = true`.
pub(super) fn require_separate_keys(table: &SourceTable, others: &[Writer]) -> Planned<()> {
    let target = table.on_target();
    if let Some(other) = others
        .iter()
        .find(|other| other.table.has_unlogged_cascades() || table.has_unlogged_cascades())
    {
        return Err(unsuitable(
            &target.name,
            format!(
                "that {} is also replicated into this table, which has a cascading foreign key",
                other.who()
            ),
            "one writer, because the source does not log which rows a cascade changes",
            Action::edit_job("choose another target table with `to`"),
        )
        .into());
    }
    let rows = RowSubset::from_table(table);
    let key = target.key_names();
    let collides = |other: &&Writer| {
        let is_declared = declares_merge(table) || other.job.is_some() && declares_merge(&other.table);
        may_collide(is_declared, &rows, Some(&key), &RowSubset::from_table(&other.table))
    };
    let Some(other) = others.iter().find(collides) else {
        return Ok(());
    };
    Err(unsuitable(
        &target.name,
        format!("that {} is also replicated into this table", other.who()),
        format!("rows from table {} only, because keys could collide", table.name),
        separate_origins(),
    )
    .into())
}

/// Gives a table that is new to the job its contract, and returns whether the target has current rows within its boundary.
/// `existing` is what the job's settings say about such rows.
pub(super) fn take_on(draft: &Draft<'_>, table: &mut SourceTable, existing: &RowHistory) -> Planned<bool> {
    take_on_empty(table, draft.settings.role, existing);
    let Some(current) = draft.definition(table.target_name())? else {
        return Ok(false);
    };
    let rows = own_rows(table, &current).unwrap_or(RowSet::All);
    let has_rows = draft.has_rows(table.target_name(), rows.and(unmarked_rows(table, &current)))?;
    if has_rows {
        table.set_contract(draft.settings.role, existing.clone());
    }
    Ok(has_rows)
}

/// Like `take_on`, for a table that the job creates or empties.
pub(super) fn take_on_empty(table: &mut SourceTable, target: TargetRole, existing: &RowHistory) {
    table.set_contract(target, RowHistory::default());
    doubt_hidden_filter(table, existing);
}

/// If the target cannot evaluate a table's `where`, any row may be outside it.
pub(super) fn doubt_hidden_filter(table: &mut SourceTable, existing: &RowHistory) {
    let is_hidden = table.map.as_ref().is_some_and(|map| map.filter.is_some()) && table.contract().boundary().is_none();
    if is_hidden && existing.provenance != RowProvenance::Own {
        table.amend_contract(|history| history.provenance = history.provenance.max(RowProvenance::Unconfirmed));
    }
}

/// Like `owned_rows`, without regard to other shards.
pub(super) fn own_rows(table: &SourceTable, current: &TableDefinition) -> Option<RowSet> {
    owned_rows(table, current, [].iter())
}

pub(super) fn unmarked_rows(table: &SourceTable, current: &TableDefinition) -> RowSet {
    let mark = table.transforms().deleted_at().filter(|name| current.column(name).is_some());
    mark.map_or(RowSet::All, |name| RowSet::IsNull(name.to_owned()))
}

/// Returns a table's tenancy without reading the table. It serves for events that cannot harm a foreign row.
pub(super) fn recorded_tenancy(table: &SourceTable, others: &[Writer]) -> Tenancy {
    let contract = table.contract();
    let occupancy = match (contract.history().provenance, contract.target()) {
        _ if !others.is_empty() => Occupancy::Shards,
        (RowProvenance::Mixed, TargetRole::Replica) => Occupancy::ForeignRows,
        _ => Occupancy::Exclusive,
    };
    Tenancy::new(table, occupancy)
}

/// Like `recorded_tenancy`, but searches the table for a row outside the boundaries of its writers. The rows of a two-way target's own
/// site are not foreign, because they must follow the same schema changes.
pub(super) fn tenancy(draft: &Draft<'_>, table: &SourceTable, others: &[Writer]) -> Planned<Tenancy> {
    let recorded = recorded_tenancy(table, others);
    if table.contract().boundary().is_none() || table.contract().target() == TargetRole::Active || table.state.is_staged {
        return Ok(recorded);
    }
    let Some(current) = draft.definition(table.target_name())? else {
        return Ok(recorded);
    };
    let writers = others.iter().map(|other| &other.table).chain([table]);
    let written = RowSet::Union(
        writers
            .map(|writer| own_rows(writer, &current).unwrap_or(RowSet::Empty))
            .collect(),
    );
    // A row that was marked under an earlier `where` is still the job's.
    let candidates = match table.transforms().origin_filter() {
        Some(_) => RowSet::All,
        None => unmarked_rows(table, &current),
    };
    Ok(
        if draft.may_have_rows(table.target_name(), written.complement().and(candidates))? {
            Tenancy::new(table, Occupancy::ForeignRows)
        } else {
            recorded
        },
    )
}

/// Whether one of the job's rows has another value in `column` than adding that column would have given it. `current` is the real
/// definition of the target table.
pub(super) fn has_written_values(
    draft: &Draft<'_>,
    table: &SourceTable,
    current: &TableDefinition,
    column: &ColumnDefinition,
) -> Planned<bool> {
    if column.generated.is_some() {
        return Ok(false);
    }
    let rows = own_rows(table, current).unwrap_or(RowSet::All);
    // An earlier owner may have added the column, and crashed before its commit. All rows then have the same default.
    let filler = constant_filler(current, column).unwrap_or_else(|| Filler::Common {
        table: table.target_name().clone(),
        rows: Box::new(rows.clone()),
    });
    let unwritten = RowSet::Unwritten {
        column: column.name.clone(),
        filler,
    };
    draft.may_have_rows(table.target_name(), rows.and(unwritten.complement()))
}

/// Whether one of the job's rows may get another value in this stored column if it is inserted again.
pub(super) fn has_irreplaceable_values(
    draft: &Draft<'_>,
    table: &SourceTable,
    current: &TableDefinition,
    column: &ColumnDefinition,
) -> Planned<bool> {
    match constant_filler(current, column) {
        Some(_) => has_written_values(draft, table, current, column),
        None => draft.may_have_rows(table.target_name(), own_rows(table, current).unwrap_or(RowSet::All)),
    }
}

/// Returns the value that a row gets if nothing is written to the column; `None` if that value varies or is unknown.
fn constant_filler(current: &TableDefinition, column: &ColumnDefinition) -> Option<Filler> {
    let is_text = matches!(column.data_type, DataType::Char(_) | DataType::VarChar(_) | DataType::Text(_)) && !column.is_binary();
    match column.default {
        Some(ColumnDefault::Literal(_)) => Some(Filler::Default),
        Some(ColumnDefault::Clock) => None,
        None if !column.is_nullable && is_text => Some(Filler::EmptyText),
        // Compared with a JSON document, the literal would be a string.
        None if !column.is_nullable && column.data_type == DataType::Json => {
            (!current.server.is_mariadb()).then(|| Filler::Implicit("CAST('null' AS JSON)".into()))
        }
        None if !column.is_nullable => column.omissible(current.server.family).default_sql().map(Filler::Implicit),
        _ => Some(Filler::Null),
    }
}
