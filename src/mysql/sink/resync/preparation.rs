//! Decides how an existing target table is made equal to its source, and brings its definition up to date
//! (docs/algorithms/resync.md#definition).
//!
//! It runs before the commit that marks the table for resynchronization, and can be repeated after a crash.

use tracing::info;

use crate::core::disposition::Disposition;
use crate::core::resync::definition::{alignment, defer_unique_keys, has_same_order};
use crate::core::resync::ownership::{OtherWriters, TableOwnership};
use crate::core::schema::change::{ChangeIntent, TableChange};
use crate::core::schema::session::DdlSession;
use crate::core::stream::progress::ExistingRowsAction;
use crate::core::table::compatibility::key_difference;
use crate::core::table::schema::{Column, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::schema::inspect;
use crate::mysql::session::Session;
use crate::mysql::sink::tables::{counters, create, ddl_session};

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
) -> Result<PreparedTable, Error> {
    let server = session.flavor().server();
    let name = table.target_name().clone();
    inspect::show_hidden_keys(session).await?;
    let current = inspect::definition(session, &name).await?.unwrap_or_default();
    let was_staged = known.is_some_and(|known| known.state.is_staged);
    table.state.is_staged = false;
    table.choose_plain_columns(server);
    table.keep_generated(&Column::all(&current));
    let on_target = table.live_target_definition().into_owned();
    let wanted = create::translated(&on_target, server);
    let given = known.map(|known| create::translated(&known.live_target_definition(), server));
    let all_given: Vec<_> = given.iter().chain([&wanted]).collect();
    let ownership = TableOwnership::new(table, writers, &current, &all_given);
    let may_replace = ownership.is_sole_writer() && ownership.has_all_columns();

    let (before, mut after) = alignment(given.as_ref(), &wanted, &current, &ownership);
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
            Err(error) => return Err(error),
        }
    };
    info!(table = %name, ?refusal, "the table cannot be resynchronized in place, and is copied into a staging table");
    table.choose_plain_columns(server);
    table.state.is_staged = true;
    if !was_staged {
        table.state.foreign_indexes = ownership.foreign_indexes;
    }
    Ok(PreparedTable {
        old_rows: ExistingRowsAction::Dropped,
        ..PreparedTable::default()
    })
}
