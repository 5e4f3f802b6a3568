//! Rewrites target rows to match the source, for `peer verify --repair`.
//!
//! Many rows are written in one transaction, and only if none of them has changed since it was compared, so the job's concurrent
//! writes are preserved. The session is registered under the epoch of the job's owner, so that the next owner kills it along with
//! the owner's sessions.

use std::sync::Arc;

use crate::core::apply::conflict::RowCheck;
use crate::core::apply::group::GroupTable;
use crate::core::apply::net_effect::TableEffect;
use crate::core::ids::{Epoch, JobId};
use crate::core::job::spec::MysqlSink;
use crate::core::row::change::{Change, Row};
use crate::core::stream::origin::Origin;
use crate::core::table::schema::{SchemaId, TableName, TableSchema};
use crate::core::verify::report::ColumnDifference;
use crate::mysql::error::Error;
use crate::mysql::flavor::Flavor;
use crate::mysql::session::Session;
use crate::mysql::sink::conflicts::row_display;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::ownership::progress_commit::origin_mark;
use crate::mysql::sink::ownership::{fence, progress_store, registered_session};
use crate::mysql::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::mysql::sink::rows::statement::{CheckedStatement, TableSql};

/// The current and the expected version of a target row. `None` means that the row is absent.
pub(crate) type RowPair<'a> = (Option<&'a Row>, Option<&'a Row>);

#[derive(Clone, Debug)]
pub(crate) struct RepairSql(TableSql);

impl RepairSql {
    /// `table` is the table as the target has it.
    pub(crate) fn new(table: TableSchema, flavor: Flavor) -> Self {
        Self(TableSql::new(Arc::new(GroupTable::new(table))).on_server(flavor))
    }

    /// Returns the SQL with which an operator can repair one row, after running `core::verify::report::REPAIR_SESSION`. The
    /// result is empty if there is nothing to do.
    ///
    /// # Errors
    /// A row does not match the table's definition.
    pub(crate) fn text(&self, (before, after): RowPair<'_>) -> Result<String, Error> {
        let table = SchemaId(0);
        let change = match (before.cloned(), after.cloned()) {
            (None, None) => return Ok(String::new()),
            (None, Some(after)) => Change::Insert { table, after },
            (Some(before), None) => Change::Delete { table, before },
            (Some(before), Some(after)) => Change::Update { table, before, after },
        };
        let mut statements = Vec::new();
        self.0.in_order(&change, RowCheck::Image, &mut statements)?;
        let texts: Vec<&str> = statements.iter().map(|statement| statement.sql.as_str()).collect();
        // Wrap multiple statements in a transaction, so that an operator cannot accidentally apply only the first.
        Ok(match texts[..] {
            [_, _, ..] => format!("START TRANSACTION; {}; COMMIT", texts.join("; ")),
            _ => texts.concat(),
        })
    }

    pub(crate) fn differences(&self, (target, source): RowPair<'_>) -> Vec<ColumnDifference> {
        match (source, target) {
            (Some(source), Some(target)) => row_display::differences(self.0.table(), source, target),
            _ => Vec::new(),
        }
    }

    /// Returns the statements for rows of a table with a key. All deletes come before any insert.
    fn statements<'a>(
        &self,
        rows: impl Iterator<Item = RowPair<'a>>,
        apply: &ApplySession,
    ) -> Result<Vec<CheckedStatement>, Error> {
        let mut effect = TableEffect::new(SchemaId(0));
        for pair in rows {
            match pair {
                (None, None) => {}
                (None, Some(after)) => effect.inserts.push(after.clone()),
                (Some(before), None) => effect.deletes.push(before.clone()),
                (Some(before), Some(after)) => effect.updates.push((before.clone(), after.clone())),
            }
        }
        self.0.effect(&effect, apply.limits(), RowCheck::Image)
    }

    /// Returns the statements that change the number of copies of `row` in a keyless table from `before` to `after`.
    ///
    /// # Errors
    /// The row does not match the table's definition.
    fn adjust_count(&self, row: &Row, before: u64, after: u64, apply: &ApplySession) -> Result<Vec<CheckedStatement>, Error> {
        let Some(more) = after.checked_sub(before) else {
            let mut delete = self.0.delete_exactly(row)?;
            delete.expected = before - after;
            let one = delete.sql.strip_suffix('1').unwrap_or(&delete.sql);
            delete.sql = format!("{one}{}", delete.expected);
            return Ok(vec![delete]);
        };
        if more.saturating_mul(row.0.len() as u64 + 1) > COPIES_BYTES_MAX {
            return Err(Error::Unsuitable {
                object: format!("table {}", self.0.name()),
                found: format!("{more} missing copies of one row").into(),
                expected: "no more missing rows than one transaction can insert".into(),
                fix: "copy the table again with `peer resync`".into(),
            });
        }
        let rows = std::iter::repeat_n(row, more as usize);
        self.0.insert(rows, apply.limits())
    }
}

/// Maximum total bytes of identical rows that one repair inserts. The number of copies comes from the source's peer, so it cannot
/// be trusted to be reasonable.
const COPIES_BYTES_MAX: u64 = 16 << 20;

