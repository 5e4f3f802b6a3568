//! Gathers the evidence for a table's contract on the target, and words the stops of the decision table
//! (docs/algorithms/contracts.md).

use itertools::Itertools;
use peer_replication::contract::{
    ColumnConflict, ForeignParts, Occupancy, OtherShard, Reaction, TableEvent, Tenancy, owned_rows,
};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_replication::ids::JobId;
use peer_replication::job::JobSpec;
use peer_schema::definition::{ColumnDefault, ColumnDefinition, ServerVersion, TableChange, TableDefinition};
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::{RowHistory, RowProvenance, TableSchema, TargetRole};

use crate::connector::Connector;
use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::owner::Owner;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::notices::Notice;
use crate::sink::tables::create;
use crate::sink::tables::shared::{self, SharedTableWriter, declares_merge, has_rows_where};
use crate::suggested_sql::rename_to_backup;
use crate::topology::ServerSet;
use peer_replication::job::Task;

/// Gives a table that is new to the job its contract, and returns whether the target has current rows within its boundary.
/// `existing` is what the job's settings say about such rows.
pub(crate) async fn take_on(
    session: &mut Session,
    table: &mut TableSchema,
    target: TargetRole,
    existing: RowHistory,
) -> Result<bool, Error> {
    take_on_empty(table, target, &existing);
    let Some(current) = inspect::definition(session, table.target_name()).await? else {
        return Ok(false);
    };
    let rows = owned_rows(table, &current, [].iter()).unwrap_or_else(|| "TRUE".into());
    let has_rows = has_rows_where(
        session,
        table.target_name(),
        &format!("{rows} AND {}", unmarked_rows(table, &current)),
    )
    .await?;
    if has_rows {
        table.set_contract(target, existing);
    }
    Ok(has_rows)
}

fn unmarked_rows(table: &TableSchema, current: &TableDefinition) -> String {
    let mark = table.transforms().deleted_at().filter(|name| current.column(name).is_some());
    mark.map_or_else(|| "TRUE".into(), |name| format!("{} IS NULL", quote::identifier(name)))
}

/// Like `take_on`, for a table that the job creates or empties.
pub(crate) fn take_on_empty(table: &mut TableSchema, target: TargetRole, existing: &RowHistory) {
    table.set_contract(target, RowHistory::default());
    doubt_hidden_filter(table, existing);
}

/// If the target cannot evaluate a table's `where`, any row may be outside it.
fn doubt_hidden_filter(table: &mut TableSchema, existing: &RowHistory) {
    let is_hidden = table.map.as_ref().is_some_and(|map| map.filter.is_some()) && table.contract().boundary().is_none();
    if is_hidden && existing.provenance != RowProvenance::Own {
        table.amend_contract(|history| history.provenance = history.provenance.max(RowProvenance::Unconfirmed));
    }
}

/// Amends the contract of `table` if its rule has another boundary than that of `known`. See `take_on` for `existing`, and
/// `TableManager::prepare_resync` for `is_requested`.
///
/// # Errors
/// The new boundary covers rows that the job has not written, and nobody has declared whose they are.
pub(crate) async fn move_boundary(
    session: &mut Session,
    known: &TableSchema,
    table: &mut TableSchema,
    existing: &RowHistory,
    is_requested: bool,
) -> Result<(), Error> {
    let former = known.contract().boundary().map(str::to_owned);
    if former.as_deref() == table.contract().boundary() {
        return Ok(());
    }
    let current = inspect::definition(session, table.target_name()).await?.unwrap_or_default();
    let old = owned_rows(known, &current, [].iter()).unwrap_or_else(|| "FALSE".into());
    let new = owned_rows(table, &current, [].iter()).unwrap_or_else(|| "TRUE".into());
    let gains_rows = has_rows_where(
        session,
        table.target_name(),
        &format!("{new} AND {old} IS NOT TRUE AND {}", unmarked_rows(known, &current)),
    )
    .await?;
    let on_narrowing = Tenancy::exclusive(table.contract().kind()).decide(TableEvent::NarrowRule);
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
        return Err(confirmation_error(
            table.target_name(),
            "rows that match only the new `where`, and that the job may not have written",
            "only the job's rows within its `where`",
            "To keep these rows, undo the update or set merge = true.",
        ));
    }
    doubt_hidden_filter(table, existing);
    Ok(())
}

/// Whether the rows of a table's writers cannot be told apart.
fn are_mixed(table: &TableSchema, others: &[SharedTableWriter]) -> bool {
    let mut writers = others.iter().map(|other| &other.table).chain([table]);
    !others.is_empty() && writers.any(|writer| declares_merge(writer) || writer.contract().boundary().is_none())
}

