//! The meta schema's table `inherited_rows`, which lists the jobs that have moved to a former replica and have not found its rows equal
//! to the source's. It is created when it is first needed. A row belongs to a job's name, so that it outlasts an adoption.

use peer_replication::ids::{Epoch, JobName};
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::Meta;
use crate::topology::fence_server::is_missing;

const TABLE: &str = "inherited_rows";
const DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin PRIMARY KEY, epoch BIGINT UNSIGNED NOT NULL) \
    ENGINE=InnoDB COMMENT='The jobs whose rows have not been found equal since a failover'";

fn row_of(meta: &Meta, job: &JobName) -> String {
    format!("{} WHERE job = {}", meta.table(TABLE), quote::text(&job.0))
}

pub(crate) async fn record(session: &mut Session, meta: &Meta, job: &JobName, epoch: Epoch) -> Result<(), Error> {
    let (table, job) = (meta.table(TABLE), quote::text(&job.0));
    session
        .execute(format!("CREATE TABLE IF NOT EXISTS {table} {DEFINITION}"))
        .await?;
    let sql = format!("INSERT INTO {table} VALUES ({job}, {epoch}) ON DUPLICATE KEY UPDATE epoch = {epoch}");
    session.execute(sql).await.map(drop)
}

/// Returns the epoch in which the job last moved, if it is listed.
pub(crate) async fn read(session: &mut Session, meta: &Meta, job: &JobName) -> Result<Option<Epoch>, Error> {
    match session.first(format!("SELECT epoch FROM {}", row_of(meta, job))).await {
        Err(error) if is_missing(&error) => Ok(None),
        epoch => Ok(epoch?.map(Epoch)),
    }
}

/// Deletes the job's row, unless the job has moved again after the epoch `until`.
pub(super) async fn delete(session: &mut Session, meta: &Meta, job: &JobName, until: Epoch) -> Result<(), Error> {
    match session
        .execute(format!("DELETE FROM {} AND epoch <= {until}", row_of(meta, job)))
        .await
    {
        Err(error) if is_missing(&error) => Ok(()),
        deleted => deleted.map(drop),
    }
}
