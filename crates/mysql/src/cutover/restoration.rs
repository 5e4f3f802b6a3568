//! Restores what a job has relaxed in its target tables, or finds out whether that is possible
//! (docs/algorithms/cutover.md#restoring-tables).
//!
//! Both stages run the same trials in temporary tables, so they agree unless the rows have changed in between. Every run starts from
//! the tables' present definitions, and can therefore be repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use peer_replication::cutover::restoration::{
    PartOutcome, RelaxedPart, RestorationReport, RestorationStage, RowTrial, empty_copy, is_excluded, may_be_relaxed,
    rebuild_time, relaxed_parts, restoring_clauses,
};
use peer_replication::ids::JobId;
use peer_replication::job::JobSpec;
use peer_replication::ownership::FenceRow;
use peer_schema::definition::TableDefinition;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::error::Error;
use crate::meta::object_lock::ObjectLock;
use crate::schema::inspect;
use crate::session::Session;
use crate::sink::ownership::{Meta, fence_row, progress_store};
use crate::sink::tables::ddl_session::{self, STATEMENT_TIMEOUT};
use crate::sink::tables::shared;

/// Readers queue behind a waiting `ALTER TABLE`, a trial must lock no row, and expressions get the time zone that applications get.
const SETTINGS: [&str; 4] = [
    "lock_wait_timeout = 1",
    "transaction_isolation = 'READ-COMMITTED'",
    "tx_isolation = 'READ-COMMITTED'",
    "time_zone = @@GLOBAL.time_zone",
];

/// The errors for a function that is unknown or not allowed, for an unsupported definition, and for a violated check.
const NAMES_NO_VALUES: [u16; 8] = [1305, 1901, 3102, 3106, 3107, 3108, 3763, 3819];

/// Why a part cannot be restored; `None` if it can.
type Obstacle = Option<String>;

struct Restoration<'a> {
    session: &'a mut Session,
    meta: Meta,
    job: &'a JobId,
    stage: RestorationStage,
    report: RestorationReport,
}

/// # Errors
/// The connection is gone, a table is locked, the account lacks a privilege, or the job can still write at the stage `Takeover`.
pub(super) async fn run(
    session: &mut Session,
    spec: &JobSpec,
    job: &JobId,
    stage: RestorationStage,
    exclude: &[String],
) -> Result<RestorationReport, Error> {
    let meta = Meta::new(spec.sink.meta_schema());
    ddl_session::prepare(session).await?;
    session.set(&SETTINGS).await?;
    if stage == RestorationStage::Takeover {
        ObjectLock::Installer.acquire(session, meta.schema(), &job.name).await?;
        if can_write(session, &meta, job).await? {
            return Err(session.unexpected("a job that writes to the target", "a job that was switched or promoted"));
        }
    }
    let copy = progress_store::read_copy(session, &meta, job).await?;
    let unindexed: BTreeSet<TableName> = copy
        .into_iter()
        .filter(|row| row.lacks_indexes)
        .map(|row| row.table)
        .collect();
    let mut tables = progress_store::read_tables(session, &meta, job).await?;
    // Every job's account can write to the meta schema, so it must not decide which tables are altered.
    let protected = meta.protected(session).await?;
    let selector = spec.scope().selector();
    let server = session.flavor().server();
    tables.retain(|table| {
        may_be_relaxed(table, unindexed.contains(&table.name), server)
            && selector
                .choice(&table.name)
                .is_some_and(|chosen| chosen.to == *table.target_name())
            && protected.check_writable(table.target_name()).is_ok()
    });
    let mut restoration = Restoration {
        session,
        meta,
        job,
        stage,
        report: RestorationReport::default(),
    };
    let mut seen = BTreeSet::new();
    for table in &tables {
        if seen.insert(table.target_name()) {
            let is_excluded = is_excluded(exclude, table.target_name());
            match restoration.table(table, unindexed.contains(&table.name), is_excluded).await {
                // One table must not keep the others from being restored or named.
                Err(error) if !error.is_connection_gone() && !error.is_lock_conflict() && !error.is_missing_privilege() => {
                    let reason = error.message().to_string();
                    let parts = [RelaxedPart::Lost {
                        part: "whatever the job has relaxed".to_owned(),
                        reason: reason.clone(),
                    }];
                    let outcome = if is_excluded {
                        PartOutcome::Excluded
                    } else {
                        PartOutcome::Missing(reason)
                    };
                    restoration.report.record(table.target_name(), &parts, &outcome);
                }
                outcome => outcome?,
            }
        }
    }
    Ok(restoration.report)
}

