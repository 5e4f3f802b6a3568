//! Tables that are copied without their plain indexes and get them in one go, when all rows are there.
//!
//! `target` keeps this. A table is created with all its indexes. Before any is dropped, progress records that the table may lack
//! indexes, and that stays until an ALTER TABLE has restored them all. The table itself shows which are missing, so after a crash
//! the next owner builds the rest. The ALTER runs online, on a registered session of its own. If the server cannot do it online,
//! it is run again while nothing is written.

use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::core::copy::late_index::late;
use crate::core::disposition::Disposition;
use crate::core::redactable::redactable;
use crate::core::stream::progress::CopyRow;
use crate::core::table::definition::plain_indexes;
use crate::core::table::schema::{TableName, TableSchema};
use crate::flow::join::joined;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::owner::Owner;
use crate::mysql::sink::tables::create::of_table;
use crate::mysql::sink::tables::ddl_session;
use crate::mysql::sink::writer::TransactionWriter;

/// Between two rounds of waiting for somebody's lock on the table, a minute each.
const LOCK_PAUSE: Duration = Duration::from_secs(10);
/// The errors of an ALTER that cannot run online: concurrent changes outgrew `innodb_online_alter_log_max_size`, or the operation
/// is not supported online (without and with a reason).
const NOT_BESIDE_CHANGES: [u16; 3] = [1799, 1845, 1846];

/// An ALTER TABLE that is running, or has ended.
#[derive(Debug)]
pub(crate) struct IndexBuild {
    /// The table's name on the source.
    table: TableName,
    /// Nothing may be written to the table meanwhile.
    is_exclusive: bool,
    conn_id: u32,
    task: AbortOnDropHandle<Result<(), Error>>,
    outcome: Option<Result<(), Error>>,
}

impl IndexBuild {
    async fn begin(table: TableName, is_exclusive: bool, writer: &mut TransactionWriter) -> Result<Self, Error> {
        let on_target = writer.committed().on_target(&table)?;
        let session = writer.owner().connect_for_ddl().await?;
        Ok(Self {
            table,
            is_exclusive,
            conn_id: session.connection_id(),
            task: AbortOnDropHandle::new(tokio::spawn(build(session, on_target, is_exclusive))),
            outcome: None,
        })
    }

    /// Waits until it has ended. Cancel safe.
    pub(crate) async fn ended(&mut self) {
        if self.outcome.is_none() {
            self.outcome = Some(joined((&mut self.task).await));
        }
    }

    /// Commits that the table has its indexes now, and returns its copy row; `None` if the server does not build them beside changes.
    pub(crate) async fn commit(mut self, writer: &mut TransactionWriter) -> Result<Option<CopyRow>, Error> {
        self.ended().await;
        writer.owner().forget(self.conn_id).await?;
        match self.outcome {
            Some(Err(error)) if !self.is_exclusive && is_refused_beside_changes(&error) => {
                warn!(table = %self.table, %error, "indexes are built while nothing is written");
                return Ok(None);
            }
            Some(Err(error)) => return Err(error),
            _ => {}
        }
        let copy = &writer.committed().get().copy;
        let Some(at) = copy.iter().position(|row| row.table == self.table) else {
            return Ok(None);
        };
        let row = CopyRow {
            lacks_indexes: false,
            ..copy[at].clone()
        };
        let mut next = writer.committed().next();
        next.copied = Some((at, row.clone()));
        writer.commit(&[], next, 0).await?;
        info!(table = %row.table, "indexes built");
        Ok(Some(row))
    }
}

/// The tables of the job that lack indexes, and the one that gets them now.
#[derive(Debug, Default)]
pub(crate) struct PendingIndexes {
    build: Option<IndexBuild>,
}

impl PendingIndexes {
    /// Waits until `proceed` has something to do. `is_due`: a table has all its rows and may lack indexes. Cancel safe.
    pub(crate) async fn due(&mut self, is_due: bool) {
        match &mut self.build {
            Some(build) => build.ended().await,
            None if is_due => {}
            None => std::future::pending().await,
        }
    }

    /// Returns whether a build is running during which nothing may be written.
    pub(crate) fn is_exclusive(&self) -> bool {
        self.build.as_ref().is_some_and(|build| build.is_exclusive)
    }

