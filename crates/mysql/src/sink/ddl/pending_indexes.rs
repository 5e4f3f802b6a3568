//! Defers the plain secondary indexes of a table until all its rows are copied, and then builds them together. The new unique
//! keys of a resynchronized table are built in the same way.
//!
//! Owned by `target`. A table is created with all its indexes. Before any index is dropped, the job's progress marks the table as
//! possibly lacking indexes. The mark stays until an ALTER TABLE has restored them all. The table's definition shows which
//! indexes are missing, so after a crash the next owner builds the rest. The ALTER runs online, in its own registered session. If
//! the server cannot build the indexes online, the ALTER is retried while writes are suspended.

use std::time::Duration;

use peer_flow::join::unwrap_join;
use peer_replication::copy::{deferred_indexes, unbuilt_indexes};
use peer_replication::diagnostic::{Action, Disposition};
use peer_replication::redactable;
use peer_replication::stream::CopyRow;
use peer_schema::definition::{Index, IndexKind};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, TargetTable};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, info, warn};

use crate::error::Error;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::committer::Committer;
use crate::sink::owner::Owner;
use crate::sink::tables::ddl_session;

/// Pause before retrying after a lock wait timeout. Each attempt waits up to a minute for another session's lock on the table.
const LOCK_DELAY: Duration = Duration::from_secs(10);
/// Error codes for an ALTER that cannot run online. 1799 means that concurrent changes exceeded
/// `innodb_online_alter_log_max_size`. 1845 and 1846 mean that the operation is not supported online.
const ONLINE_DDL_ERRORS: [u16; 3] = [1799, 1845, 1846];

/// An ALTER TABLE that is running, or has ended.
#[derive(Debug)]
pub(crate) struct IndexBuild {
    /// The table's name on the source.
    table: TableName,
    /// Whether writes to the table are suspended during the build.
    is_exclusive: bool,
    conn_id: u32,
    task: AbortOnDropHandle<Result<(), Error>>,
    outcome: Option<Result<(), Error>>,
}

impl IndexBuild {
    async fn begin(table: TableName, is_exclusive: bool, committer: &mut Committer) -> Result<Self, Error> {
        let on_target = committer.committed().on_target(&table)?;
        let session = committer.owner().connect_for_ddl().await?;
        Ok(Self {
            table,
            is_exclusive,
            conn_id: session.connection_id(),
            task: AbortOnDropHandle::new(tokio::spawn(build(session, on_target, is_exclusive).in_current_span())),
            outcome: None,
        })
    }

    /// Waits until the build has ended. Cancel-safe.
    pub(crate) async fn ended(&mut self) {
        if self.outcome.is_none() {
            self.outcome = Some(unwrap_join((&mut self.task).await));
        }
    }

    /// Records in the job's progress that the table now has its indexes, and returns the table's copy row. Returns `None` if the
    /// server cannot build the indexes online, or if the table no longer has a copy row.
    pub(crate) async fn commit(mut self, committer: &mut Committer) -> Result<Option<CopyRow>, Error> {
        self.ended().await;
        committer.owner().forget(self.conn_id).await?;
        match self.outcome {
            Some(Err(error)) if !self.is_exclusive && needs_exclusive_lock(&error) => {
                warn!(table = %self.table, %error, "the indexes cannot be built online, so the job will suspend its writes to \
                    build them");
                return Ok(None);
            }
            Some(Err(error)) => return Err(error),
            _ => {}
        }
        let copy = &committer.committed().get().copy;
        let Some(at) = copy.iter().position(|row| row.table == self.table) else {
            return Ok(None);
        };
        let row = CopyRow {
            lacks_indexes: false,
            ..copy[at].clone()
        };
        let mut next = committer.committed().next();
        next.copied.push((at, row.clone()));
        committer.commit(&[], next, 0).await?;
        info!(table = %row.table, "indexes built");
        Ok(Some(row))
    }
}

/// The job's tables that lack indexes, and the index build in progress.
#[derive(Debug, Default)]
pub(crate) struct PendingIndexes {
    build: Option<IndexBuild>,
}

impl PendingIndexes {
    /// Waits until `proceed` has work to do. `is_due` means that a fully copied table may lack indexes. Cancel-safe.
    pub(crate) async fn due(&mut self, is_due: bool) {
        match &mut self.build {
            Some(build) => build.ended().await,
            None if is_due => {}
            None => std::future::pending().await,
        }
    }

    /// Returns whether the current index build requires the job to suspend its writes.
    pub(crate) fn is_exclusive(&self) -> bool {
        self.build.as_ref().is_some_and(|build| build.is_exclusive)
    }

    /// Commits a finished index build and returns its table, or starts the next build. Does not wait for a build. Call this only
    /// while no group is in flight.
    pub(crate) async fn proceed(&mut self, committer: &mut Committer) -> Result<Option<CopyRow>, Error> {
        let mut next = None;
        let mut is_exclusive = false;
        if let Some(build) = self.build.take_if(|build| build.task.is_finished()) {
            let table = build.table.clone();
            match build.commit(committer).await? {
                Some(row) => return Ok(Some(row)),
                None => (next, is_exclusive) = (Some(table), true),
            }
        }
        if self.build.is_none() {
            let mut due = committer
                .committed()
                .get()
                .copy
                .iter()
                .filter(|row| row.is_done && row.lacks_indexes);
            if let Some(table) = next.or_else(|| due.next().map(|row| row.table.clone())) {
                self.build = Some(IndexBuild::begin(table, is_exclusive, committer).await?);
            }
        }
        Ok(None)
    }

