//! Records the target tables in which a job's rows cannot be told from another writer's, in `peer_meta.shared_table`.
//!
//! The rows of a job stay in a table after that job has left it or was purged. This record keeps the remaining jobs from taking those
//! rows for their own. The table is created when it is first needed.

use std::collections::HashSet;

use itertools::Itertools;
use peer_replication::ids::{Epoch, JobId};
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_values};

const TABLE: &str = "shared_table";
const DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, \
    schema_name VARCHAR(64) NOT NULL, table_name VARCHAR(64) NOT NULL, \
    PRIMARY KEY (job, incarnation, schema_name, table_name)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin \
    COMMENT='Target tables that a job has shared with other jobs'";
const NO_SUCH_TABLE: u16 = 1146;

/// Records that these jobs share a target table, which each knows under the given name.
pub(crate) async fn record(session: &mut Session, meta: &Meta, jobs: &[(&JobId, &TableName)]) -> Result<(), Error> {
    let row = |(job, target): &(&JobId, &TableName)| {
        let [schema, table] = [&target.schema, &target.table].map(|name| quote::text(name));
        format!("({}, {schema}, {table})", job_values(job))
    };
    let table = meta.table(TABLE);
    session
        .execute(format!("CREATE TABLE IF NOT EXISTS {table} {DEFINITION}"))
        .await?;
    let rows = jobs.iter().map(row).join(", ");
    let sql = format!("INSERT INTO {table} VALUES {rows} ON DUPLICATE KEY UPDATE job = job");
    session.execute(sql).await.map(drop)
}

/// Returns the target tables that a job has shared.
pub(crate) async fn read(session: &mut Session, meta: &Meta, job: &JobId) -> Result<HashSet<TableName>, Error> {
    let sql = format!("SELECT schema_name, table_name FROM {}", meta.job_rows(TABLE, job));
    let rows: Vec<(String, String)> = default_if_missing(session.rows(sql).await)?;
    Ok(rows.into_iter().map(|(schema, table)| TableName { schema, table }).collect())
}

/// Deletes a job's record of one target table. Does nothing if the fence has moved on from `epoch`.
pub(crate) async fn forget(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    epoch: Epoch,
    target: &TableName,
) -> Result<(), Error> {
    let [schema, table] = [&target.schema, &target.table].map(|name| quote::text(name));
    let sql = format!(
        "DELETE FROM {} AND schema_name = {schema} AND table_name = {table} \
         AND EXISTS (SELECT 1 FROM {} AND epoch = {epoch} LOCK IN SHARE MODE)",
        meta.job_rows(TABLE, job),
        meta.job_rows("fence", job)
    );
    default_if_missing(session.execute(sql).await).map(drop)
}

/// Deletes all records of a job.
pub(crate) async fn purge(session: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    let sql = format!("DELETE FROM {}", meta.job_rows(TABLE, job));
    default_if_missing(session.execute(sql).await).map(drop)
}

fn default_if_missing<T: Default>(outcome: Result<T, Error>) -> Result<T, Error> {
    match outcome {
        Err(error) if error.server_code() == Some(NO_SUCH_TABLE) => Ok(T::default()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_matches_golden_file() {
        let golden = include_str!("../../../../../tests/golden/v1/peer_meta.sql");
        assert!(golden.contains(&format!("`{TABLE}` {DEFINITION};")));
    }
}