/// A connection that repairs rows of one table.
#[derive(Debug)]
pub(crate) struct RowRepair {
    apply: ApplySession,
    control: Session,
    meta: Meta,
    job: JobId,
    epoch: Epoch,
    /// The table's name on the source.
    table: TableName,
    sql: RepairSql,
    /// Mark that keeps the reverse job from replicating the repair to the source; `None` if this job has no loop guard.
    origin_mark: Option<String>,
}

impl RowRepair {
    /// Connects to the target. `epoch` is the epoch of the job's sink, which runs on this peer, and `table` is the definition
    /// with which the rows were read.
    ///
    /// # Errors
    /// The target is unreachable, the job has a new owner, or the table's definition has changed.
    pub(crate) async fn open(sink: &MysqlSink, job: &JobId, epoch: Epoch, table: &TableSchema) -> Result<Self, Error> {
        let meta = Meta::new(&sink.meta_schema);
        let mut control = Session::connect(&sink.endpoint).await?;
        fence::prepare_control(&mut control).await?;
        let tables = progress_store::read_tables(&mut control, &meta, job).await?;
        if !tables.contains(table) {
            return Err(Error::Unsuitable {
                object: format!("table {}", table.name),
                found: "a definition that changed during the comparison".into(),
                expected: "an unchanged definition".into(),
                fix: "verify the table again".into(),
            });
        }
        let mut apply = ApplySession::connect(&sink.endpoint).await?;
        registered_session::register(&mut control, &meta, job, epoch, apply.session()).await?;
        let sql = format!("SELECT source_uuid FROM {}", meta.job_rows("progress", job));
        let origin = Origin::default().through(&control.first::<String>(sql).await?.unwrap_or_default());
        Ok(Self {
            sql: RepairSql::new(table.on_target().into_owned(), apply.session().flavor()),
            origin_mark: sink.has_loop_guard.then(|| origin_mark(&meta, job, &origin)),
            apply,
            control,
            meta,
            job: job.clone(),
            epoch,
            table: table.name.clone(),
        })
    }

    /// Returns whether all rows of the table are copied, and locks that state until the transaction ends. Call it before writing
    /// anything, so that locks are taken in the same order as by a restart of the table's copy.
    ///
    /// # Errors
    /// The connection is gone, or a restart of the table's copy is being committed.
    pub(crate) async fn is_copied(&mut self) -> Result<bool, Error> {
        progress_store::lock_copied(self.apply.session(), &self.meta, &self.job, &self.table).await
    }

    /// Writes rows and keeps them locked. If any row has changed since it was compared, writes nothing and returns false.
    ///
    /// # Errors
    /// The target rejects a row. Nothing is written.
    pub(crate) async fn write<'a>(&mut self, rows: impl Iterator<Item = RowPair<'a>>) -> Result<bool, Error> {
        let statements = self.sql.statements(rows, &self.apply)?;
        self.execute(&statements).await
    }

    /// Changes the number of copies of this row in a keyless table from `before` to `after`. Returns false if the table does not
    /// have `before` copies.
    ///
    /// # Errors
    /// Same as `write`.
    pub(crate) async fn write_count(&mut self, row: &Row, before: u64, after: u64) -> Result<bool, Error> {
        let count = format!(
            "SELECT COUNT(*) FROM {} WHERE {} FOR UPDATE",
            self.sql.0.quoted_name(),
            self.sql.0.exact_condition(row)?
        );
        if self.apply.session().first::<u64>(count).await? != Some(before) {
            return self.rollback().await.map(|()| false);
        }
        let statements = self.sql.adjust_count(row, before, after, &self.apply)?;
        self.execute(&statements).await
    }

    async fn execute(&mut self, statements: &[CheckedStatement]) -> Result<bool, Error> {
        let error = match self.apply.execute_marked(self.origin_mark.as_deref(), statements).await {
            Ok(()) => return Ok(true),
            Err(GroupFailure::Statement { error: None, .. }) => return self.apply.rollback().await.map(|()| false),
            Err(GroupFailure::Statement { error: Some(error), .. }) => error,
            Err(GroupFailure::Commit(error) | GroupFailure::Other(error)) => error,
        };
        if !error.is_connection_gone() {
            self.apply.rollback().await?;
        }
        Err(error)
    }

    /// Rolls back uncommitted writes.
    ///
    /// # Errors
    /// The connection is gone. The rows are unchanged in that case too.
    pub(crate) async fn rollback(&mut self) -> Result<(), Error> {
        self.apply.rollback().await
    }

    /// Commits what was written, if the job still has the same owner.
    ///
    /// # Errors
    /// Another owner has taken the job: nothing is written.
    pub(crate) async fn commit(&mut self) -> Result<(), Error> {
        // The shared lock on the fence row is held until the commit, so a new owner must wait for it.
        let sql = format!(
            "SELECT epoch FROM {} LOCK IN SHARE MODE",
            self.meta.job_rows("fence", &self.job)
        );
        let found = self.apply.session().first::<u64>(sql).await?.map(Epoch);
        if found != Some(self.epoch) {
            return Err(Error::FenceLost { held: self.epoch, found });
        }
        self.apply.session().execute("COMMIT").await.map(drop)
    }

    /// Closes the connection, which rolls back uncommitted writes.
    pub(crate) async fn close(mut self) {
        let connection = self.apply.session().connection_id();
        self.apply.close().await;
        // If this fails, the next owner removes the registration.
        drop(registered_session::unregister(&mut self.control, &self.meta, &self.job, self.epoch, connection).await);
        self.control.close().await;
    }
}