async fn can_write(session: &mut Session, meta: &Meta, job: &JobId) -> Result<bool, Error> {
    let fence = fence_row::read(session, meta, job).await?;
    Ok(fence.is_some_and(|fence| fence.owner_name != FenceRow::RETIRED))
}

impl Restoration<'_> {
    async fn table(&mut self, table: &SourceTable, lacks_indexes: bool, is_excluded: bool) -> Result<(), Error> {
        let name = table.target_name();
        let Some(actual) = inspect::definition(self.session, name).await? else {
            return Ok(());
        };
        let parts = relaxed_parts(table, lacks_indexes, &actual);
        if parts.is_empty() || is_excluded {
            self.report.record(name, &parts, &PartOutcome::Excluded);
            return Ok(());
        }
        let time = self.rebuild_time(name).await?;
        let tries_rows = match self.stage {
            RestorationStage::Check { rows_within } => self.report.duration + time <= rows_within,
            RestorationStage::Takeover => true,
        };
        let mut possible = Vec::new();
        for part in parts {
            match self.try_part(name, &actual, &part, tries_rows).await? {
                Some(reason) => self.report.record(name, &[part], &PartOutcome::Missing(reason)),
                None => possible.push(part),
            }
        }
        let Some(clauses) = restoring_clauses(name, &actual, &possible) else {
            return Ok(());
        };
        let mut obstacle = self.try_alter(name, &actual, &possible, tries_rows).await?;
        if obstacle.is_none() && self.stage == RestorationStage::Takeover {
            obstacle = obstacle_of(ddl_session::alter(self.session, name, &clauses).await, name)?;
        }
        if obstacle.is_none() {
            self.report.duration += time;
        }
        self.report
            .record(name, &possible, &obstacle.map_or(PartOutcome::Restored, PartOutcome::Missing));
        Ok(())
    }

    async fn rebuild_time(&mut self, name: &TableName) -> Result<Duration, Error> {
        let sql = format!(
            "SELECT COALESCE(SUM(TABLE_ROWS), 0), COALESCE(SUM(DATA_LENGTH + INDEX_LENGTH), 0) FROM information_schema.{} WHERE {}",
            self.session.flavor().table_statistics(),
            quote::table_condition(name)
        );
        let (rows, bytes) = self.session.first(sql).await?.unwrap_or_default();
        Ok(rebuild_time(rows, bytes))
    }

    async fn try_part(
        &mut self,
        name: &TableName,
        actual: &TableDefinition,
        part: &RelaxedPart,
        tries_rows: bool,
    ) -> Result<Obstacle, Error> {
        if let RelaxedPart::Lost { reason, .. } = part {
            return Ok(Some(reason.clone()));
        }
        if matches!(part, RelaxedPart::Generated(_)) {
            let writers = shared::writers_of(self.session, &self.meta, self.job, std::slice::from_ref(name)).await?;
            let folds_names = inspect::folds_names(self.session).await?;
            for (other, _) in writers
                .values()
                .flatten()
                .filter(|(_, table)| folds_names || table.target_name() == name)
            {
                if can_write(self.session, &self.meta, other).await? {
                    return Ok(Some(format!("job {} also writes to the table", other.name)));
                }
            }
        }
        match RowTrial::new(part, actual) {
            Some(trial) => self.try_rows(name, &trial, tries_rows).await,
            None => Ok(None),
        }
    }

    /// Tries the whole statement on an empty copy, and makes sure that rebuilding the table changes no other column.
    async fn try_alter(
        &mut self,
        name: &TableName,
        actual: &TableDefinition,
        parts: &[RelaxedPart],
        tries_rows: bool,
    ) -> Result<Obstacle, Error> {
        let recomputes = parts.iter().any(|part| !matches!(part, RelaxedPart::Index(_)));
        for column in actual.zoned_columns().filter(|column| recomputes && column.is_stored()) {
            let part = RelaxedPart::Generated(column.clone());
            if let Some(trial) = RowTrial::new(&part, actual)
                && let Some(reason) = self.try_rows(name, &trial, tries_rows).await?
            {
                return Ok(Some(format!("it would also recompute {part}, and {reason}")));
            }
        }
        let scratch = scratch_name(name);
        let copy = empty_copy(actual);
        let clauses = restoring_clauses(&scratch, &copy, parts).unwrap_or_default();
        let tried = match create_scratch(self.session, &scratch, &copy).await {
            Ok(()) => ddl_session::alter(self.session, &scratch, &clauses).await,
            Err(error) => Err(error),
        };
        let obstacle = obstacle_of(tried, name)?;
        drop_scratch(self.session, &scratch).await?;
        Ok(obstacle)
    }

    async fn try_rows(&mut self, name: &TableName, trial: &RowTrial, tries_rows: bool) -> Result<Obstacle, Error> {
        let scratch = scratch_name(name);
        let session = &mut *self.session;
        let trying = async {
            create_scratch(session, &scratch, &trial.definition).await?;
            if !tries_rows {
                return Ok(0);
            }
            session
                .execute_one(trial.insert(name, &scratch).as_bytes(), STATEMENT_TIMEOUT)
                .await?;
            let sql = trial.count_changed(&scratch);
            let counting = session.with_timeout(STATEMENT_TIMEOUT, "a comparison of generated values", async |conn| {
                conn.query_first::<u64, _>(sql).await
            });
            Ok(counting.await?.unwrap_or_default())
        };
        let obstacle = match trying.await {
            Ok(0) => None,
            Ok(changed) => Some(format!("the server computes another value in {changed} of the rows")),
            Err(error) => obstacle_of(Err(error), name)?,
        };
        drop_scratch(self.session, &scratch).await?;
        Ok(obstacle)
    }
}

