//! The meta schema's table `fence_server`, which says on which server each job last took its fence. It is created when it is first
//! needed.

use std::collections::BTreeMap;

use peer_replication::ids::{Epoch, Incarnation, JobId, JobName};
use peer_replication::topology::{FenceServer, ServerProbe};
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_condition};

const TABLE: &str = "fence_server";
const DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, \
    server_uuid VARCHAR(64) CHARACTER SET ascii NOT NULL, epoch BIGINT UNSIGNED NOT NULL, is_standby BOOL NOT NULL, \
    allows_channels BOOL NOT NULL, PRIMARY KEY (job, incarnation)) \
    ENGINE=InnoDB COMMENT='The server on which each job last took its fence'";

fn is_missing(error: &Error) -> bool {
    matches!(error.server_code(), Some(1049 | 1146))
}

/// Returns the row of each job's latest incarnation. There are none if the account may not read them, which other checks report.
pub(super) async fn read(session: &mut Session, meta_schema: &str) -> Result<BTreeMap<JobName, FenceServer>, Error> {
    let table = Meta::new(meta_schema).table(TABLE);
    let sql =
        format!("SELECT job, server_uuid, incarnation, epoch, is_standby, allows_channels FROM {table} ORDER BY incarnation");
    let rows: Vec<(String, String, u64, u64, bool, bool)> = match session.rows(sql).await {
        Err(error) if is_missing(&error) || error.is_missing_privilege() => Vec::new(),
        rows => rows?,
    };
    let entry = |(job, server_uuid, incarnation, epoch, is_standby, allows_channels)| {
        let fence = FenceServer {
            server_uuid,
            incarnation: Incarnation(incarnation),
            epoch: Epoch(epoch),
            is_standby,
            allows_channels,
        };
        (JobName(job), fence)
    };
    Ok(rows.into_iter().map(entry).collect())
}

/// Records that a job has taken `epoch` on `server`, unless the fence has moved on. Only a new row takes its flags from the server.
pub(crate) async fn record(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    epoch: Epoch,
    server: &ServerProbe,
) -> Result<(), Error> {
    let table = meta.table(TABLE);
    if server.fences.is_empty() {
        session
            .execute(format!("CREATE TABLE IF NOT EXISTS {table} {DEFINITION}"))
            .await?;
    }
    let uuid = quote::text(&server.server_uuid);
    let sql = format!(
        "INSERT INTO {table} SELECT job, incarnation, {uuid}, epoch, {}, {} FROM {} AND epoch = {epoch} \
         ON DUPLICATE KEY UPDATE server_uuid = {uuid}, {table}.epoch = {epoch}",
        !server.accepts_writes(),
        !server.channels.is_empty(),
        meta.job_rows("fence", job)
    );
    session.execute(sql).await.map(drop)
}

pub(crate) async fn set_standby(session: &mut Session, meta: &Meta, job: &JobId, is_standby: bool) -> Result<(), Error> {
    let sql = format!(
        "UPDATE {} SET is_standby = {is_standby} WHERE {}",
        meta.table(TABLE),
        job_condition(job)
    );
    session.execute(sql).await.map(drop)
}

pub(crate) async fn purge(session: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    match session.execute(format!("DELETE FROM {}", meta.job_rows(TABLE, job))).await {
        Err(error) if is_missing(&error) => Ok(()),
        deleted => deleted.map(drop),
    }
}