    /// Commits that a table has its indexes, which is returned, or begins the next build. Does not wait for one; nothing may be in flight.
    pub(crate) async fn proceed(&mut self, writer: &mut TransactionWriter) -> Result<Option<CopyRow>, Error> {
        let (mut next, mut is_exclusive) = (None, false);
        if let Some(build) = self.build.take_if(|build| build.task.is_finished()) {
            let table = build.table.clone();
            match build.commit(writer).await? {
                Some(row) => return Ok(Some(row)),
                None => (next, is_exclusive) = (Some(table), true),
            }
        }
        if self.build.is_none() {
            let mut due = writer
                .committed()
                .get()
                .copy
                .iter()
                .filter(|row| row.is_done && row.lacks_indexes);
            if let Some(table) = next.or_else(|| due.next().map(|row| row.table.clone())) {
                self.build = Some(IndexBuild::begin(table, is_exclusive, writer).await?);
            }
        }
        Ok(None)
    }

    /// Returns the next index build that must end before a change that needs the indexes of these tables, and starts it if
    /// necessary. `None` if there is none left.
    pub(crate) async fn build_before(
        &mut self,
        is_needed: &(dyn Fn(&CopyRow) -> bool + Sync),
        writer: &mut TransactionWriter,
    ) -> Result<Option<IndexBuild>, Error> {
        let mut lacking = writer.committed().get().copy.iter().filter(|row| row.lacks_indexes);
        let Some(table) = lacking.find(|row| is_needed(row)).map(|row| row.table.clone()) else {
            return Ok(None);
        };
        match self.build.take_if(|build| build.table == table) {
            Some(build) => Ok(Some(build)),
            None => IndexBuild::begin(table, true, writer).await.map(Some),
        }
    }

    /// Ends the build that is running, whose ALTER would outlive its connection. Returns the number of that connection.
    pub(crate) async fn end(self, owner: &mut Owner) -> Option<u32> {
        let build = self.build?;
        // An owner that cannot end it leaves it to the next one.
        drop(owner.kill(build.conn_id).await);
        Some(build.conn_id)
    }
}

/// Takes the plain indexes off those of these new tables that, as progress says, may lack them. Indexes that the server does not drop stay.
pub(crate) async fn drop_plain_indexes(made: &[TableName], writer: &mut TransactionWriter) -> Result<(), Error> {
    let is_lacking = |row: &&CopyRow| row.lacks_indexes && made.contains(&row.table);
    let lacking = writer.committed().get().copy.iter().filter(is_lacking);
    for row in lacking.cloned().collect::<Vec<_>>() {
        let table = writer.committed().on_target(&row.table)?;
        let drops: Vec<String> = late(&table, row.rows_estimate)
            .iter()
            .map(|index| format!("DROP KEY {}", quote::identifier(&index.name)))
            .collect();
        let sql = format!("ALTER TABLE {} {}", quote::table(&table.name), drops.join(", "));
        let session = writer.session().session();
        // Older servers drop what a foreign key needs when they do not check.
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

async fn build(mut session: Session, table: TableSchema, is_exclusive: bool) -> Result<(), Error> {
    let sql = format!(
        "SELECT DISTINCT index_name FROM information_schema.statistics WHERE {}",
        of_table(&table.name.schema, &table.name.table)
    );
    let there: Vec<String> = session.rows(sql).await?;
    let is_missing = |name: &str| !there.iter().any(|there| there.to_lowercase() == name.to_lowercase());
    let missing = plain_indexes(&table.create_sql)
        .into_iter()
        .filter(|index| is_missing(&index.name));
    let mut clauses: Vec<String> = missing.map(|index| format!("ADD {}", index.definition)).collect();
    if !clauses.is_empty() {
        clauses.extend((!is_exclusive).then(|| "LOCK = NONE".to_owned()));
        let sql = format!("ALTER TABLE {} {}", quote::table(&table.name), clauses.join(", "));
        while let Err(error) = ddl_session::statement(&mut session, sql.as_bytes()).await {
            if is_exclusive || !error.is_lock_conflict() {
                return Err(explained(error, &table.name, sql));
            }
            warn!(table = %table.name, %error, "indexes wait for somebody's lock on the table");
            tokio::time::sleep(LOCK_PAUSE).await;
        }
    }
    session.close().await;
    Ok(())
}

fn is_refused_beside_changes(error: &Error) -> bool {
    error.server_code().is_some_and(|code| NOT_BESIDE_CHANGES.contains(&code))
}

fn explained(error: Error, table: &TableName, sql: String) -> Error {
    if error.disposition() != Disposition::Fatal || is_refused_beside_changes(&error) {
        return error;
    }
    Error::Unsuitable {
        object: format!("table {table} of the target"),
        found: redactable!("all rows and not all indexes: {}", error.message()),
        expected: "the indexes of the source, which are built when the rows are there".into(),
        fix: format!("make this possible on the target, or run it there yourself, then `peer restart`: {sql}"),
    }
}
