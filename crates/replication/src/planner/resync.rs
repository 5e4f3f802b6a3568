//! Decides how an existing target table is made equal to its source, and brings its definition up to date
//! (docs/algorithms/resync.md#definition).
//!
//! The steps run before the commit that marks the table for resynchronization, and are safe to repeat.

use peer_schema::definition::{DdlSession, ForeignKey, TableDefinition};
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::compatibility::key_difference;
use peer_schema::table::{Column, RowProvenance, SourceTable, TargetRole, TargetTable};

use crate::contract::{ForeignParts, RowSet};
use crate::diagnostic::{Action, Remedy};
use crate::planner::draft::Draft;
use crate::planner::expectation::{self, Expectation};
use crate::planner::plan::Planned;
use crate::planner::reconciliation::{ExpectedTable, Reconciliation};
use crate::planner::row_identity::{has_key_of, missed_key_event};
use crate::planner::rules::{Occupancy, Reaction, TableEvent, Tenancy};
use crate::planner::safeguards::{self, LOSSLESS_MODE};
use crate::planner::step::{Step, TableAlteration};
use crate::planner::stops::{ProtectedRows, unsuitable};
use crate::planner::writers::{self, Writer};
use crate::resync::definition::{defer_unique_keys, has_same_order, protected_columns, restrict_to_policy};
use crate::stream::ExistingRowsAction;

/// How a table's copy begins.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CopyStart {
    pub old_rows: ExistingRowsAction,
    /// Whether unique keys must be added after the last chunk.
    pub lacks_indexes: bool,
    /// Whether the table has just been created, so that its plain indexes can wait too.
    pub is_new: bool,
}

/// Prepares the existing target table of `table`, and updates `table.state`. `known` is the definition that the job had for it.
pub(super) fn prepare(
    draft: &mut Draft<'_>,
    known: Option<&SourceTable>,
    table: &mut SourceTable,
    others: &[Writer],
) -> Planned<CopyStart> {
    let server = draft.settings.server;
    let policy = &draft.settings.on_ddl;
    let name = table.target_name().clone();
    let current = draft.definition(&name)?.unwrap_or_default();
    if let Some(known) = known {
        require_no_marked_rows(draft, known, table, &current)?;
    }
    table.state.is_staged = false;
    table.state.resync_command = None;
    table.choose_plain_columns(server);
    table.keep_plain_columns(known);
    table.keep_generated(&Column::all(&current));
    if known.is_some_and(|known| known.state.is_staged) {
        return Ok(stage(draft, known, table));
    }
    let on_target = table.live_target_definition();
    let mut wanted = on_target.translated(server);
    let mut recorded = known.map(|known| known.live_target_definition().translated(server));
    if let Some(recorded) = &mut recorded {
        restrict_to_policy(recorded, &mut wanted, &current, policy);
    }
    let protected = known.map(|known| protected_columns(known, table, policy)).unwrap_or_default();
    let foreign = ForeignParts::new(table, &current, &recorded.iter().chain([&wanted]).collect::<Vec<_>>());
    let tenancy = Tenancy::new(table, writers::tenancy(draft, known.unwrap_or(table), others)?.occupancy);
    let key_event = known.and_then(|known| missed_key_event(known, table));
    let is_rewritten = key_event == Some(TableEvent::RewriteKey);
    let other_key = if let Some(difference) = key_difference(&on_target, &current) {
        Some(difference)
    } else if is_rewritten && !has_key_of(&current, &wanted) {
        Some("a key that the source has since changed".into())
    } else if tenancy.has_other_rows() && writers::own_rows(table, &current).is_none() {
        // The default of the new column would put the other rows within the boundary.
        Some("no column by which to recognize the job's rows".into())
    } else {
        None
    };
    if let Some(difference) = &other_key
        && tenancy.decide(key_event.unwrap_or(TableEvent::RedefineKey)) == Reaction::Stop
    {
        let found = format!("{difference}, while {}", safeguards::describe(table, others));
        return Err(unsuitable(&name, found, "the source's key", safeguards::set_aside(draft, table, others)?).into());
    }
    let reconciliation = Reconciliation {
        tenancy,
        current: &current,
        recorded: recorded.as_ref(),
        wanted: &wanted,
        intent: None,
        shards: &others.iter().map(|other| other.as_shard(server)).collect::<Vec<_>>(),
        retired_columns: &table.contract().history().retired_columns.clone(),
        protected_columns: &protected,
        may_narrow: false,
    };
    let mut expected = reconciliation
        .expected()
        .map_err(|conflict| safeguards::column_conflict(draft, table, others, &current, &conflict))?;
    safeguards::require_intact_keys(&name, &current, &foreign, expected.change())?;
    if let Some(known) = known {
        require_unused_columns(draft, known, &current, &expected.claimed_columns)?;
    }
    table.amend_contract(|history| history.retired_columns.clone_from(&expected.retired_columns));
    table.state.foreign_indexes.clone_from(&foreign.indexes);
    table.state.replaced_rows = known.unwrap_or(table).contract().widest_boundary();
    let may_replace = safeguards::may_replace(table, tenancy, &foreign, server) && protected.is_empty();
    let needs_new_table = is_rewritten || other_key.is_some() || !has_same_order(&on_target, &expected.after);
    if may_replace && (needs_new_table || !draft.refusals(&name).is_empty()) {
        return Ok(stage(draft, known, table));
    }
    let lacks_indexes = defer_unique_keys(&mut expected.after, &current);
    redefine_foreign_keys(draft, &name, &mut expected)?;
    let fix = Action::manual("remove these differences with ALTER TABLE on the target").then(Remedy::ResyncKeepingPosition);
    let alteration = alteration(&on_target, expected, safeguards::resync_mode(table, tenancy));
    if alteration.statement().is_some() {
        alter(draft, alteration, table, fix)?;
    } else if let Err(misfit) = expectation::require_suitable(table, &current, server, Some(&fix)) {
        return if may_replace {
            Ok(stage(draft, known, table))
        } else {
            Err(misfit.into())
        };
    }
    raise_counter(draft, table, &current)?;
    Ok(CopyStart {
        old_rows: ExistingRowsAction::Compared,
        lacks_indexes,
        is_new: false,
    })
}