    /// Returns the next index build to wait for, and starts it if necessary. Called before a change that requires the tables
    /// selected by `is_needed` to have their indexes. Returns `None` if all those tables have their indexes.
    pub(crate) async fn build_before(
        &mut self,
        is_needed: &(dyn Fn(&CopyRow) -> bool + Sync),
        committer: &mut Committer,
    ) -> Result<Option<IndexBuild>, Error> {
        let mut lacking = committer.committed().get().copy.iter().filter(|row| row.lacks_indexes);
        let Some(table) = lacking.find(|row| is_needed(row)).map(|row| row.table.clone()) else {
            return Ok(None);
        };
        match self.build.take_if(|build| build.table == table) {
            Some(build) => Ok(Some(build)),
            None => IndexBuild::begin(table, true, committer).await.map(Some),
        }
    }

    /// Kills the running build, because its ALTER would continue after the connection closes. Returns the ID of that
    /// connection.
    pub(crate) async fn end(self, owner: &mut Owner) -> Option<u32> {
        let build = self.build?;
        // If the kill fails, the next owner kills the session.
        drop(owner.kill(build.conn_id).await);
        Some(build.conn_id)
    }
}

/// Drops the plain indexes of newly created tables, but only if the job's progress already marks the table's indexes as deferred.
/// Indexes that the server refuses to drop are kept.
pub(crate) async fn drop_plain_indexes(made: &[TableName], committer: &mut Committer) -> Result<(), Error> {
    let is_lacking = |row: &&CopyRow| row.lacks_indexes && made.contains(&row.table);
    let lacking = committer.committed().get().copy.iter().filter(is_lacking);
    for row in lacking.cloned().collect::<Vec<_>>() {
        let table = committer.committed().on_target(&row.table)?;
        let drops: Vec<String> = deferred_indexes(&table, row.rows_estimate)
            .iter()
            .map(|index| format!("DROP KEY {}", quote::identifier(&index.name)))
            .collect();
        let sql = format!("ALTER TABLE {} {}", quote::table(&table.name), drops.join(", "));
        let session = committer.session().await?.session();
        // With `foreign_key_checks` off, older servers would drop an index even if a foreign key needs it.
        session.execute("SET SESSION foreign_key_checks = 1").await?;
        match session.execute(sql).await {
            Err(error) if error.is_connection_gone() => return Err(error),
            Err(error) => info!(table = %row.table, %error, "the table keeps its indexes while it is copied"),
            Ok(_) => {}
        }
        session.execute("SET SESSION foreign_key_checks = 0").await?;
    }
    Ok(())
}

/// Turns unique keys of a table that is being resynchronized into plain indexes. They become unique again after its last chunk.
pub(crate) async fn relax_unique_keys(id: SchemaId, keys: &[Index], committer: &mut Committer) -> Result<(), Error> {
    let progress = committer.committed();
    let table = progress.table(id)?.target_name().clone();
    let at = progress.copy_at(id)?;
    let mut next = progress.next();
    let row = CopyRow {
        lacks_indexes: true,
        ..progress.get().copy[at].clone()
    };
    next.copied.push((at, row));
    committer.commit(&[], next, 0).await?;
    info!(%table, "stale rows have duplicate unique values, so the unique keys are not enforced until the resynchronization ends");
    let mut session = committer.owner().connect_for_schema_change().await?;
    let family = session.flavor().server().family;
    let clause = |key: &Index| {
        let plain = Index {
            kind: IndexKind::Plain,
            ..key.clone()
        };
        format!("DROP KEY {}, ADD {}", quote::identifier(&key.name), plain.sql(family))
    };
    let clauses = keys.iter().map(clause).collect::<Vec<_>>().join(", ");
    committer
        .with_heartbeats(ddl_session::alter(&mut session, &table, &clauses))
        .await??;
    committer.owner().close_session(session).await
}

async fn build(mut session: Session, table: TargetTable, is_exclusive: bool) -> Result<(), Error> {
    // A table that was dropped on the target is reported by its next change.
    let Some(current) = inspect::definition(&mut session, &table.name).await? else {
        session.close().await;
        return Ok(());
    };
    let definition = table.translated(session.flavor().server());
    let mut clauses = Vec::new();
    for index in unbuilt_indexes(&definition, &current) {
        let relaxed = current.index(&index.name);
        clauses.extend(relaxed.map(|own| format!("DROP KEY {}", quote::identifier(&own.name))));
        clauses.push(format!("ADD {}", index.sql(definition.server.family)));
    }
    if !clauses.is_empty() {
        clauses.extend((!is_exclusive).then(|| "LOCK = NONE".to_owned()));
        let sql = format!("ALTER TABLE {} {}", quote::table(&table.name), clauses.join(", "));
        while let Err(error) = ddl_session::statement(&mut session, &sql, &[&table.name]).await {
            if is_exclusive || !error.is_lock_conflict() {
                return Err(with_context(error, &table.name, sql));
            }
            warn!(table = %table.name, %error, "the index build is waiting for another session's lock on the table");
            tokio::time::sleep(LOCK_DELAY).await;
        }
    }
    session.close().await;
    Ok(())
}

fn needs_exclusive_lock(error: &Error) -> bool {
    error.server_code().is_some_and(|code| ONLINE_DDL_ERRORS.contains(&code))
}

fn with_context(error: Error, table: &TableName, sql: String) -> Error {
    if error.disposition() != Disposition::Fatal || needs_exclusive_lock(&error) {
        return error;
    }
    Error::unsuitable(
        format!("table {table} on the target"),
        redactable!(
            "the rows have been copied, but the indexes cannot be built: {}",
            error.message()
        ),
        "the indexes of the source table, which are built after the copy",
        Action::manual("remove the cause on the target").then(Action::sql(sql.to_string())),
    )
}
