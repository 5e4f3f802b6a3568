//! Writes the meta schema's tables `fence_server`, which says on which server each job last took its fence, and `filtered_server`. Each is
//! created when it is first needed, and `topology` reads them.

use peer_replication::ids::{Epoch, JobId};
use peer_replication::topology::{ServerProbe, SiteRecord};
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_condition, job_values};
use crate::topology::fence_server::{FILTERED_TABLE, TABLE, is_missing};

const DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, \
    server_uuid VARCHAR(64) CHARACTER SET ascii NOT NULL, epoch BIGINT UNSIGNED NOT NULL, is_standby BOOL NOT NULL, \
    allows_channels BOOL, PRIMARY KEY (job, incarnation)) \
    ENGINE=InnoDB COMMENT='The server on which each job last took its fence'";
const FILTERED_DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, \
    incarnation BIGINT UNSIGNED NOT NULL, server_uuid VARCHAR(64) CHARACTER SET ascii NOT NULL, \
    PRIMARY KEY (job, incarnation, server_uuid)) ENGINE=InnoDB COMMENT='Replicas on which a job has seen replication filters'";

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

pub(crate) async fn amend(session: &mut Session, meta: &Meta, job: &JobId, record: &SiteRecord) -> Result<(), Error> {
    let assignment = match record {
        SiteRecord::IsStandby(value) => format!("is_standby = {value}"),
        SiteRecord::AllowsChannels(value) => format!("allows_channels = {value}"),
        SiteRecord::Filtered(server_uuid) => return add_filtered(session, meta, job, server_uuid).await,
    };
    let sql = format!("UPDATE {} SET {assignment} WHERE {}", meta.table(TABLE), job_condition(job));
    session.execute(sql).await.map(drop)
}

/// This is repeated until the row has reached that server, so it logs nothing if the row exists.
async fn add_filtered(session: &mut Session, meta: &Meta, job: &JobId, server_uuid: &str) -> Result<(), Error> {
    let table = meta.table(FILTERED_TABLE);
    let row = format!("{}, {}", job_values(job), quote::text(server_uuid));
    let insert = format!("INSERT INTO {table} VALUES ({row}) ON DUPLICATE KEY UPDATE job = job");
    match session.execute(&insert).await {
        Err(error) if is_missing(&error) => {
            session
                .execute(format!("CREATE TABLE IF NOT EXISTS {table} {FILTERED_DEFINITION}"))
                .await?;
            session.execute(&insert).await.map(drop)
        }
        inserted => inserted.map(drop),
    }
}

pub(crate) async fn purge(session: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    for table in [TABLE, FILTERED_TABLE] {
        match session.execute(format!("DELETE FROM {}", meta.job_rows(table, job))).await {
            Err(error) if is_missing(&error) => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}
