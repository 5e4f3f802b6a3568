//! Reads table definitions together with the matching executed GTID set: the definitions reflect exactly the statements in the
//! set.
//!
//! `stages::source_start` uses this for all tables of a job, and `stages::ddl_item` and
//! `stages::scope_lookup` for tables that join later. No lock is held, because applications would wait for it. Instead,
//! the binlog shows which definitions changed during the read, and those are read again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use peer_replication::job::{DefinitionProgress, JobSpec};
use peer_replication::scope::SelectedTable;
use peer_replication::stream::{BinlogPosition, PositionForm, TransactionSet};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::source::binlog::{logged_ddl, positions};
use crate::source::tables;

/// Maximum time to wait for the tables to stop changing, or for a running schema change to release them. After that, the job
/// gives up and retries later.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before changed definitions are read again.
const DELAY: Duration = Duration::from_millis(10);

/// Number of tables per batch. Reading in batches keeps one concurrent schema change from invalidating the reads of all tables.
const TABLES_PER_BATCH: usize = 100;

#[derive(Clone, Debug)]
pub struct Definitions {
    /// The tables in the order of selection, each with its mapping to the target.
    pub tables: Vec<SourceTable>,
    /// The source's executed GTID set. The definitions reflect exactly the schema changes in this set.
    pub executed: TransactionSet,
}

/// Reads all tables of a job. `tables_read` is updated with the number of tables read so far.
///
/// # Errors
/// Same as `tables::mapped`, or schema changes on the source keep altering the tables for more than a minute.
pub async fn read_all(
    session: &mut Session,
    spec: &JobSpec,
    tables_read: &watch::Sender<Option<DefinitionProgress>>,
) -> Result<Definitions, Error> {
    let form = positions::preferred_form(session).await?;
    let mut reader = DefinitionReader::from_now(session, form).await?;
    reader.tables_read = tables_read.clone();
    let definitions = reader.read(session, spec, TableSubset::All).await?;
    tables::check_cascades(session, spec, &definitions.tables).await?;
    Ok(definitions)
}

