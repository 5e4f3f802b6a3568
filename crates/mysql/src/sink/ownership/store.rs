//! Access to a job's fence and progress for peers that do not own the job: inspecting, fencing out, adopting and purging.
//!
//! Placement calls this to learn who owns the job and whether the owner is alive. The sink flow calls it before taking over a
//! job. The commands `stop --fence`, `submit --adopt`, `purge --target` and `conflicts` also use it. Each call opens and closes
//! its own session. `fence` enforces the epoch rules. Fencing out, adopting and purging all evict the current owner first.

use std::sync::Arc;

use async_trait::async_trait;
use peer_flow::sink::OwnershipStore;
use peer_replication::apply::TargetInspection;
use peer_replication::ids::{Epoch, Incarnation, JobId, JobInstanceId, JobName};
use peer_replication::job::MysqlSink;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::ownership::{AcquireRequest, EvictedOwner, FenceRow};
use peer_replication::scope::JobScope;
use peer_replication::stream::{Catalog, CopyRow, TransactionSet};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use peer_schema::table::target_table::{rebuilt_name, replaced_name, staging_name};
use tracing::warn;

use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::meta::object_store;
use crate::session::Session;
use crate::sink::ownership::fence::{self, refuse_foreign, replace_owner};
use crate::sink::ownership::meta::{Meta, job_condition};
use crate::sink::ownership::notices;
use crate::sink::ownership::{conflict_store, fence_row, fence_server, inherited_rows, progress_store, upgrade};
use crate::sink::session_pool::SessionPool;
use crate::topology::ServerSet;

/// Error codes for a missing table and a missing schema.
const NO_SUCH_TABLE: [u16; 2] = [1146, 1049];
const NO_SUCH_COLUMN: u16 = 1054;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportKind {
    /// The report of the last comparison that an operator requested.
    Asked,
    Continuous,
}

impl ReportKind {
    fn column(self) -> &'static str {
        match self {
            Self::Asked => "requested_report",
            Self::Continuous => "continuous_report",
        }
    }
}

/// The fences and the progress of jobs in one target.
#[derive(Clone, Debug)]
pub struct Ownership {
    connector: Connector,
    servers: Vec<DatabaseSpec>,
    meta: Meta,
    /// A sink's sessions on its server. They are used to read fences, because a peer reads those of all jobs at once when their owner
    /// has failed.
    pool: Option<Arc<SessionPool>>,
}

impl Ownership {
    pub fn new(connector: &Connector, sink: &MysqlSink) -> Self {
        Self {
            connector: connector.clone(),
            servers: sink.servers(),
            meta: Meta::new(&sink.meta_schema),
            pool: None,
        }
    }

    pub(crate) fn with_pool(database: &Database, meta_schema: &str, pool: Arc<SessionPool>) -> Self {
        Self {
            connector: database.connector().clone(),
            servers: vec![database.spec().clone()],
            meta: Meta::new(meta_schema),
            pool: Some(pool),
        }
    }

    /// Returns the servers among which the job looks for its primary.
    pub fn primary(&self, job: &JobName) -> ServerSet {
        ServerSet::target(&self.connector, &self.servers, job, self.meta.schema())
    }

    /// Opens a session on the primary; `None` if the meta tables do not exist because no job has ever written to this target.
    async fn open(&self, job: &JobId) -> Result<Option<Session>, Error> {
        let mut session = self.primary(&job.name).connect().await?;
        if upgrade::open(&mut session, &self.meta).await? {
            return Ok(Some(session));
        }
        session.close().await;
        Ok(None)
    }

    /// Returns a job's tables as last committed, and the copy progress of each.
    pub async fn tables(&self, job: &JobId) -> Result<(Vec<SourceTable>, Vec<CopyRow>), Error> {
        let Some(mut session) = self.open(job).await? else {
            return Ok(Default::default());
        };
        let tables = progress_store::read_tables(&mut session, &self.meta, job).await?;
        let copy = progress_store::read_copy(&mut session, &self.meta, job).await?;
        session.close().await;
        Ok((tables, copy))
    }

    /// Returns the scope that the target has adopted; `None` before the job's first commit.
    pub async fn scope(&self, job: &JobId) -> Result<Option<JobScope>, Error> {
        let Some(mut session) = self.open(job).await? else {
            return Ok(None);
        };
        let scope = progress_store::read_json(&mut session, &self.meta, job, "scope").await?;
        session.close().await;
        Ok(scope)
    }

