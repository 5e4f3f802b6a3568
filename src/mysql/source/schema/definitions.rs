//! Definitions of tables together with the executed set that they belong to: a statement in the set is in them, one that is not in
//! the set is not.
//!
//! Used by `mysql::stages::source_start` for all tables of a job, by `mysql::stages::ddl_item` and `mysql::stages::scope_lookup` for those that come later. No lock is held meanwhile, as users
//! would wait for it: what changed while the definitions were read is in the binlog, and is read again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::core::job::spec::JobSpec;
use crate::core::job::status::TablesRead;
use crate::core::scope::selection::{Chosen, EmptyRules};
use crate::core::sql::token::{Escapes, SqlToken, tokens};
use crate::core::stream::gtid_set::GtidSet;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::heartbeat;
use crate::mysql::source::schema::inspect;
use crate::mysql::source::schema::schema_changes::SchemaChanges;
use crate::mysql::source::schema::tables;

/// How long tables may go on changing, or be locked by a change that is not finished, before the job gives up and tries again later.
const PATIENCE: Duration = Duration::from_secs(60);
/// Before what changed is read again.
const PAUSE: Duration = Duration::from_millis(10);

/// Tables that are read together. What a statement changes meanwhile is not lost with the others.
const TABLES_AT_ONCE: usize = 100;

#[derive(Clone, Debug)]
pub struct Definitions {
    /// The tables, in the order of the choice, each with its way to the target.
    pub tables: Vec<TableSchema>,
    /// Everything the source had executed.
    pub executed: GtidSet,
}

/// All tables of a job. `tables_read` learns how many of them are read, each time that some more are.
///
/// # Errors
/// As `tables::mapped`; also when statements of the source change them for longer than a minute.
pub async fn of_job(
    session: &mut Session,
    spec: &JobSpec,
    tables_read: &watch::Sender<Option<TablesRead>>,
) -> Result<Definitions, Error> {
    let mut reader = DefinitionReader::from_now(session).await?;
    reader.tables_read = tables_read.clone();
    let definitions = reader.read(session, spec, Which::All).await?;
    tables::check_cascades(session, spec, &definitions.tables).await?;
    Ok(definitions)
}

/// One table; it has no definition when it is not there, or not of the job.
///
/// # Errors
/// As `of_job`.
pub async fn of_table(session: &mut Session, spec: &JobSpec, table: &TableName) -> Result<Definitions, Error> {
    let mut reader = DefinitionReader::from_now(session).await?;
    reader.read(session, spec, Which::One(table)).await
}

#[derive(Clone, Copy, Debug)]
pub enum Which<'a> {
    All,
    /// This one, if it chooses it and it is there.
    One(&'a TableName),
    /// Those of these that it chooses and that are there.
    Some(&'a [TableName]),
}

/// Reads definitions. What it has read it reads again only when a statement may have changed it meanwhile, so a second call takes a moment.
#[derive(Debug)]
pub struct DefinitionReader {
    changes: SchemaChanges,
    known: BTreeMap<TableName, TableSchema>,
    /// Learns how many tables are read, each time that some more are.
    tables_read: watch::Sender<Option<TablesRead>>,
}

impl DefinitionReader {
    /// A reader that knows nothing yet.
    ///
    /// # Errors
    /// The server has no binlog, or the account may not see it.
    pub async fn from_now(session: &mut Session) -> Result<Self, Error> {
        Ok(Self {
            changes: SchemaChanges::from_now(session).await?,
            known: BTreeMap::new(),
            tables_read: watch::Sender::default(),
        })
    }

    /// Reads the definitions as they are now.
    ///
    /// # Errors
    /// As `of_job`.
    pub async fn read(&mut self, session: &mut Session, spec: &JobSpec, which: Which<'_>) -> Result<Definitions, Error> {
        let Self {
            changes,
            known,
            tables_read,
        } = self;
        let mut deadline = None;
        loop {
            let chosen = choice(session, spec, which).await?;
            let reading = read_missing(session, spec, &chosen, known, tables_read).await;
            // The first reading takes as long as the job has tables; only what changes meanwhile is read again.
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + PATIENCE);
            let executed = heartbeat::read(session).await?.executed;
            // Whatever is in the set is visible by now: a table that it made, and one that it dropped.
            let is_same_choice = choice(session, spec, which).await? == chosen;
            let statements = changes.next(session).await?;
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
                    return Err(Error::TimedOut {
                        address: session.address().to_owned(),
                        operation: "a moment in which no statement changes the definitions of the job's tables",
                        limit: PATIENCE,
                    });
                }
                _ => sleep(PAUSE).await,
            }
        }
    }
}