/// Changes the foreign keys that keep their names and columns, because one statement cannot drop and add a key of the same name.
fn redefine_foreign_keys(draft: &mut Draft<'_>, table: &TableName, expected: &mut ExpectedTable) -> Planned<()> {
    for old in &mut expected.before.foreign_keys {
        let is_successor = |new: &&ForeignKey| new.name == old.name && new.columns == old.columns && !new.is_equivalent(old);
        if let Some(new) = expected.after.foreign_keys.iter().find(is_successor) {
            draft.push(Step::RestoreForeignKey {
                table: table.clone(),
                key: Box::new(new.clone()),
            })?;
            old.clone_from(new);
        }
    }
    Ok(())
}

/// Keeps the target from reusing a value that the source has used up. `current` is the real definition.
pub(super) fn raise_counter(draft: &mut Draft<'_>, table: &SourceTable, current: &TableDefinition) -> Planned<()> {
    match table.live_target_definition().definition.counter {
        Some(next) if current.counter.unwrap_or(1) < next => draft.push(Step::RaiseCounter {
            table: table.target_name().clone(),
            next,
        }),
        _ => Ok(()),
    }
}

/// Lets the table of other shards accept the rows of the new shard `table` too. Returns whether that takes a statement.
pub(super) fn admit_shard(draft: &mut Draft<'_>, table: &SourceTable, others: &[Writer]) -> Planned<bool> {
    let server = draft.settings.server;
    let on_target = table.live_target_definition();
    let Some(current) = draft.definition(&on_target.name)? else {
        return Ok(false);
    };
    if key_difference(&on_target, &current).is_some() || expectation::mismatches(table, &current, server).is_empty() {
        return Ok(false);
    }
    let reconciliation = Reconciliation {
        tenancy: writers::recorded_tenancy(table, others),
        current: &current,
        recorded: None,
        wanted: &on_target.translated(server),
        intent: None,
        shards: &others.iter().map(|other| other.as_shard(server)).collect::<Vec<_>>(),
        retired_columns: &[],
        protected_columns: &[],
        may_narrow: false,
    };
    let expected = reconciliation
        .expected()
        .map_err(|conflict| safeguards::column_conflict(draft, table, others, &current, &conflict))?;
    let alteration = alteration(&on_target, expected, LOSSLESS_MODE);
    alter(draft, alteration, table, expectation::ALTER_TO_MATCH.into())?;
    Ok(true)
}

fn alteration(on_target: &TargetTable, expected: ExpectedTable, sql_mode: u64) -> TableAlteration {
    TableAlteration {
        table: on_target.name.clone(),
        current: expected.before.clone(),
        before: expected.before,
        after: expected.after,
        intent: expected.intent,
        session: DdlSession {
            sql_mode,
            ..DdlSession::default()
        },
        is_resynced: true,
        is_journaled: false,
    }
}

