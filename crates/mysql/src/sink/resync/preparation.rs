//! Decides how an existing target table is made equal to its source, and brings its definition up to date
//! (docs/algorithms/resync.md#definition).
//!
//! It runs before the commit that marks the table for resynchronization, and can be repeated after a crash.

use peer_replication::contract::{
    ExpectedTable, ForeignParts, Occupancy, Reaction, Reconciliation, TableEvent, Tenancy, has_key_of, missed_key_event,
    owned_rows, surplus_reaction,
};
use peer_replication::ddl::DdlPolicy;
use peer_replication::diagnostic::{Action, Disposition, Remedy};
use peer_replication::resync::definition::{defer_unique_keys, has_same_order, protected_columns, restrict_to_policy};
use peer_replication::stream::ExistingRowsAction;
use peer_schema::definition::{DdlSession, ServerVersion, TableDefinition};
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::sql::name::has_name;
use peer_schema::table::compatibility::key_difference;
use peer_schema::table::{Column, RowProvenance, TableSchema, TargetRole};
use tracing::info;

use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::tables::shared::{SharedTableWriter, has_rows_where};
use crate::sink::tables::{contracts, counters, create, ddl_session};

/// A table of the target before its copy.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PreparedTable {
    /// The table was just created, and will be copied.
    pub is_new: bool,
    pub old_rows: ExistingRowsAction,
    /// Whether unique keys must be added after the last chunk.
    pub lacks_indexes: bool,
}

/// Prepares the existing target table of `table`, and updates `table.state`. `known` is the definition that the job had for it.
///
/// # Errors
/// The table cannot be altered to store the source's rows, and replacing it would discard what the job does not own.
pub(crate) async fn prepare(
    session: &mut Session,
    known: Option<&TableSchema>,
    table: &mut TableSchema,
    others: &[SharedTableWriter],
    policy: &DdlPolicy,
) -> Result<PreparedTable, Error> {
    let server = session.flavor().server();
    let name = table.target_name().clone();
    let current = inspect::definition(session, &name).await?.unwrap_or_default();
    if let Some(known) = known {
        require_no_marked_rows(session, known, table, &current).await?;
    }
    let was_staged = known.is_some_and(|known| known.state.is_staged);
    table.state.is_staged = false;
    table.state.resync_command = None;
    table.choose_plain_columns(server);
    table.keep_plain_columns(known);
    table.keep_generated(&Column::all(&current));
    let on_target = table.live_target_definition().into_owned();
    if was_staged {
        return Ok(stage(known, table, server));
    }
    let mut wanted = create::translated(&on_target, server);
    let mut recorded = known.map(|known| create::translated(&known.live_target_definition(), server));
    if let Some(recorded) = &mut recorded {
        restrict_to_policy(recorded, &mut wanted, &current, policy);
    }
    let protected = known.map(|known| protected_columns(known, table, policy)).unwrap_or_default();
    let foreign = ForeignParts::new(table, &current, &recorded.iter().chain([&wanted]).collect::<Vec<_>>());
    let tenancy = Tenancy::new(
        table,
        contracts::tenancy(session, known.unwrap_or(table), others).await?.occupancy,
    );
    let key_event = known.and_then(|known| missed_key_event(&known.live_target_definition(), &on_target));
    let is_rewritten = key_event == Some(TableEvent::RewriteKey);
    let other_key = key_difference(&on_target, &current)
        .or_else(|| (is_rewritten && !has_key_of(&current, &wanted)).then(|| "a key that the source has since changed".into()))
        .or_else(|| {
            // The default of the new column would put the other rows within the boundary.
            let is_unbounded = tenancy.occupancy != Occupancy::Exclusive && owned_rows(table, &current, [].iter()).is_none();
            is_unbounded.then(|| "no column by which to recognize the job's rows".into())
        });
    let on_new_key = tenancy.decide(key_event.unwrap_or(TableEvent::RedefineKey));
    if let (Some(difference), Reaction::Stop) = (&other_key, on_new_key) {
        let found = format!("{difference}, while {}", contracts::describe(table, others));
        return Err(Error::unsuitable(
            format!("table {name} on the target"),
            found,
            "the source's key",
            contracts::set_aside(table, others),
        ));
    }
    let reconciliation = Reconciliation {
        tenancy,
        current: &current,
        recorded: recorded.as_ref(),
        wanted: &wanted,
        intent: None,
        shards: &contracts::other_shards(others, server),
        retired_columns: &table.contract().history().retired_columns.clone(),
        protected_columns: &protected,
        may_narrow: false,
    };
    let mut expected = reconciliation
        .expected()
        .map_err(|conflict| contracts::column_conflict_error(table, others, &current, &conflict))?;
    contracts::require_intact_keys(&name, &current, &foreign, expected.change())?;
    if let Some(known) = known {
        require_unused_columns(session, known, &current, &expected.claimed_columns).await?;
    }
    table.amend_contract(|history| history.retired_columns.clone_from(&expected.retired_columns));
    table.state.foreign_indexes = foreign.indexes;
    table.state.replaced_rows = known.unwrap_or(table).contract().widest_boundary();
    let may_replace = tenancy.decide(TableEvent::RewriteKey) == Reaction::Stage
        && surplus_reaction(table) == Reaction::Apply
        && foreign.lost_by_staging.is_none()
        && protected.is_empty();
    if may_replace && (is_rewritten || other_key.is_some() || !has_same_order(&on_target, &expected.after)) {
        return Ok(stage(known, table, server));
    }
    let lacks_indexes = defer_unique_keys(&mut expected.after, &current);
    match alter(session, &on_target, &expected, ddl_session::resync_mode(table, tenancy)).await {
        Ok(()) => {}
        Err(error) if error.disposition() != Disposition::Fatal || error.is_missing_privilege() => return Err(error),
        Err(error) if may_replace => {
            info!(table = %name, %error, "the table cannot be altered");
            return Ok(stage(known, table, server));
        }
        Err(Error::Unsuitable(mut refusal)) => {
            refusal.fix =
                Action::manual("remove these differences with ALTER TABLE on the target").then(Remedy::ResyncKeepingPosition);
            return Err(Error::Unsuitable(refusal));
        }
        Err(error) => return Err(error),
    }
    if let Some(next) = wanted.counter {
        counters::raise(session, &name, next).await?;
    }
    Ok(PreparedTable {
        is_new: false,
        old_rows: ExistingRowsAction::Compared,
        lacks_indexes,
    })
}