/// Reads the definition of one table. The result has no tables if the table does not exist or is not in the job.
///
/// # Errors
/// Same as `read_all`.
pub(crate) async fn read_one(
    session: &mut Session,
    spec: &JobSpec,
    table: &TableName,
    form: PositionForm,
) -> Result<Definitions, Error> {
    let mut reader = DefinitionReader::from_now(session, form).await?;
    reader.read(session, spec, TableSubset::One(table)).await
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum TableSubset<'a> {
    All,
    /// This table, if the job selects it and it exists.
    One(&'a TableName),
    /// The listed tables, except any that the job does not select or that do not exist.
    Some(&'a [TableName]),
}

/// Reads and caches table definitions. A definition is reread only if a statement may have changed it, so later calls are fast.
#[derive(Debug)]
pub(crate) struct DefinitionReader {
    form: PositionForm,
    /// The end of the part of the binary log that was searched for changes to `known`.
    checked_until: BinlogPosition,
    known: BTreeMap<TableName, SourceTable>,
    /// Receives the number of tables read so far.
    tables_read: watch::Sender<Option<DefinitionProgress>>,
}

impl DefinitionReader {
    /// Creates a reader with no cached definitions, starting at the current binlog position.
    ///
    /// # Errors
    /// The server has no binlog, or the account may not see it.
    pub(crate) async fn from_now(session: &mut Session, form: PositionForm) -> Result<Self, Error> {
        Ok(Self {
            form,
            checked_until: positions::binlog_end(session).await?,
            known: BTreeMap::new(),
            tables_read: watch::Sender::default(),
        })
    }

    /// Reads the definitions as they are now.
    ///
    /// # Errors
    /// Same as `read_all`.
    pub(crate) async fn read(
        &mut self,
        session: &mut Session,
        spec: &JobSpec,
        which: TableSubset<'_>,
    ) -> Result<Definitions, Error> {
        let Self {
            form,
            checked_until,
            known,
            tables_read,
        } = self;
        let mut deadline = None;
        loop {
            let chosen = choice(session, spec, which).await?;
            let reading = read_missing(session, spec, &chosen, known, tables_read).await;
            // Start the deadline after the first pass, whose duration grows with the number of tables. Later passes read only
            // what changed.
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_TIMEOUT);
            let executed = positions::executed(session, *form).await?;
            positions::require_visible(session, &executed).await?;
            // Every transaction in the set is visible by now, including those that created or dropped a table.
            let is_same_choice = choice(session, spec, which).await? == chosen;
            let end = positions::binlog_end(session).await?;
            let statements = logged_ddl::between(session, checked_until, &end, &TransactionSet::default()).await?;
            *checked_until = end;
            let is_quiet = is_same_choice && statements.as_ref().is_some_and(Vec::is_empty);
            match statements {
                Some(statements) => {
                    known.retain(|_, table| !statements.iter().any(|statement| statement.may_change(&names_in(table))));
                }
                None => known.clear(),
            }
            match reading {
                Err(error) if is_quiet && !error.is_lock_conflict() || Instant::now() >= deadline => return Err(error),
                Ok(()) if is_same_choice && chosen.iter().all(|chosen| known.contains_key(&chosen.name)) => {
                    let tables = chosen.iter().filter_map(|chosen| known.get(&chosen.name)).cloned().collect();
                    return Ok(Definitions { tables, executed });
                }
                Ok(()) if Instant::now() >= deadline => {
                    return Err(Error::timed_out(
                        session.address(),
                        "waiting until no schema change is running on the job's tables",
                        WAIT_TIMEOUT,
                    ));
                }
                _ => sleep(DELAY).await,
            }
        }
    }
}

async fn choice(session: &mut Session, spec: &JobSpec, which: TableSubset<'_>) -> Result<Vec<SelectedTable>, Error> {
    let only = match which {
        TableSubset::One(table) => return Ok(tables::selected_table(session, spec, table).await?.into_iter().collect()),
        TableSubset::All => None,
        TableSubset::Some(tables) => Some(inspect::collations(session, tables).await?),
    };
    let mut chosen = tables::chosen(session, spec).await?.map_err(tables::first)?;
    chosen.retain(|chosen| only.as_ref().is_none_or(|only| only.contains_key(&chosen.name)));
    Ok(chosen)
}

/// Reads the table definitions that are not cached yet.
async fn read_missing(
    session: &mut Session,
    spec: &JobSpec,
    chosen: &[SelectedTable],
    known: &mut BTreeMap<TableName, SourceTable>,
    tables_read: &watch::Sender<Option<DefinitionProgress>>,
) -> Result<(), Error> {
    let is_missing = |chosen: &&SelectedTable| !known.contains_key(&chosen.name);
    let missing: Vec<SelectedTable> = chosen.iter().filter(is_missing).cloned().collect();
    for some in missing.chunks(TABLES_PER_BATCH) {
        tables_read.send_replace(Some(DefinitionProgress {
            read: known.len() as u64,
            tables: chosen.len() as u64,
        }));
        for chosen in some {
            await_changes(session, &chosen.name).await?;
        }
        let tables = tables::definitions_of(session, spec, some).await?;
        known.extend(
            tables
                .map_err(tables::first)?
                .into_iter()
                .map(|table| (table.name.clone(), table)),
        );
    }
    Ok(())
}

/// Waits until any schema change to the table that is already in the binlog becomes visible. This works because the server blocks
/// reads of the table until then. If the wait is too long, it fails with a lock conflict.
async fn await_changes(session: &mut Session, table: &TableName) -> Result<(), Error> {
    let sql = format!("SELECT 1 FROM {} LIMIT 0", quote::base_table(table));
    match session.execute(sql).await {
        Err(error) if error.is_lock_conflict() || error.is_connection_gone() => Err(error),
        // Fail on a missing privilege. Otherwise the table would appear to have no columns and a meaningless definition.
        Err(error) if error.is_missing_privilege() => Err(error.with_table(table)),
        // Any other problem with the table is reported, with a better message, when its definition is read.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns the names of the table and of the parent tables that its foreign keys reference. Renaming any of these tables changes
/// the table's definition.
fn names_in(table: &SourceTable) -> BTreeSet<TableName> {
    table.definition.parents().into_iter().chain([&table.name]).cloned().collect()
}
