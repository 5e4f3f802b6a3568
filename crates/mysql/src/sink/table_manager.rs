//! Keeps `TargetTables` in step with the definitions of the job's tables, and checks those tables while the job runs.

use peer_flow::sink::ApplyJob;
use peer_replication::planner::{Notice, lost_rows_diagnostic};
use peer_schema::table::{SchemaId, SourceTable};

use crate::error::Error;
use crate::sink::committer::Committer;
use crate::sink::ownership::notices;
use crate::sink::tables::{counters, events};
use crate::sink::target_tables::TargetTables;

/// Borrowed from `Target` for one operation. Operations that write require that nothing is in flight.
#[derive(Debug)]
pub struct TableManager<'a> {
    committer: &'a mut Committer,
    tables: &'a mut TargetTables,
}

impl<'a> TableManager<'a> {
    pub(super) fn new(committer: &'a mut Committer, tables: &'a mut TargetTables) -> Self {
        Self { committer, tables }
    }

    /// Rereads the target's definitions of the tables with these numbers, after they changed.
    pub(crate) async fn refresh_tables(&mut self, changed: &[usize]) -> Result<(), Error> {
        let (owner, session, progress) = self.committer.split().await?;
        self.tables.refresh(owner, session, &progress.get().tables, changed).await?;
        self.tables.follow_progress(progress.get());
        Ok(())
    }

    /// Registers a table for the groups that follow. It does not store its definition on the target.
    pub(crate) async fn register_table(&mut self, id: SchemaId, table: &SourceTable) -> Result<(), Error> {
        self.tables.name(self.committer.owner(), id, table).await?;
        self.tables.follow_progress(self.committer.committed().get());
        Ok(())
    }

    /// Rereads which schemas the secret allows. Call it before tables may enter the job, because an administrator may have added theirs.
    pub(crate) async fn reread_secret(&mut self) -> Result<(), Error> {
        let (owner, apply, _) = self.committer.split().await?;
        apply.session().reread_secret(owner.database())?;
        self.tables.set_allowed_schemas(apply.session().allowed_schemas().clone());
        Ok(())
    }

    /// Checks for triggers that were created on the job's tables. Depending on the job's settings, either drops them or fails.
    pub(crate) async fn check_triggers(&mut self) -> Result<(), Error> {
        self.tables.check_triggers(self.committer.owner()).await
    }

    /// See `events::require_none_running`.
    pub(crate) async fn check_events(&mut self, job: &ApplyJob) -> Result<(), Error> {
        let (owner, progress) = self.committer.owner_and_progress();
        events::require_none_running(owner, &job.spec, &progress.get().tables).await
    }

    /// Fails if another writer has reported that the rows of one of the job's tables are gone. Does nothing while an update is pending, which may be the one that restores the rows.
    pub(crate) async fn check_lost_rows(&mut self, job: &ApplyJob) -> Result<(), Error> {
        let (owner, progress) = self.committer.owner_and_progress();
        if job.has_pending_scope(progress.get()) {
            return Ok(());
        }
        let lost = notices::read(Notice::LostRows, &mut *owner.control().await?, owner.meta(), owner.job()).await?;
        match progress.get().tables.iter().find(|table| lost.contains(&table.name)) {
            Some(table) => Err(Error::refused(lost_rows_diagnostic(table))),
            None => Ok(()),
        }
    }

    pub async fn find_row_event_tables(&mut self) -> Result<(), Error> {
        let (owner, session, _) = self.committer.split().await?;
        self.tables.find_row_event_tables(owner, session).await
    }

    /// Sets the connection up for row events if any table uses them. Call it between transactions.
    pub(crate) async fn prepare_row_events(&mut self) -> Result<(), Error> {
        if self.tables.has_row_events() && !self.committer.session().await?.accepts_row_events().await? {
            self.tables.disable_row_events();
        }
        Ok(())
    }

    /// Raises the auto-increment counter of a table to `next`, the source's value. Nothing may be in flight.
    pub(crate) async fn raise_counter(&mut self, table: &SourceTable, next: u64) -> Result<(), Error> {
        let outcome = counters::raise(self.committer.session().await?.session(), &table.on_target().name, next).await;
        // Roll back, because inspecting a table locks it until the transaction ends.
        self.committer.rollback().await?;
        outcome
    }
}
