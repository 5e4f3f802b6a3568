//! Runs the steps of a plan. It decides nothing: a step's variant and fields say everything that happens.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::{BoxFuture, try_join_all};
use itertools::Itertools;
use peer_replication::ddl::takeover::JournalEntry;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::planner::{Expectation, Notice, Step, TargetFacts};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::TargetTable;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::error::Error;
use crate::meta::object_lock::ObjectLock;
use crate::meta::object_store;
use crate::schema::base_table::write_lock;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::committer::Committer;
use crate::sink::ddl::rebuilt_table::RebuiltTable;
use crate::sink::ddl::{emptying, foreign_keys, staging};
use crate::sink::owner::Owner;
use crate::sink::ownership::journal::{self, Marker};
use crate::sink::ownership::notices;
use crate::sink::tables::{counters, create, ddl_session};

/// Maximum number of sessions that create tables at once. Most of the time of a CREATE TABLE is spent waiting for the disk.
const CREATING_SESSIONS: usize = 4;
/// Number of tables for which another session pays off.
const TABLES_PER_SESSION: usize = 8;

#[derive(Debug)]
pub(super) struct Executor {
    session: Session,
    /// The user locks that steps have taken, once for each time.
    locks: Vec<String>,
    /// Counts the tables that `Step::CreateInParallel` has created.
    pub created: Arc<AtomicUsize>,
    /// Makes `Step::Empty` end early.
    pub stop: CancellationToken,
}

impl Executor {
    pub(super) async fn open(owner: &mut Owner) -> Result<Self, Error> {
        Ok(Self {
            session: owner.connect_for_schema_change().await?,
            locks: Vec::new(),
            created: Arc::default(),
            stop: CancellationToken::new(),
        })
    }

    pub(super) fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    pub(super) fn into_session(self) -> Session {
        self.session
    }

    /// Runs a step without a time limit.
    pub(super) async fn execute(&mut self, step: &Step, committer: &mut Committer, facts: &mut TargetFacts) -> Result<(), Error> {
        let owner = committer.owner();
        let (meta, job, epoch) = (&owner.meta().clone(), &owner.job().clone(), owner.epoch());
        let session = &mut self.session;
        if matches!(step, Step::DropViews(_) | Step::SetCollation { .. }) {
            self.locks.push(ObjectLock::Schemas.name(meta.schema(), &job.name));
        }
        let work: BoxFuture<'_, Result<(), Error>> = match step {
            Step::RecordIntent { entry, renames } => {
                if *renames {
                    Marker::new(meta, job).create(session).await?;
                }
                return write_journal(committer, entry).await;
            }
            Step::CreateInParallel(tables) => return create_in_parallel(tables, committer, &self.created, facts).await,
            Step::Empty(table) => return emptying::empty(table, committer, &self.stop).await,
            Step::Notify { notice, tables } => Box::pin(notices::record(*notice, session, meta, tables)),
            Step::ForgetSharing(table) => Box::pin(notices::delete(Notice::SharedTable, session, meta, job, epoch, table)),
            Step::DropViews(names) => Box::pin(object_store::drop_replaced_views(session, meta.schema(), &job.name, names)),
            Step::CreateSchema { table, collation } => Box::pin(async {
                let created = create::ensure_schema(session, &table.schema, collation.as_deref()).await;
                created.map_err(|error| error.with_table(table))
            }),
            Step::SetCollation { schema, collation } => Box::pin(async {
                object_store::discard_saved_collation(session, meta.schema(), &job.name, schema).await?;
                create::set_collation(session, schema, collation).await
            }),
            Step::CreateTable { table, related } => Box::pin(create::create_table(session, table, related)),
            Step::CreateStagingTable {
                table,
                foreign_indexes,
                related,
            } => Box::pin(staging::create(session, table, foreign_indexes, related)),
            Step::Alter(alteration) => Box::pin(ddl_session::apply(session, alteration)),
            Step::SwapRebuiltTable(alteration) => Box::pin(async { RebuiltTable::new(alteration).swap(session).await }),
            Step::Expect { table, expectation } => Box::pin(expect(session, table, expectation)),
            Step::RaiseCounter { table, next } => Box::pin(counters::raise(session, table, *next)),
            Step::ExchangePartition { table, partition, with } => Box::pin(exchange_partition(session, table, partition, with)),
            Step::Rename(pairs) => Box::pin(async {
                let tables = pairs.iter().flat_map(|(from, to)| [from, to]).collect_vec();
                ddl_session::statement(session, &Marker::new(meta, job).rename_statement(pairs), &tables).await
            }),
            Step::ReleaseConstraints { table, only } => Box::pin(staging::release_constraints(session, table, only.as_deref())),
            Step::RestoreForeignKey { table, key } => Box::pin(foreign_keys::replace(session, table, &key.name, Some(key))),
            Step::RepointForeignKey { table, old, new } => Box::pin(foreign_keys::repoint(session, table, old, new.as_deref())),
            Step::UpdateReferences {
                parent,
                replacement,
                children,
            } => Box::pin(foreign_keys::update_referenced_columns(
                session,
                children,
                parent,
                replacement,
            )),
            Step::SwapStagingTable { table, guard } => Box::pin(staging::swap(session, meta, table, guard.as_deref())),
            Step::DropStagingTable(table) => Box::pin(staging::abandon(session, meta, table)),
            Step::RestoreConstraints(table) => Box::pin(staging::restore_constraints(session, table)),
            Step::DropTable(table) => Box::pin(create::drop_table(session, meta, table)),
            Step::Truncate(table) => Box::pin(async move {
                ddl_session::statement(session, &format!("TRUNCATE TABLE {}", quote::table(table)), &[table]).await
            }),
            Step::DeleteRows { table, rows } => {
                let sql = format!("DELETE FROM {} WHERE {}", quote::table(table), rows.sql());
                Box::pin(change_rows(session, table, sql))
            }
            Step::MarkRows {
                table,
                rows,
                columns,
                preserved,
                time_us,
            } => {
                let time = format!("FROM_UNIXTIME({}.{:06})", time_us / 1_000_000, time_us % 1_000_000);
                let marks = columns.iter().map(|column| format!("{} = {time}", quote::identifier(column)));
                let kept = preserved.iter().map(|column| format!("{0} = {0}", quote::identifier(column)));
                let sql = format!(
                    "UPDATE {} SET {} WHERE {}",
                    quote::table(table),
                    marks.chain(kept).join(", "),
                    rows.sql()
                );
                Box::pin(change_rows(session, table, sql))
            }
        };
        committer.with_heartbeats(work).await?
    }

    /// Releases the steps' user locks and `other_locks`, and leaves the session to the next schema change.
    pub(super) async fn close(mut self, committer: &mut Committer, other_locks: Vec<String>) -> Result<(), Error> {
        // A copy needs its connections for the rows.
        if !committer.committed().get().is_copied() {
            return committer.owner().close_session(self.session).await;
        }
        let locks = self.locks.iter().chain(&other_locks);
        let releases = locks.map(|name| format!("RELEASE_LOCK({})", quote::text(name))).join(", ");
        if !releases.is_empty() {
            self.session.execute(format!("DO {releases}")).await?;
        }
        committer.owner().keep_for_schema_change(self.session);
        Ok(())
    }
}