fn scratch_name(table: &TableName) -> TableName {
    TableName::new(&table.schema, "#peer_trial")
}

async fn create_scratch(session: &mut Session, scratch: &TableName, definition: &TableDefinition) -> Result<(), Error> {
    let sql = definition.create_temporary_statement(scratch).unwrap_or_default();
    // A server that lacks a built-in function would otherwise only say that no schema is selected.
    session.execute(format!("USE {}", quote::identifier(&scratch.schema))).await?;
    ddl_session::statement(session, &sql, &[scratch]).await
}

async fn drop_scratch(session: &mut Session, scratch: &TableName) -> Result<(), Error> {
    let sql = format!("DROP TEMPORARY TABLE IF EXISTS {}", quote::table(scratch));
    session.execute(sql).await.map(drop)
}

/// Separates the server's refusal of a definition or of a row from the errors that say nothing about the table.
fn obstacle_of(outcome: Result<(), Error>, table: &TableName) -> Result<Obstacle, Error> {
    const DUPLICATE_KEY: u16 = 1062;
    match outcome {
        Ok(()) => Ok(None),
        Err(error) if error.is_connection_gone() || error.is_lock_conflict() || error.is_missing_privilege() => {
            Err(error.with_table(table))
        }
        Err(Error::Server { code: DUPLICATE_KEY, .. }) => Ok(Some("the table has duplicate values".to_owned())),
        // A message about a row may quote its values, which must not leave this site.
        Err(Error::Server { code, message, .. }) => Ok(Some(if NAMES_NO_VALUES.contains(&code) {
            message.reveal().trim_end_matches('.').to_owned()
        } else {
            format!("the server refuses it with error {code}")
        })),
        Err(error) => Err(error),
    }
}