    /// Returns the copy progress of a table; `None` if the job does not copy it.
    pub async fn copy_of(&self, job: &JobId, table: &TableName) -> Result<Option<CopyRow>, Error> {
        let Some(mut session) = self.open(job).await? else {
            return Ok(None);
        };
        let copy = progress_store::read_copy(&mut session, &self.meta, job).await?;
        session.close().await;
        Ok(copy.into_iter().find(|row| row.table == *table))
    }

    /// Returns the server's estimate of the total number of rows in these target tables.
    pub async fn estimated_rows(&self, job: &JobName, tables: &[TableName]) -> Result<u64, Error> {
        if tables.is_empty() {
            return Ok(0);
        }
        let names = tables
            .iter()
            .map(|name| format!("({}, {})", quote::text(&name.schema), quote::text(&name.table)));
        let names = names.collect::<Vec<_>>().join(", ");
        let mut session = self.primary(job).connect().await?;
        let sql = format!(
            "SELECT CAST(IFNULL(SUM(table_rows), 0) AS UNSIGNED) FROM information_schema.{} WHERE (table_schema, table_name) IN ({names})",
            session.flavor().table_statistics()
        );
        let rows = session.first(sql).await?;
        session.close().await;
        Ok(rows.unwrap_or_default())
    }

    /// Returns the stored report of a comparison, if there is one.
    pub async fn report(&self, job: &JobId, kind: ReportKind) -> Result<Option<String>, Error> {
        let Some(mut session) = self.open(job).await? else {
            return Ok(None);
        };
        let sql = format!("SELECT {} FROM {}", kind.column(), self.meta.job_rows("verification", job));
        let report = session.first::<Option<String>>(sql).await?;
        session.close().await;
        Ok(report.flatten())
    }

    /// Stores the report of a comparison, so that another peer can resume it. Returns false if nothing changed, for example because the job was
    /// purged or has lost its progress.
    ///
    /// # Errors
    /// The target rejects the write.
    pub async fn save_report(&self, job: &JobId, kind: ReportKind, report: &str) -> Result<bool, Error> {
        let Some(mut session) = self.open(job).await? else {
            return Ok(false);
        };
        fence::prepare_control(&mut session).await?;
        let column = kind.column();
        let text = quote::text(report);
        let sql = format!(
            "INSERT INTO {} (job, incarnation, {column}) SELECT job, incarnation, {text} FROM {} ON DUPLICATE KEY UPDATE {column} = \
             VALUES({column})",
            self.meta.table("verification"),
            self.meta.job_rows("fence", job)
        );
        let is_stored = session.execute(sql).await? > 0;
        session.close().await;
        Ok(is_stored)
    }

    /// Records that the rows which the target inherited in the epoch `at` have been found equal to the source's.
    pub async fn confirm_inherited(&self, job: &JobId, at: Epoch) -> Result<(), Error> {
        let Some(mut session) = self.open(job).await? else {
            return Ok(());
        };
        fence::prepare_control(&mut session).await?;
        inherited_rows::delete(&mut session, &self.meta, &job.name, at).await?;
        session.close().await;
        Ok(())
    }

    /// Evicts the owner of the requesting job, and stores `owner_name` in its place.
    async fn evict(
        &self,
        session: &mut Session,
        request: &AcquireRequest,
        owner_name: &str,
    ) -> Result<Option<(FenceRow, Epoch)>, Error> {
        let Some(found) = fence_row::read(session, &self.meta, &request.job).await? else {
            return Ok(None);
        };
        refuse_foreign(&found, &request.job, &request.cluster_id, &request.instance)?;
        let values = format!("owner_id = '', owner_name = {}", quote::text(owner_name));
        let epoch = replace_owner(session, &self.meta, &request.job, &values, &rows_of(&found, &request.job)).await?;
        Ok(Some((found, epoch)))
    }

