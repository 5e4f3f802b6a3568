//! Decides how an existing target table is made equal to its source, and brings its definition up to date
//! (docs/algorithms/resync.md#definition).
//!
//! It runs before the commit that marks the table for resynchronization, and can be repeated after a crash.

use mysql_async::prelude::Queryable;
use peer_replication::diagnostic::{Action, Disposition, Remedy};
use peer_replication::resync::definition::{alignment, defer_unique_keys, has_same_order};
use peer_replication::resync::ownership::{OtherWriters, OwnedRows, TableOwnership};
use peer_replication::stream::ExistingRowsAction;
use peer_schema::definition::{ChangeIntent, ColumnDefault, ColumnDefinition, DdlSession, TableChange, TableDefinition};
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::compatibility::key_difference;
use peer_schema::table::{Column, TableSchema};
use tracing::info;

use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::tables::shared::{SharedTableWriter, has_rows_where};
use crate::sink::tables::{counters, create, ddl_session};
use crate::source::chunks::chunk_reader::filter_sql;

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
    writers: OtherWriters,
    others: &[SharedTableWriter],
) -> Result<PreparedTable, Error> {
    let server = session.flavor().server();
    let name = table.target_name().clone();
    let current = inspect::definition(session, &name).await?.unwrap_or_default();
    if let Some(known) = known {
        require_no_marked_rows(session, known, table, &current).await?;
    }
    let was_staged = known.is_some_and(|known| known.state.is_staged);
    table.state.is_staged = false;
    table.state.is_resync_requested = false;
    table.choose_plain_columns(server);
    table.keep_plain_columns(known);
    table.keep_generated(&Column::all(&current));
    let on_target = table.live_target_definition().into_owned();
    let wanted = create::translated(&on_target, server);
    let given = known.map(|known| create::translated(&known.live_target_definition(), server));
    let all_given: Vec<_> = given.iter().chain([&wanted]).collect();
    let ownership = TableOwnership::new(table, writers, &current, &all_given);
    let shard = |other: &SharedTableWriter| create::translated(&other.table.live_target_definition(), server);
    let shards: Vec<_> = others.iter().map(shard).collect();
    // Another writer of the same rows may have added the column for the source.
    let part = known.map(|known| filter_sql(&known.owned_part(None))).transpose()?;
    let own_rows = match (writers, &ownership.rows) {
        (OtherWriters::None, _) => Some("TRUE"),
        (OtherWriters::DisjointShards, OwnedRows::All) => part.as_deref(),
        (OtherWriters::DisjointShards, OwnedRows::Matching(condition)) => Some(condition.as_str()),
        _ => None,
    };
    if let (Some(given), Some(own_rows), false) = (&given, own_rows, was_staged) {
        let is_claimed = |own: &&ColumnDefinition| {
            wanted.column(&own.name).is_some() && shards.iter().chain([given]).all(|table| table.column(&own.name).is_none())
        };
        for column in current.columns.iter().filter(is_claimed) {
            require_no_values(session, &name, own_rows, column).await?;
        }
    }
    if writers == OtherWriters::DisjointShards {
        let dropped = given
            .iter()
            .flat_map(|given| &given.columns)
            .map(|column| column.name.clone());
        table.state.retired_columns.extend(dropped);
        table.state.retired_columns.retain(|name| wanted.column(name).is_none());
    }
    let may_replace = ownership.is_sole_writer() && ownership.has_all_columns();

    let (before, mut after) = alignment(given.as_ref(), &wanted, &current, &ownership, &shards);
    let lacks_indexes = defer_unique_keys(&mut after, &current);
    let has_same_key = key_difference(&on_target, &current).is_none() && has_same_order(&on_target, &after);
    let refusal = if was_staged || may_replace && !has_same_key {
        None
    } else {
        let change = TableChange {
            before: &before,
            after: &after,
            intent: &ChangeIntent::default(),
        };
        let altering = async {
            let settings = DdlSession {
                sql_mode: ddl_session::resync_mode(&ownership),
                ..DdlSession::default()
            };
            ddl_session::alter_before_resync(session, &name, change, &current, &settings).await?;
            create::require_suitable(session, &on_target).await
        };
        match altering.await {
            Ok(()) => {
                if let Some(next) = wanted.counter {
                    counters::raise(session, &name, next).await?;
                }
                return Ok(PreparedTable {
                    is_new: false,
                    old_rows: ExistingRowsAction::Compared,
                    lacks_indexes,
                });
            }
            Err(error) if may_replace && error.disposition() == Disposition::Fatal && !error.is_missing_privilege() => {
                Some(error)
            }
            Err(mut error) => {
                if let Error::Unsuitable(refusal) = &mut error
                    && !may_replace
                {
                    refusal.fix = Action::manual("remove these differences with ALTER TABLE on the target")
                        .then(Remedy::ResyncKeepingPosition);
                }
                return Err(error);
            }
        }
    };
    info!(table = %name, ?refusal, "the table cannot be resynchronized in place, and is copied into a staging table");
    table.choose_plain_columns(server);
    table.keep_plain_columns(known);
    table.state.is_staged = true;
    if !was_staged {
        table.state.foreign_indexes = ownership.foreign_indexes;
    }
    Ok(PreparedTable {
        old_rows: ExistingRowsAction::Dropped,
        ..PreparedTable::default()
    })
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

/// Fails if a column that only the target had, and that the source has now too, holds values of its own in the rows that match `rows`.
async fn require_no_values(session: &mut Session, table: &TableName, rows: &str, column: &ColumnDefinition) -> Result<(), Error> {
    let name = quote::identifier(&column.name);
    let rows = format!("{} WHERE ({rows})", quote::table(table));
    // An earlier owner may have added the column, and crashed before its commit. All rows then have the same default.
    let first_value = format!("(SELECT {name} FROM {rows} LIMIT 1)");
    let filler = match column.default {
        _ if column.generated.is_some() => return Ok(()),
        Some(ColumnDefault::Literal(_)) => format!("DEFAULT({name})"),
        Some(ColumnDefault::Clock) => first_value,
        None if !column.is_nullable => first_value,
        _ => "NULL".to_owned(),
    };
    let sql = format!("SELECT 1 FROM {rows} AND NOT ({name} <=> {filler}) LIMIT 1");
    let searching = session.with_timeout(ddl_session::STATEMENT_TIMEOUT, "a search for values", async |conn| {
        conn.query_first::<u8, _>(sql).await
    });
    searching.await?.map_or(Ok(()), |_| {
        Err(Error::unsuitable(
            format!("table {table} on the target"),
            format!("values in column {name}, which the job did not create, but which the source now has too"),
            "no values that a resynchronization would overwrite",
            "rename or drop that column on the target",
        ))
    })
}
