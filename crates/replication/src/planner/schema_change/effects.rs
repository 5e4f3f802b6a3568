//! Turns each `DdlStep` into the target's steps, and records it in the job's tables (docs/algorithms/ddl.md#steps).

use peer_schema::definition::doubtful_columns;
use peer_schema::filter::RowFilter;
use peer_schema::sql::name::TableName;
use peer_schema::table::target_table::staging_name;
use peer_schema::table::{ColumnRole, RowProvenance, SourceTable, TableState};

use crate::contract::{RowSet, enters_by_resync, owned_rows};
use crate::diagnostic::{Action, Diagnostic, ErrorCode};
use crate::planner::draft::Draft;
use crate::planner::expectation::{CitedStatement, Expectation, require_suitable};
use crate::planner::plan::Planned;
use crate::planner::resync::{self, CopyStart};
use crate::planner::schema_change::alter::AlteredTable;
use crate::planner::schema_change::renames;
use crate::planner::schema_change::review::{Exchange, Review};
use crate::planner::schema_change::row_risks::gives_up_rows;
use crate::planner::schema_change::statement::{DdlMode, PlannedStatement};
use crate::planner::step::Step;
use crate::planner::{admission, safeguards, writers};
use crate::stream::{DdlKind, DdlStep, ExistingRowsAction, Replacement, key_differs};

pub(super) fn plan_steps(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, mut review: Review) -> Planned<()> {
    let names: Vec<TableName> = statement.ddl.steps.iter().flat_map(new_names).cloned().collect();
    if statement.applies() && !names.is_empty() {
        draft.push(Step::DropViews(names))?;
    }
    for step in statement.ddl.steps.clone() {
        let is_confined = |table| review.confined_tables.contains(table);
        match &step {
            DdlStep::Execute { .. } | DdlStep::Swap { .. } => {
                let altered = review.altered.take().expect("a statement alters at most one table");
                alter(draft, statement, &step, altered)?;
            }
            DdlStep::Create { table, .. } => create(draft, statement, table)?,
            DdlStep::Drop { table } => drop_table(draft, statement, table, is_confined(table))?,
            DdlStep::Replace { table, .. } if statement.is_skipped() && statement.ddl.kind == DdlKind::DropTable => {
                statement.outcome.remove(table);
            }
            DdlStep::Truncate { table } => truncate(draft, statement, table, is_confined(table))?,
            DdlStep::Repoint { pairs } => renames::repoint(draft, statement, pairs)?,
            DdlStep::AlterSchema { schema, collation } => alter_schema(draft, statement, schema, collation)?,
            DdlStep::Catalog(change) => statement.outcome.note(change, &statement.ddl),
            _ if statement.is_skipped() => return Err(statement.not_skippable().into()),
            DdlStep::Rename { pairs, moved } => renames::rename(draft, statement, pairs, moved)?,
            DdlStep::Replace { table, by: None } => {
                drop_table(draft, statement, table, is_confined(table))?;
                statement.outcome.remove_vanished(table);
            }
            DdlStep::Replace { by: Some(by), .. } => replace(draft, statement, by)?,
            DdlStep::Exchange { .. } | DdlStep::Recopy { .. } => exchange(draft, statement, &step, review.exchange)?,
        }
    }
    Ok(())
}

/// Returns the names that a step gives to tables.
fn new_names(step: &DdlStep) -> Vec<&TableName> {
    match step {
        DdlStep::Create { table, .. } | DdlStep::Replace { table, .. } => vec![table],
        DdlStep::Rename { pairs, .. } => pairs.iter().map(|(_, to)| to).collect(),
        _ => Vec::new(),
    }
}

fn alter(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, step: &DdlStep, altered: AlteredTable) -> Planned<()> {
    let AlteredTable {
        table: mut after,
        change,
        mut copy,
        ..
    } = altered;
    let before = statement.known(&after.name)?.clone();
    let name = &before.name;
    if let Some(change) = change
        && !change.add_steps(
            draft,
            CitedStatement::new(&statement.ddl),
            altered.may_replace && !statement.renames_tables(),
        )?
    {
        copy = Some(ExistingRowsAction::Dropped);
    }
    let is_half_copied = statement.outcome.copy(name).is_some_and(|row| !row.is_done && row.rows > 0);
    if statement.applies() && is_half_copied && key_differs(&before, &after) {
        copy.get_or_insert(ExistingRowsAction::Compared);
    }
    if copy == Some(ExistingRowsAction::Dropped) {
        after.choose_plain_columns(draft.settings.server);
    }
    if after.columns != before.columns {
        warn_about_generated_columns(draft, &after);
    }
    after.state.guards_foreign_values |= copy.is_some() && !gives_up_rows(statement);
    let outcome = &mut statement.outcome;
    outcome.put(after);
    outcome.follow_columns(name, &statement.ddl);
    outcome.invalidate_ghosts(name);
    if let DdlStep::Swap { ghost, .. } = step {
        outcome.forget_ghost(ghost);
    }
    if let Some(old_rows) = copy {
        outcome.schedule_recopy(name, old_rows);
    }
    if altered.defers_indexes && copy != Some(ExistingRowsAction::Dropped) {
        outcome.defer_indexes(name);
    }
    Ok(())
}