    async fn drop_helper_tables(&self, session: &mut Session, job: &JobId) -> Result<(), Error> {
        // A job whose definitions are damaged must still be purged.
        let tables = progress_store::read_tables(session, &self.meta, job).await;
        for table in tables.iter().flatten().filter(|table| table.state.is_staged) {
            let live = table.target_name();
            let staging = quote::table(&staging_name(table.target_name()));
            session.execute("SET SESSION foreign_key_checks = 0").await?;
            session.execute(format!("DROP TABLE IF EXISTS {staging}")).await?;
            warn!(table = %live, "the job was purged while the table was being copied again; the table is stale and lacks its \
                foreign keys");
        }
        let catalog: Option<Catalog> = progress_store::read_json(session, &self.meta, job, "catalog")
            .await
            .unwrap_or_default();
        for rebuild in catalog.iter().flat_map(Catalog::rebuilds) {
            let rebuilt = quote::table(&rebuilt_name(&rebuild.target));
            let replaced = quote::table(&replaced_name(&rebuild.target));
            // If the job ended in the middle of the swap, foreign keys may still refer to the old table, which must then stay.
            session.execute("SET SESSION foreign_key_checks = 1").await?;
            let dropped = session.execute(format!("DROP TABLE IF EXISTS {rebuilt}, {replaced}")).await;
            session.execute("SET SESSION foreign_key_checks = 0").await?;
            if let Err(error) = dropped {
                warn!(table = %rebuild.target, %error, "the helper table of an online schema change cannot be dropped");
            }
        }
        Ok(())
    }

    /// Deletes the job's rows, unless another job has adopted them since the owner was evicted.
    async fn delete_rows(&self, session: &mut Session, request: &AcquireRequest) -> Result<(), Error> {
        let job = &request.job;
        let fence = self.meta.table("fence");
        session.execute("BEGIN").await?;
        let lock = format!("SELECT epoch FROM {fence} WHERE {} FOR UPDATE", job_condition(job));
        session.first::<u64>(lock).await?;
        if let Some(found) = fence_row::read(session, &self.meta, job).await? {
            refuse_foreign(&found, job, &request.cluster_id, &request.instance)?;
        }
        session.execute(self.meta.purge_statement(job)).await?;
        notices::purge(session, &self.meta, job).await?;
        fence_server::purge(session, &self.meta, job).await?;
        inherited_rows::delete(session, &self.meta, &job.name, Epoch(u64::MAX)).await?;
        object_store::purge(session, self.meta.schema(), job).await?;
        session.execute("COMMIT").await.map(drop)
    }

    async fn take_over(&self, session: &mut Session, request: &AcquireRequest) -> Result<Option<(FenceRow, Epoch)>, Error> {
        let Some(found) = fence_row::read(session, &self.meta, &request.job).await? else {
            return Ok(None);
        };
        if found.cluster_id == request.cluster_id && found.instance == request.instance {
            return Ok(None);
        }
        let values = format!(
            "owner_id = '', owner_name = '', cluster_id = {}, job_instance_id = {}",
            quote::text(&request.cluster_id.0),
            quote::text(&request.instance.0)
        );
        let epoch = replace_owner(session, &self.meta, &request.job, &values, &rows_of(&found, &request.job)).await?;
        Ok(Some((found, epoch)))
    }
}

#[async_trait]
impl OwnershipStore for Ownership {
    type Error = Error;

    async fn inspect(&self, job: &JobId) -> Result<Option<FenceRow>, Error> {
        let pool = match &self.pool {
            Some(pool) => Arc::clone(pool),
            None => SessionPool::new(self.primary(&job.name).choose().await?),
        };
        let mut session = pool.borrow().await?;
        // Do not check first whether the table exists. A table that is briefly hidden from the account would look missing,
        // and the owner would appear to have lost the fence.
        let mut read = fence_row::read(&mut session, &self.meta, job).await;
        if matches!(read, Err(Error::Lost { .. })) {
            // An outage has ended the idle sessions. The pool now discards them, and a new one shows whether the server is back.
            drop(session);
            session = pool.borrow().await?;
            read = fence_row::read(&mut session, &self.meta, job).await;
        }
        // A missing table or column suggests a schema of an older release.
        let code = read.as_ref().err().and_then(Error::server_code);
        if code.is_some_and(|code| code == NO_SUCH_COLUMN || NO_SUCH_TABLE.contains(&code))
            && upgrade::open(&mut session, &self.meta).await?
        {
            read = fence_row::read(&mut session, &self.meta, job).await;
        }
        match read {
            Err(error) if error.server_code().is_some_and(|code| NO_SUCH_TABLE.contains(&code)) => Ok(None),
            read => read,
        }
    }