pub(super) async fn write_journal(committer: &mut Committer, entry: &JournalEntry) -> Result<(), Error> {
    let next = committer.committed().next();
    let owner = committer.owner();
    let statements = journal::intent_statements(owner.meta(), owner.job(), next.seq, entry);
    committer.commit(&statements, next, 0).await.map(drop)
}

async fn expect(session: &mut Session, table: &TableName, expectation: &Expectation) -> Result<(), Error> {
    let found = inspect::definition(session, table).await?.unwrap_or_default();
    let checked = expectation.check(table, &found, session.flavor().server());
    for difference in checked.map_err(Error::stopped)? {
        warn!(%table, difference = %Redactable::sensitive(difference), "the target's definition is not the expected one");
    }
    Ok(())
}

async fn exchange_partition(session: &mut Session, table: &TableName, partition: &str, with: &TableName) -> Result<(), Error> {
    // The source may hold rows in the partition that do not belong there.
    let validation = if session.flavor().server().has_unvalidated_exchange() {
        " WITHOUT VALIDATION"
    } else {
        ""
    };
    let sql = format!(
        "ALTER TABLE {} EXCHANGE PARTITION {} WITH TABLE {}{validation}",
        quote::table(table),
        quote::identifier(partition),
        quote::table(with)
    );
    ddl_session::statement(session, &sql, &[table, with]).await
}

async fn change_rows(session: &mut Session, table: &TableName, sql: String) -> Result<(), Error> {
    session.execute(format!("START TRANSACTION; {}", write_lock(table))).await?;
    ddl_session::statement(session, &sql, &[table]).await?;
    session.execute("COMMIT").await.map(drop)
}

/// Records each success in `facts`. A later plan deals with the other tables.
async fn create_in_parallel(
    tables: &[TargetTable],
    committer: &mut Committer,
    created: &AtomicUsize,
    facts: &mut TargetFacts,
) -> Result<(), Error> {
    let mut sessions = Vec::new();
    for _ in 0..CREATING_SESSIONS.min(tables.len() / TABLES_PER_SESSION) {
        match committer.owner().connect_for_ddl().await {
            Ok(session) => sessions.push(session),
            Err(error) if error.server_code().is_some() => break,
            Err(error) => return Err(error),
        }
    }
    let next = AtomicUsize::new(0);
    let creating = sessions
        .iter_mut()
        .map(|session| create_until_done(session, tables, &next, created));
    for table in committer
        .with_heartbeats(try_join_all(creating))
        .await??
        .into_iter()
        .flatten()
    {
        facts.table_mut(table).is_created = true;
    }
    for session in sessions {
        committer.owner().close_session(session).await?;
    }
    Ok(())
}

/// Takes tables by the shared index `next`, and returns those that were created.
async fn create_until_done<'a>(
    session: &mut Session,
    tables: &'a [TargetTable],
    next: &AtomicUsize,
    created: &AtomicUsize,
) -> Result<Vec<&'a TableName>, Error> {
    let mut new = Vec::new();
    while let Some(table) = tables.get(next.fetch_add(1, Ordering::Relaxed)) {
        match create::create_table(session, table, &[]).await {
            Ok(()) => {
                new.push(&table.name);
                created.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) if error.is_connection_gone() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(new)
}