fn alter(draft: &mut Draft<'_>, alteration: TableAlteration, table: &SourceTable, fix: Action) -> Planned<()> {
    draft.push(Step::Alter(Box::new(alteration)))?;
    draft.push(Step::Expect {
        table: table.target_name().clone(),
        expectation: Box::new(Expectation::Suitable {
            table: table.clone(),
            fix,
        }),
    })
}

fn stage(draft: &mut Draft<'_>, known: Option<&SourceTable>, table: &mut SourceTable) -> CopyStart {
    let message = "the table cannot be resynchronized in place, and is copied into a staging table";
    draft.inform(table.target_name(), message, None);
    table.choose_plain_columns(draft.settings.server);
    table.keep_plain_columns(known);
    table.state.is_staged = true;
    CopyStart {
        old_rows: ExistingRowsAction::Dropped,
        ..CopyStart::default()
    }
}

/// Amends the contract of `table` if its rule has another boundary than that of `known`. `is_requested` means that an operator has
/// declared the rows within the new boundary to be the job's.
pub(super) fn move_boundary(draft: &Draft<'_>, known: &SourceTable, table: &mut SourceTable, is_requested: bool) -> Planned<()> {
    let former = known.contract().boundary().map(str::to_owned);
    if former.as_deref() == table.contract().boundary() {
        return Ok(());
    }
    let existing = &draft.settings.existing_rows;
    let current = draft.definition(table.target_name())?.unwrap_or_default();
    let old = writers::own_rows(known, &current).unwrap_or(RowSet::Empty);
    let new = writers::own_rows(table, &current).unwrap_or(RowSet::All);
    let gained = new.and(old.complement()).and(writers::unmarked_rows(known, &current));
    let gains_rows = draft.has_rows(table.target_name(), gained)?;
    let on_narrowing = Tenancy::new(table, Occupancy::Exclusive).decide(TableEvent::NarrowRule);
    table.amend_contract(|history| {
        if matches!(on_narrowing, Reaction::Apply | Reaction::Mark) {
            history.former_conditions.push(former);
        }
        if gains_rows {
            history.provenance = history.provenance.max(existing.provenance);
        }
    });
    // Once the wider boundary is recorded, those rows would count as the job's even if the update is undone.
    let is_undeclared = !is_requested && existing.provenance == RowProvenance::Unconfirmed;
    if gains_rows && is_undeclared && table.contract().history().provenance != RowProvenance::Mixed {
        return Err(ProtectedRows::Gained.diagnostic(table.target_name()).into());
    }
    writers::doubt_hidden_filter(table, existing);
    Ok(())
}

/// Stops if a resynchronization would overwrite values in `claimed`, the columns that only the target had.
fn require_unused_columns(draft: &Draft<'_>, known: &SourceTable, current: &TableDefinition, claimed: &[String]) -> Planned<()> {
    // Another writer of the same rows may have added the column for the source.
    if known.contract().target() == TargetRole::Active || known.contract().history().provenance == RowProvenance::Mixed {
        return Ok(());
    }
    for column in current.columns.iter().filter(|column| has_name(claimed, &column.name)) {
        if writers::has_written_values(draft, known, current, column)? {
            let column = quote::identifier(&column.name);
            return Err(unsuitable(
                known.target_name(),
                format!("values in column {column}, which the job did not create, but which the source now has too"),
                "no values that a resynchronization would overwrite",
                "rename or drop that column on the target",
            )
            .into());
        }
    }
    Ok(())
}

/// Stops if the table has rows that are marked as deleted in a column that its new rule does not use. They would count as surplus.
fn require_no_marked_rows(draft: &Draft<'_>, known: &SourceTable, table: &SourceTable, current: &TableDefinition) -> Planned<()> {
    let old = known.transforms().deleted_at().filter(|old| current.column(old).is_some());
    let Some(old) = old.filter(|old| table.transforms().deleted_at() != Some(old)) else {
        return Ok(());
    };
    let of_origin = |text: String| Some(RowSet::matching(&text, &RowFilter::new(&text, &known.on_target()).ok()?));
    let own = known.transforms().origin_filter().and_then(of_origin).unwrap_or(RowSet::All);
    if !draft.has_rows(table.target_name(), RowSet::IsNull(old.to_owned()).complement().and(own))? {
        return Ok(());
    }
    Err(unsuitable(
        table.target_name(),
        format!("rows that are marked as deleted in `{old}`, which the job's `on_delete` no longer uses"),
        "no rows that a resynchronization would remove from the archive",
        Action::edit_job(format!(
            "restore `on_delete`, so that the rows with {} IS NOT NULL are kept",
            quote::identifier(old)
        )),
    )
    .into())
}