async fn choice(session: &mut Session, spec: &JobSpec, which: Which<'_>) -> Result<Vec<Chosen>, Error> {
    let only = match which {
        Which::One(table) => return Ok(tables::chosen_one(session, spec, table).await?.into_iter().collect()),
        Which::All => None,
        Which::Some(tables) => Some(inspect::collations(session, tables).await?),
    };
    let mut chosen = tables::chosen(session, spec, EmptyRules::Accepted)
        .await?
        .map_err(tables::first)?;
    chosen.retain(|chosen| only.as_ref().is_none_or(|only| only.contains_key(&chosen.name)));
    Ok(chosen)
}

/// Reads the definitions of those tables that are not known.
async fn read_missing(
    session: &mut Session,
    spec: &JobSpec,
    chosen: &[Chosen],
    known: &mut BTreeMap<TableName, TableSchema>,
    tables_read: &watch::Sender<Option<TablesRead>>,
) -> Result<(), Error> {
    let is_missing = |chosen: &&Chosen| !known.contains_key(&chosen.name);
    let missing: Vec<Chosen> = chosen.iter().filter(is_missing).cloned().collect();
    for some in missing.chunks(TABLES_AT_ONCE) {
        tables_read.send_replace(Some(TablesRead {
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

/// Waits for a statement that changes the table and is in the binlog already: the server lets nobody read the table before that
/// statement is visible. One that takes long is a lock conflict.
async fn await_changes(session: &mut Session, table: &TableName) -> Result<(), Error> {
    match session
        .execute(format!("SELECT 1 FROM {} LIMIT 0", quote::table(table)))
        .await
    {
        Err(error) if error.is_lock_conflict() || error.is_connection_gone() => Err(error),
        // Its columns would not be there, with a statement that makes no sense in their place.
        Err(error) if error.is_missing_right() => Err(error.about_table(table)),
        // What else is wrong with the table shows when its definition is read, in better words.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The table and those that its foreign keys name: their renaming changes its definition.
fn names_in(table: &TableSchema) -> BTreeSet<TableName> {
    let tokens = tokens(&table.create_sql, Escapes::Strings);
    let name = |at: usize| tokens.get(at).and_then(SqlToken::any_name).map(str::to_owned);
    let referenced = |(at, token): (usize, &SqlToken)| {
        let first = token.is_word("references").then(|| name(at + 1))??;
        let is_qualified = tokens.get(at + 2) == Some(&SqlToken::Other('.'));
        Some(match is_qualified.then(|| name(at + 3)).flatten() {
            Some(table) => TableName { schema: first, table },
            None => TableName {
                schema: table.name.schema.clone(),
                table: first,
            },
        })
    };
    let referenced = tokens.iter().enumerate().filter_map(referenced);
    referenced.chain([table.name.clone()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;
    use crate::core::table::schema::ColumnKind;

    #[test]
    fn a_table_depends_on_those_that_its_foreign_keys_name() {
        let child = TableSchema {
            create_sql: "CREATE TABLE `t` (`references` int, CONSTRAINT `a` FOREIGN KEY (`x`) REFERENCES `p` (`id`), \
                         CONSTRAINT `b` FOREIGN KEY (`y`) REFERENCES `other`.`q` (`id`))"
                .into(),
            ..table_of(vec![ColumnKind::Year], 1)
        };
        let names: Vec<String> = names_in(&child).iter().map(ToString::to_string).collect();
        let own = child.name.to_string();
        for name in [own.as_str(), &format!("{}.p", child.name.schema), "other.q"] {
            assert!(names.iter().any(|found| found == name), "{name} is not in {names:?}");
        }
    }
}