/// Like `refresh`, for a table that begins to write among `others`. Their jobs get a record that outlasts this one.
pub(crate) async fn join(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    table: &mut TableSchema,
    others: &[SharedTableWriter],
) -> Result<(), Error> {
    let unaware = others.iter().filter(|other| !declares_merge(&other.table));
    let jobs: Vec<_> = unaware
        .map(|other| (other.job.as_ref().unwrap_or(job), other.table.target_name()))
        .dedup()
        .collect();
    if are_mixed(table, others) {
        Notice::SharedTable.record(session, meta, &jobs).await?;
    }
    refresh(session, meta, job, table, others).await
}

/// Notifies `writers` that their rows are gone if their target table is missing. Call it before that table is created, after which
/// nothing else would show the loss.
pub(crate) async fn report_lost_rows(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    writers: &[&SharedTableWriter],
) -> Result<(), Error> {
    let Some(first) = writers.first() else { return Ok(()) };
    if inspect::table_exists(session, first.table.target_name()).await? {
        return Ok(());
    }
    let notified: Vec<_> = writers
        .iter()
        .map(|writer| (writer.job.as_ref().unwrap_or(job), &writer.table.name))
        .collect();
    Notice::LostRows.record(session, meta, &notified).await
}

/// Fails if another writer has reported that the rows of one of the job's `tables` are gone.
pub(crate) async fn require_no_lost_rows(owner: &mut Owner, tables: &[TableSchema]) -> Result<(), Error> {
    let meta = owner.meta().clone();
    let job = owner.job().clone();
    let lost = Notice::LostRows.read(&mut *owner.control().await?, &meta, &job).await?;
    let Some(table) = tables.iter().find(|table| lost.contains(&table.name)) else {
        return Ok(());
    };
    let name = table.target_name();
    let fault = Diagnostic::new(
        ErrorCode::Unsuitable,
        format!("table {name} on the target"),
        format!("that it was dropped, and created again without the rows of {}", table.name),
        "the rows of every shard",
        Remedy::ResyncTable,
    );
    Err(Error::refused(fault.with_table(name)))
}

/// Amends a contract if another writer has mixed its rows with the job's since the contract was recorded.
pub(crate) async fn refresh(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    table: &mut TableSchema,
    others: &[SharedTableWriter],
) -> Result<(), Error> {
    if are_mixed(table, others)
        || Notice::SharedTable
            .read(session, meta, job)
            .await?
            .contains(table.target_name())
    {
        table.amend_contract(|history| history.provenance = RowProvenance::Mixed);
    }
    Ok(())
}

/// Returns `table`, one of the job's `tables`, with its current contract, and the other writers of its target table.
pub(crate) async fn current(
    owner: &mut Owner,
    tables: &[TableSchema],
    table: &TableSchema,
) -> Result<(TableSchema, Vec<SharedTableWriter>), Error> {
    let meta = owner.meta().clone();
    let job = owner.job().clone();
    let role = owner.target_role();
    let mut session = owner.control().await?;
    let others = shared::others(&mut session, &meta, &job, tables, table).await?;
    let history = table.contract().history().clone();
    let mut table = table.clone();
    table.set_contract(role, history);
    refresh(&mut session, &meta, &job, &mut table, &others).await?;
    Ok((table, others))
}

/// Brings the contracts of all of a job's tables up to date, for a reader that does not hold the fence.
///
/// # Errors
/// The target cannot be queried.
pub async fn refresh_contracts(
    connector: &Connector,
    spec: &JobSpec,
    job: &JobId,
    tables: &mut [TableSchema],
) -> Result<(), Error> {
    let mut session = ServerSet::of_task(connector, spec, Task::Sink).connect().await?;
    let meta = Meta::new(spec.sink.meta_schema());
    if inspect::table_exists(&mut session, &TableName::new(meta.schema(), "table_definition")).await? {
        let names: Vec<TableName> = tables.iter().map(|table| table.target_name().clone()).collect();
        let mut candidates = shared::possibly_shared(&mut session, &meta, job, &names).await?;
        let mut mixed = Notice::SharedTable.read(&mut session, &meta, job).await?;
        for table in &*tables {
            if candidates.remove(table.target_name())
                && are_mixed(table, &shared::others(&mut session, &meta, job, tables, table).await?)
            {
                mixed.insert(table.target_name().clone());
            }
        }
        for table in tables.iter_mut().filter(|table| mixed.contains(table.target_name())) {
            table.amend_contract(|history| history.provenance = RowProvenance::Mixed);
        }
    }
    session.close().await;
    Ok(())
}