    async fn inspect_progress(&self, job: &JobId) -> Result<TargetInspection, Error> {
        let Some(mut session) = self.open(job).await? else {
            return Ok(TargetInspection::default());
        };
        let sql = format!("SELECT gtid_set FROM {}", self.meta.job_rows("progress", job));
        let text: Option<String> = session.first(sql).await?;
        let executed = TransactionSet::parse(&text.unwrap_or_default())
            .map_err(|error| session.unexpected(error.to_string(), "a GTID set in progress"))?;
        let list = conflict_store::read(&mut session, &self.meta, job).await?;
        session.close().await;
        Ok(TargetInspection { executed, list })
    }

    async fn earlier_incarnations(&self, request: &AcquireRequest) -> Result<Vec<(JobId, JobInstanceId)>, Error> {
        let Some(mut session) = self.open(&request.job).await? else {
            return Ok(Vec::new());
        };
        let sql = format!(
            "SELECT incarnation, job_instance_id FROM {} WHERE job = {} AND incarnation < {} AND cluster_id = {} ORDER BY incarnation",
            self.meta.table("fence"),
            quote::text(&request.job.name.0),
            request.job.incarnation,
            quote::text(&request.cluster_id.0)
        );
        let rows: Vec<(u64, String)> = session.rows(sql).await?;
        session.close().await;
        let id = |incarnation| JobId::new(request.job.name.clone(), Incarnation(incarnation));
        Ok(rows
            .into_iter()
            .map(|(incarnation, instance)| (id(incarnation), JobInstanceId(instance)))
            .collect())
    }

    async fn fence_out(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, Error> {
        let Some(mut session) = self.open(&request.job).await? else {
            return Ok(None);
        };
        fence::prepare_control(&mut session).await?;
        let by = format!("stop --fence on {}", request.owner_name);
        let ended = self.evict(&mut session, request, &by).await?;
        Ok(close_with(session, ended).await)
    }

    async fn adopt(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, Error> {
        let Some(mut session) = self.open(&request.job).await? else {
            return Ok(None);
        };
        fence::prepare_control(&mut session).await?;
        let ended = self.take_over(&mut session, request).await?;
        Ok(close_with(session, ended).await)
    }

    async fn purge(&self, request: &AcquireRequest) -> Result<bool, Error> {
        let Some(mut session) = self.open(&request.job).await? else {
            return Ok(false);
        };
        fence::prepare_control(&mut session).await?;
        let exists = self.evict(&mut session, request, "").await?.is_some();
        if exists {
            self.drop_helper_tables(&mut session, &request.job).await?;
            self.delete_rows(&mut session, request).await?;
        }
        session.close().await;
        Ok(exists)
    }
}

/// Permanently fences this instance of a job. No peer learns the new epoch, so none can take the fence again.
///
/// # Errors
/// The server refuses, or the connection is lost.
pub(crate) async fn retire(session: &mut Session, meta_schema: &str, job: &JobId, instance: &JobInstanceId) -> Result<(), Error> {
    let meta = Meta::new(meta_schema);
    fence::prepare_control(session).await?;
    if let Some(found) = fence_row::read(session, &meta, job)
        .await?
        .filter(|found| found.instance == *instance)
    {
        let values = format!("owner_id = '', owner_name = {}", quote::text(FenceRow::RETIRED));
        replace_owner(session, &meta, job, &values, &rows_of(&found, job)).await?;
    }
    Ok(())
}

/// Returns a condition that matches the job's rows only if they still belong to the instance in `found`. Another instance may
/// have adopted the rows since they were read.
fn rows_of(found: &FenceRow, job: &JobId) -> String {
    format!(
        "{} AND cluster_id = {} AND job_instance_id = {}",
        job_condition(job),
        quote::text(&found.cluster_id.0),
        quote::text(&found.instance.0)
    )
}

async fn close_with(session: Session, ended: Option<(FenceRow, Epoch)>) -> Option<EvictedOwner> {
    let target_uuid = session.server_uuid().to_owned();
    session.close().await;
    ended.map(|(before, epoch)| EvictedOwner {
        before,
        epoch,
        target_uuid,
    })
}
