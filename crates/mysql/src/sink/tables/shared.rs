//! The records and locks by which jobs with the same meta schema share a target table.

use std::collections::HashMap;
use std::time::Duration;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use peer_replication::diagnostic::Action;
use peer_replication::ids::{Incarnation, JobId, JobName};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::hex256;
use peer_schema::table::SourceTable;

use crate::error::Error;
use crate::meta::meta_schema::{NO_SUCH_COLUMN, TARGET_KEY, TARGET_NAME};
use crate::session::Session;
use crate::sink::ownership::meta::Meta;

/// Maximum wait for another job's change to a merged table. The job then reports the wait, and retries.
const SHARD_LOCK_TIMEOUT: Duration = Duration::from_secs(20);
const TABLES_PER_QUERY: usize = 1_000;

/// Returns the source tables that other jobs replicate into these target tables, by the names of those in lowercase.
pub(crate) async fn writers_of(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    targets: &[TableName],
) -> Result<HashMap<TableName, Vec<(JobId, SourceTable)>>, Error> {
    let mut writers: HashMap<TableName, Vec<_>> = HashMap::new();
    let names: Vec<String> = targets.iter().map(|target| target.folded().to_string()).unique().collect();
    for names in names.chunks(TABLES_PER_QUERY) {
        let query = |target: &str| {
            format!(
                "SELECT job, incarnation, definition FROM {} WHERE job <> {} AND {target} IN ({}) ORDER BY job, ordinal",
                meta.table("table_definition"),
                quote::text(&job.name.0),
                quote::text_list(names)
            )
        };
        let rows: Vec<(String, u64, String)> = match session.rows(query(TARGET_KEY)).await {
            Err(error) if error.server_code() == Some(NO_SUCH_COLUMN) => {
                session.rows(query(&format!("LOWER({TARGET_NAME})"))).await?
            }
            rows => rows?,
        };
        for (job, incarnation, text) in rows {
            // Ignore a definition that was written by another version of `peer` and cannot be parsed.
            if let Ok(table) = serde_json::from_str::<SourceTable>(&text) {
                let job = JobId::new(JobName(job), Incarnation(incarnation));
                writers.entry(table.target_name().folded()).or_default().push((job, table));
            }
        }
    }
    Ok(writers)
}

/// Returns the name of the user lock that lets one job at a time change the definition of a merged table.
pub(crate) fn lock_name(target: &TableName) -> String {
    hex256(format!("shards\n{target}").to_lowercase().as_bytes())[..60].to_owned()
}

pub(crate) async fn lock_definition(session: &mut Session, target: &TableName) -> Result<(), Error> {
    let name = quote::text(&lock_name(target));
    let lock = format!("SELECT GET_LOCK({name}, {})", SHARD_LOCK_TIMEOUT.as_secs());
    let locking = session.with_timeout(2 * SHARD_LOCK_TIMEOUT, "a wait for a user lock", async |conn| {
        conn.query_first::<Option<i64>, _>(lock).await
    });
    if locking.await?.flatten() != Some(1) {
        let holder = session.first::<Option<u64>>(format!("SELECT IS_USED_LOCK({name})")).await?;
        let place = holder.flatten().map(|id| format!(" in session {id}")).unwrap_or_default();
        return Err(Error::blocked(
            format!("table {target}"),
            format!("another job to finish altering {target}{place}"),
            "one schema change at a time on a merged table",
            Action::nothing("The job continues when that schema change has finished."),
        ));
    }
    Ok(())
}