fn create(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, name: &TableName) -> Planned<()> {
    let mut table = statement.resolved_table(name, &[])?;
    draft.require_writable(table.target_name())?;
    if statement.applies() && provide_table(draft, statement, &mut table)? {
        let expectation = Expectation::Created {
            cause: CitedStatement::new(&statement.ddl),
            definition: statement.target_definition(&table),
        };
        draft.push(Step::Expect {
            table: table.target_name().clone(),
            expectation: Box::new(expectation),
        })?;
    }
    warn_about_generated_columns(draft, &table);
    statement.outcome.put(table);
    Ok(())
}

/// Creates the target table of a new source table, and returns true. A table that is meant to have other rows may already exist. Any
/// other existing table is dropped, but only if it is empty.
fn provide_table(draft: &mut Draft<'_>, statement: &PlannedStatement<'_>, table: &mut SourceTable) -> Planned<bool> {
    let name = table.target_name().clone();
    let others = statement.other_writers(draft, table)?;
    writers::require_separate_keys(table, &others)?;
    // This is `None` for a view. `Step::DropViews` removes it if it is the job's.
    let mut current = if draft.has_table(&name)? {
        draft.definition(&name)?
    } else {
        None
    };
    writers::report_lost_rows(draft, &others)?;
    let is_mixed = |table: &SourceTable| table.contract().history().provenance == RowProvenance::Mixed;
    let is_part = table.transforms().part_filter().is_some();
    let mut is_adapted = false;
    if !is_part && others.is_empty() && !is_mixed(table) {
        if current.take().is_some() {
            if draft.has_rows(&name, RowSet::All)? {
                return Err(statement
                    .name_conflict(&name, safeguards::move_to_backup(draft, &name)?)
                    .into());
            }
            draft.push(Step::DropTable(name))?;
        }
    } else if writers::take_on(draft, table, &draft.settings.existing_rows)? && !is_mixed(table) {
        return Err(statement.rows_conflict(table).into());
    } else if !others.is_empty() {
        is_adapted = resync::admit_shard(draft, table, &others)?;
    }
    match &current {
        None => admission::create_table(draft, table, admission::relatives(table, statement.outcome.tables()))?,
        Some(current) => {
            let in_place = Action::manual("remove the differences with ALTER TABLE on the target")
                .note("Do not drop the table, which may hold rows that the source no longer has.");
            if !is_adapted {
                require_suitable(table, current, draft.settings.server, is_part.then_some(&in_place))?;
            }
            resync::raise_counter(draft, table, current)?;
        }
    }
    writers::join(draft, table, &others)?;
    Ok(current.is_none())
}

/// Takes over the definition that was looked up on the source, and starts the table's copy or resynchronization.
fn replace(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, by: &Replacement) -> Planned<()> {
    let settings = draft.settings;
    let mut by = by.clone();
    let name = by.table.name.clone();
    let known = statement.outcome.table(&name).cloned();
    by.table.state = TableState::default();
    by.table.choose_plain_columns(settings.server);
    match &known {
        Some(known) => {
            by.table.set_contract(settings.role, known.contract().history().clone());
            by.table.state.replaced_rows.clone_from(&known.state.replaced_rows);
            by.table.state.guards_foreign_values =
                known.state.guards_foreign_values || !gives_up_rows(statement) && statement.applies();
        }
        None => writers::take_on_empty(&mut by.table, settings.role, &settings.existing_rows),
    }
    draft.require_writable(by.table.target_name())?;
    if !statement.applies() {
        statement.outcome.put(by.table);
        statement.outcome.invalidate_ghosts(&name);
        return Ok(());
    }
    let is_pending = statement.outcome.copy(&name).is_some_and(|row| row.old_rows.needs_clearing());
    let mut start = CopyStart::default();
    match known {
        Some(known) if !is_pending && draft.exists(by.table.target_name())? => {
            let others = writers::lock_others(draft, &known, statement.outcome.tables())?;
            by.table.state = TableState {
                contract: by.table.state.contract.take(),
                guards_foreign_values: by.table.state.guards_foreign_values,
                ..known.state.clone()
            };
            start = resync::prepare(draft, Some(&known), &mut by.table, &others)?;
        }
        Some(_) => start.old_rows = ExistingRowsAction::Dropped,
        None => {
            provide_table(draft, statement, &mut by.table)?;
            if enters_by_resync(&by.table) {
                start.old_rows = ExistingRowsAction::Compared;
            }
        }
    }
    statement.outcome.replace(&by, start.old_rows);
    if start.lacks_indexes {
        statement.outcome.defer_indexes(&name);
    }
    Ok(())
}

