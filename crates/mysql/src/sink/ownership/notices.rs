//! Notices that one writer of a target table leaves for the others, whose contracts it cannot amend without their fences.
//!
//! Each kind of notice has a table in the meta schema, which is created when it is first needed.

use std::collections::HashSet;

use itertools::Itertools;
use peer_replication::ids::{Epoch, JobId};
use peer_replication::planner::Notice;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_values};

const DEFINITION: &str = "(job VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL, incarnation BIGINT UNSIGNED NOT NULL, \
    schema_name VARCHAR(64) NOT NULL, table_name VARCHAR(64) NOT NULL, \
    PRIMARY KEY (job, incarnation, schema_name, table_name)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin";
const NO_SUCH_TABLE: u16 = 1146;

fn table_name(notice: Notice) -> &'static str {
    match notice {
        Notice::SharedTable => "shared_table",
        Notice::LostRows => "lost_rows",
    }
}

fn create_statement(notice: Notice, meta: &Meta) -> String {
    let comment = match notice {
        Notice::SharedTable => "Target tables that a job has shared with other jobs",
        Notice::LostRows => "Source tables whose target table was created again by another writer",
    };
    let table = meta.table(table_name(notice));
    format!("CREATE TABLE IF NOT EXISTS {table} {DEFINITION} COMMENT='{comment}'")
}

/// Commits this notice about a table for each of the jobs. The session must have no open transaction.
pub(crate) async fn record(notice: Notice, session: &mut Session, meta: &Meta, jobs: &[(JobId, TableName)]) -> Result<(), Error> {
    let row = |(job, name): &(JobId, TableName)| {
        let [schema, table] = [&name.schema, &name.table].map(|name| quote::text(name));
        format!("({}, {schema}, {table})", job_values(job))
    };
    session.execute(create_statement(notice, meta)).await?;
    let table = meta.table(table_name(notice));
    let rows = jobs.iter().map(row).join(", ");
    let sql = format!("INSERT INTO {table} VALUES {rows} ON DUPLICATE KEY UPDATE job = job");
    session.execute(sql).await?;
    session.execute("COMMIT").await.map(drop)
}

/// Returns the tables about which a job has this notice.
pub(crate) async fn read(notice: Notice, session: &mut Session, meta: &Meta, job: &JobId) -> Result<HashSet<TableName>, Error> {
    let sql = format!(
        "SELECT schema_name, table_name FROM {}",
        meta.job_rows(table_name(notice), job)
    );
    let rows: Vec<(String, String)> = default_if_missing(session.rows(sql).await)?;
    Ok(rows.into_iter().map(|(schema, table)| TableName { schema, table }).collect())
}

/// Returns the statement that deletes a job's notice about one table. It fails unless such a notice was ever recorded.
pub(crate) fn delete_statement(notice: Notice, meta: &Meta, job: &JobId, name: &TableName) -> String {
    let [schema, table] = [&name.schema, &name.table].map(|name| quote::text(name));
    let rows = meta.job_rows(table_name(notice), job);
    format!("DELETE FROM {rows} AND schema_name = {schema} AND table_name = {table}")
}

/// Deletes a job's notice about one table. Does nothing if the fence has moved on from `epoch`.
pub(crate) async fn delete(
    notice: Notice,
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    epoch: Epoch,
    name: &TableName,
) -> Result<(), Error> {
    let sql = format!(
        "{} AND EXISTS (SELECT 1 FROM {} AND epoch = {epoch} LOCK IN SHARE MODE)",
        delete_statement(notice, meta, job, name),
        meta.job_rows("fence", job)
    );
    default_if_missing(session.execute(sql).await).map(drop)
}

/// Deletes all notices for a job.
pub(crate) async fn purge(session: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    for notice in [Notice::SharedTable, Notice::LostRows] {
        let sql = format!("DELETE FROM {}", meta.job_rows(table_name(notice), job));
        default_if_missing(session.execute(sql).await)?;
    }
    Ok(())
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
    fn tables_match_golden_file() {
        let golden = include_str!("../../../../../tests/golden/v1/peer_meta.sql");
        for notice in [Notice::SharedTable, Notice::LostRows] {
            assert!(golden.contains(&format!("{};", create_statement(notice, &Meta::new("peer_meta")))));
        }
    }
}
