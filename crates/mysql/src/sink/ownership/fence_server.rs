//! Writes the meta schema's table `fence_server`, which says on which server each job last took its fence. It is created when it is
//! first needed, and `topology` reads it.

use peer_replication::ids::{Epoch, JobId};
use peer_replication::topology::{FenceFlag, ServerProbe};
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_condition};
use crate::topology::fence_server::{TABLE, is_missing};

const DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, \
    server_uuid VARCHAR(64) CHARACTER SET ascii NOT NULL, epoch BIGINT UNSIGNED NOT NULL, is_standby BOOL NOT NULL, \
    allows_channels BOOL, PRIMARY KEY (job, incarnation)) \
    ENGINE=InnoDB COMMENT='The server on which each job last took its fence'";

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
        server
            .has_started_channel()
            .map_or_else(|| "NULL".to_owned(), |has| has.to_string()),
        meta.job_rows("fence", job)
    );
    session.execute(sql).await.map(drop)
}

pub(crate) async fn set_flag(session: &mut Session, meta: &Meta, job: &JobId, flag: FenceFlag) -> Result<(), Error> {
    let assignment = match flag {
        FenceFlag::IsStandby(value) => format!("is_standby = {value}"),
        FenceFlag::AllowsChannels(value) => format!("allows_channels = {value}"),
    };
    let sql = format!("UPDATE {} SET {assignment} WHERE {}", meta.table(TABLE), job_condition(job));
    session.execute(sql).await.map(drop)
}

pub(crate) async fn purge(session: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    match session.execute(format!("DELETE FROM {}", meta.job_rows(TABLE, job))).await {
        Err(error) if is_missing(&error) => Ok(()),
        deleted => deleted.map(drop),
    }
}