fn exchange(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, step: &DdlStep, exchange: Exchange) -> Planned<()> {
    if let (DdlStep::Exchange { table, with, partition }, Exchange::Due) = (step, exchange) {
        draft.push(Step::ExchangePartition {
            table: statement.known(table)?.target_name().clone(),
            partition: partition.clone(),
            with: statement.known(with)?.target_name().clone(),
        })?;
    }
    for name in step.tables() {
        statement.outcome.invalidate_ghosts(name);
        if exchange == Exchange::Impossible && statement.applies() {
            statement.outcome.schedule_recopy(name, ExistingRowsAction::Compared);
        }
    }
    Ok(())
}

fn drop_table(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, name: &TableName, is_confined: bool) -> Planned<()> {
    // If an earlier owner has already done the rename, the name now belongs to a different table.
    if let Some(table) = statement
        .outcome
        .table(name)
        .filter(|_| statement.applies() && !statement.is_renamed)
    {
        if is_confined {
            remove_own_rows(draft, statement, table)?;
        } else {
            if table.state.is_staged {
                draft.push(Step::DropStagingTable(table.target_name().clone()))?;
            }
            draft.push(Step::DropTable(table.target_name().clone()))?;
        }
    }
    statement.outcome.remove(name);
    Ok(())
}

fn truncate(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, name: &TableName, is_confined: bool) -> Planned<()> {
    statement.outcome.invalidate_ghosts(name);
    let mut table = statement.known(name)?.clone();
    if statement.request.mode != DdlMode::Returning {
        table.amend_contract(|history| {
            history.has_truncated_rows = statement.is_skipped();
            history.may_have_missed_truncate = false;
        });
    }
    statement.outcome.put(table.clone());
    if !statement.applies() {
        return Ok(());
    }
    if is_confined {
        return remove_own_rows(draft, statement, &table);
    }
    draft.push(Step::Truncate(table.target_name().clone()))?;
    if table.state.is_staged {
        draft.push(Step::Truncate(staging_name(table.target_name())))?;
    }
    Ok(())
}

/// Deletes the rows within the present and former boundaries, or marks them as deleted.
fn remove_own_rows(draft: &mut Draft<'_>, statement: &PlannedStatement<'_>, source: &SourceTable) -> Planned<()> {
    let part = source.owned_part(None);
    let others = statement.other_writers(draft, source)?;
    let current = draft.definition(&part.name)?;
    let current = current.as_ref().unwrap_or(&part.definition);
    let Some(mut rows) = owned_rows(source, current, others.iter().map(|other| &other.table)) else {
        return Ok(());
    };
    if let Some(text) = source.transforms().part_filter() {
        let unreadable = |reason| {
            Diagnostic::stating(
                ErrorCode::UnreadableRow,
                part.name.to_string(),
                reason,
                "this is a bug: report it",
            )
        };
        rows = RowSet::matching(&text, &RowFilter::new(&text, &part).map_err(unreadable)?).and(rows);
    }
    let table = part.name.clone();
    if source.transforms().deleted_at().is_none() {
        return draft.push(Step::DeleteRows { table, rows });
    }
    let mut columns = Vec::new();
    let mut preserved = Vec::new();
    for (index, column) in part.definition.columns.iter().enumerate() {
        match part.role(index) {
            Some(ColumnRole::DeletedAt | ColumnRole::CommitTime) => columns.push(column.name.clone()),
            _ if column.has_on_update => preserved.push(column.name.clone()),
            _ => {}
        }
    }
    draft.push(Step::MarkRows {
        table,
        rows,
        columns,
        preserved,
        time_us: statement.ddl.commit_us,
    })
}

fn alter_schema(draft: &mut Draft<'_>, statement: &mut PlannedStatement<'_>, schema: &str, collation: &str) -> Planned<()> {
    statement.outcome.set_collation(schema, collation);
    for schema in statement
        .outcome
        .exclusive_target_schemas()
        .iter()
        .filter(|_| statement.applies())
    {
        draft.push(Step::SetCollation {
            schema: schema.clone(),
            collation: collation.to_owned(),
        })?;
    }
    Ok(())
}

/// `peer check` gives the same warnings for a job's initial tables.
fn warn_about_generated_columns(draft: &mut Draft<'_>, table: &SourceTable) {
    for column in &table.state.plain_columns {
        let message = "a generated column is an ordinary column on the target, which the job fills (PEER2050)";
        draft.warn(Some(table.target_name()), message, Some(format!("column `{column}`").into()));
    }
    let table = table.on_target();
    let doubtful = doubtful_columns(&table.definition, draft.settings.server);
    for column in doubtful.into_iter().filter(|column| !column.is_stored()) {
        let message = "the target may compute other values for a generated column (PEER2050)";
        draft.warn(Some(&table.name), message, Some(format!("column `{}`", column.name).into()));
    }
}