/// Returns a table's row in the decision table without reading the table. It serves for events that cannot harm a foreign row.
pub(crate) fn recorded_tenancy(table: &TableSchema, others: &[SharedTableWriter]) -> Tenancy {
    let contract = table.contract();
    let occupancy = match (contract.history().provenance, contract.target()) {
        _ if !others.is_empty() => Occupancy::Shards,
        (RowProvenance::Mixed, TargetRole::Replica) => Occupancy::ForeignRows,
        _ => Occupancy::Exclusive,
    };
    Tenancy::new(table, occupancy)
}

/// Like `recorded_tenancy`, but searches the table for a row outside the boundaries of its writers, which may take long. The rows of
/// a two-way target's own site are not foreign, because they must follow the same schema changes.
pub(crate) async fn tenancy(session: &mut Session, table: &TableSchema, others: &[SharedTableWriter]) -> Result<Tenancy, Error> {
    let recorded = recorded_tenancy(table, others);
    if table.contract().boundary().is_none() || table.contract().target() == TargetRole::Active || table.state.is_staged {
        return Ok(recorded);
    }
    let Some(current) = inspect::definition(session, table.target_name()).await? else {
        return Ok(recorded);
    };
    let writers = others.iter().map(|other| &other.table).chain([table]);
    let written = writers
        .map(|writer| owned_rows(writer, &current, [].iter()).unwrap_or_else(|| "FALSE".into()))
        .join(" OR ");
    // A row that was marked under an earlier `where` is still the job's.
    let candidates = table
        .transforms()
        .origin_filter()
        .map_or_else(|| unmarked_rows(table, &current), |_| "TRUE".into());
    let foreign = format!("({written}) IS NOT TRUE AND {candidates}");
    let has_foreign_rows = shared::may_have_rows_where(session, table.target_name(), &foreign).await?;
    Ok(if has_foreign_rows {
        Tenancy::new(table, Occupancy::ForeignRows)
    } else {
        recorded
    })
}

/// Whether one of the job's rows has another value in `column` than adding that column would have given it. `current` is the real
/// definition of the target table. The search may take long.
pub(crate) async fn has_written_values(
    session: &mut Session,
    table: &TableSchema,
    current: &TableDefinition,
    column: &ColumnDefinition,
) -> Result<bool, Error> {
    let name = quote::identifier(&column.name);
    let rows = owned_rows(table, current, [].iter()).unwrap_or_else(|| "TRUE".into());
    // An earlier owner may have added the column, and crashed before its commit. All rows then have the same default.
    let first_value = format!(
        "(SELECT {name} FROM {} WHERE ({rows}) LIMIT 1)",
        quote::base_table(table.target_name())
    );
    let filler = match column.default {
        _ if column.generated.is_some() => return Ok(false),
        Some(ColumnDefault::Literal(_)) => format!("DEFAULT({name})"),
        Some(ColumnDefault::Clock) => first_value,
        None if !column.is_nullable => first_value,
        _ => "NULL".to_owned(),
    };
    has_rows_where(
        session,
        table.target_name(),
        &format!("({rows}) AND NOT ({name} <=> {filler})"),
    )
    .await
}

pub(crate) fn other_shards(others: &[SharedTableWriter], server: ServerVersion) -> Vec<OtherShard> {
    let shard = |other: &SharedTableWriter| OtherShard {
        who: other.who.clone(),
        kind: other.table.contract().kind(),
        definition: create::translated(&other.table.live_target_definition(), server),
        retired_columns: other.table.contract().history().retired_columns.clone(),
    };
    others.iter().map(shard).collect()
}

/// Fails if the live table has received a row outside the job's boundary while its staging table was filled.
pub(crate) async fn require_replaceable(session: &mut Session, table: &TableSchema) -> Result<(), Error> {
    let name = table.target_name();
    let Some(replaced) = &table.state.replaced_rows else {
        return Ok(());
    };
    let Some(live) = inspect::definition(session, name).await? else {
        return Ok(());
    };
    let replaced = RowFilter::new(replaced, &TableSchema::defined(name.clone(), live))
        .map_or_else(|_| "FALSE".into(), |filter| filter.sql());
    if !shared::may_have_rows_where(session, name, &format!("({replaced}) IS NOT TRUE")).await? {
        return Ok(());
    }
    Err(Error::unsuitable(
        format!("table {name} on the target"),
        "rows outside the job's `where`",
        "only the job's rows, because a new copy is about to replace the table",
        rename_to_backup(name),
    ))
}

/// Describes a target table for a message, as in "shop.t (archive) also has rows from table shop.u of this job".
pub(crate) fn describe(table: &TableSchema, others: &[SharedTableWriter]) -> String {
    let rows = others.first().map_or_else(
        || "may have rows that the source cannot restore".into(),
        |other| format!("also has rows from {}", other.who),
    );
    format!("{} ({}) {rows}", table.target_name(), table.contract().kind())
}