/// Lets the table of other shards accept the rows of the new shard `table` too. Does nothing if it already does, or does not exist.
pub(crate) async fn admit_shard(session: &mut Session, table: &TableSchema, others: &[SharedTableWriter]) -> Result<(), Error> {
    let on_target = table.live_target_definition();
    let Some(current) = inspect::definition(session, &on_target.name).await? else {
        return Ok(());
    };
    if key_difference(&on_target, &current).is_some() || create::differences(session, &on_target).await?.is_empty() {
        return Ok(());
    }
    let server = session.flavor().server();
    let reconciliation = Reconciliation {
        tenancy: contracts::recorded_tenancy(table, others),
        current: &current,
        recorded: None,
        wanted: &create::translated(&on_target, server),
        intent: None,
        shards: &contracts::other_shards(others, server),
        retired_columns: &[],
        protected_columns: &[],
        may_narrow: false,
    };
    let expected = reconciliation
        .expected()
        .map_err(|conflict| contracts::column_conflict_error(table, others, &current, &conflict))?;
    alter(session, &on_target, &expected, ddl_session::LOSSLESS_MODE).await
}

async fn alter(session: &mut Session, on_target: &TableSchema, expected: &ExpectedTable, sql_mode: u64) -> Result<(), Error> {
    let settings = DdlSession {
        sql_mode,
        ..DdlSession::default()
    };
    ddl_session::alter_before_resync(session, &on_target.name, expected.change(), &expected.before, &settings).await?;
    create::require_suitable(session, on_target).await
}

fn stage(known: Option<&TableSchema>, table: &mut TableSchema, server: ServerVersion) -> PreparedTable {
    info!(table = %table.target_name(), "the table cannot be resynchronized in place, and is copied into a staging table");
    table.choose_plain_columns(server);
    table.keep_plain_columns(known);
    table.state.is_staged = true;
    PreparedTable {
        old_rows: ExistingRowsAction::Dropped,
        ..PreparedTable::default()
    }
}

/// Fails if a resynchronization would overwrite values in `claimed`, the columns that only the target had.
async fn require_unused_columns(
    session: &mut Session,
    known: &TableSchema,
    current: &TableDefinition,
    claimed: &[String],
) -> Result<(), Error> {
    // Another writer of the same rows may have added the column for the source.
    if known.contract().target() == TargetRole::Active || known.contract().history().provenance == RowProvenance::Mixed {
        return Ok(());
    }
    for column in current.columns.iter().filter(|column| has_name(claimed, &column.name)) {
        if contracts::has_written_values(session, known, current, column).await? {
            return Err(Error::unsuitable(
                format!("table {} on the target", known.target_name()),
                format!(
                    "values in column {}, which the job did not create, but which the source now has too",
                    quote::identifier(&column.name)
                ),
                "no values that a resynchronization would overwrite",
                "rename or drop that column on the target",
            ));
        }
    }
    Ok(())
}

/// Fails if the table has rows that are marked as deleted in a column that its new rule does not use. They would count as surplus.
async fn require_no_marked_rows(
    session: &mut Session,
    known: &TableSchema,
    table: &TableSchema,
    current: &TableDefinition,
) -> Result<(), Error> {
    let old = known.transforms().deleted_at().filter(|old| current.column(old).is_some());
    let Some(old) = old.filter(|old| table.transforms().deleted_at() != Some(old)) else {
        return Ok(());
    };
    let marked = format!("{} IS NOT NULL", quote::identifier(old));
    let origin = known.transforms().origin_filter();
    let origin = origin.and_then(|filter| RowFilter::new(&filter, &known.on_target()).ok());
    let own = origin.map_or_else(|| "TRUE".to_owned(), |filter| filter.sql());
    if !has_rows_where(session, table.target_name(), &format!("{marked} AND {own}")).await? {
        return Ok(());
    }
    Err(Error::unsuitable(
        format!("table {} on the target", table.target_name()),
        format!("rows that are marked as deleted in `{old}`, which the job's `on_delete` no longer uses"),
        "no rows that a resynchronization would remove from the archive",
        Action::edit_job(format!("restore `on_delete`, so that the rows with {marked} are kept")),
    ))
}