/// Returns the fix for a change that the table's other rows cannot follow.
pub(crate) fn set_aside(table: &TableSchema, others: &[SharedTableWriter]) -> Action {
    let mut fix = rename_to_backup(table.target_name());
    if table.contract().target() == TargetRole::Active {
        fix = Action::sql("SET sql_log_bin = 0").then(fix);
    }
    if !others.is_empty() {
        fix = Action::manual("make the same change on every shard").then(fix);
    }
    let has_other_job = others.iter().any(|other| other.job.is_some());
    let note = if has_other_job {
        "Rename it only once for all jobs."
    } else {
        ""
    };
    fix.then(Remedy::Resync).note(note)
}

/// `current` is the real definition of the target table.
pub(crate) fn column_conflict_error(
    table: &TableSchema,
    others: &[SharedTableWriter],
    current: &TableDefinition,
    conflict: &ColumnConflict,
) -> Error {
    let name = table.target_name();
    let [found, wanted] =
        [&conflict.current, &conflict.wanted].map(|column| column.sql(&current.collation, current.server.family));
    let fix = if conflict.shard.is_some() {
        // A conversion in place would change the values of shards that still have the old type, or that never get the new one.
        set_aside(table, others)
    } else if table.contract().history().retired_columns.contains(&conflict.current.name) {
        let mut kept = conflict.current.clone();
        while current.column(&kept.name).is_some() {
            kept.name.push_str("_old");
        }
        Action::sql(format!(
            "ALTER TABLE {} CHANGE {} {}",
            quote::table(name),
            quote::identifier(&conflict.current.name),
            kept.sql(&current.collation, current.server.family)
        ))
    } else {
        Action::sql(format!("ALTER TABLE {} MODIFY {wanted}", quote::table(name))).note("This converts the values of all rows.")
    };
    let holder = conflict.shard.as_deref().unwrap_or("rows that the source cannot restore");
    Error::unsuitable(
        format!("table {name} on the target"),
        Redactable::sensitive(format!(
            "column {found} holds values of {holder}, but table {} needs {wanted}",
            table.name
        )),
        "a column that can store the values of all writers",
        fix,
    )
}

/// Returns the error for a resynchronization that may continue only if an operator asks for it.
fn confirmation_error(table: &TableName, found: &str, expected: &str, note: &str) -> Error {
    let fix = Action::from(Remedy::ResyncTable).note(note);
    Error::refused(
        Diagnostic::new(
            ErrorCode::Unsuitable,
            format!("table {table} on the target"),
            found,
            expected,
            fix,
        )
        .with_table(table),
    )
}

/// Returns the error for a surplus row in a table whose provenance is unconfirmed.
pub(crate) fn unconfirmed_rows_error(table: &TableName) -> Error {
    confirmation_error(
        table,
        "rows that the source lacks, and that the job has archived or may not have written",
        "only the job's rows, because the table must be resynchronized",
        "Only merge = true in the table's rule keeps these rows.",
    )
}

/// Returns the error for a shard that is about to be copied, although the target already has rows within its boundary.
pub(crate) fn occupied_slice_error(table: &TableSchema) -> Error {
    Error::unsuitable(
        format!("table {} on the target", table.target_name()),
        format!("rows that match the `where` of {}, which is about to be copied", table.name),
        "no such rows, because the source may not have them",
        Action::edit_job("set existing_table = \"sync\"")
            .note("In each table that is added to the job, this deletes the rows that the source lacks."),
    )
}

/// Returns the error for a differing row in a keyless table that has columns of its own.
pub(crate) fn irreplaceable_rows_error(table: &TableName) -> Error {
    confirmation_error(
        table,
        "differing rows without a key, whose replacement would discard the columns that only the target has",
        "a key, by which the rows can be updated in place",
        "First save the values of those columns.",
    )
}

/// Returns the error for a row outside the boundary that has the key of a source row.
pub(crate) fn taken_keys_error(table: &TableName) -> Error {
    confirmation_error(
        table,
        "rows outside the job's `where` that have the keys of source rows",
        "other keys in rows that the job may not have written",
        "To keep those rows, first change their keys.",
    )
}

/// Fails if `change` would damage a unique key that only the target has. `current` is the real definition.
pub(crate) fn require_intact_keys(
    table: &TableName,
    current: &TableDefinition,
    foreign: &ForeignParts,
    change: TableChange<'_>,
) -> Result<(), Error> {
    let Some(key) = foreign.broken_unique_key(current, change) else {
        return Ok(());
    };
    Err(Error::unsuitable(
        format!("table {table} on the target"),
        format!(
            "unique key `{}`, which only the target has, and which does not fit the source's new definition",
            key.name
        ),
        "no such key, because the job would change or replace it",
        Action::sql(format!(
            "ALTER TABLE {} DROP INDEX {}",
            quote::table(table),
            quote::identifier(&key.name)
        )),
    ))
}
