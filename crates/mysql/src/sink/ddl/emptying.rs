//! Empties a target table without making its readers wait.

use std::time::Duration;

use peer_schema::quote;
use peer_schema::sql::name::TableName;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::schema::base_table::write_lock;
use crate::session::LockTimeout;
use crate::sink::committer::Committer;

/// Interval between attempts to truncate a table while it is being emptied row by row.
const TRUNCATE_INTERVAL: Duration = Duration::from_secs(10);
/// Number of rows deleted per transaction when a table is emptied row by row. Estimated to take a second or two.
const EMPTIED_ROWS: u64 = 20_000;

/// If another session is reading the table, the rows are deleted in fenced batches. Returns early if `stop` is cancelled.
pub(super) async fn empty(name: &TableName, committer: &mut Committer, stop: &CancellationToken) -> Result<(), Error> {
    let table = quote::table(name);
    let delete = format!("DELETE FROM {table} LIMIT {EMPTIED_ROWS}");
    let mut truncate_at = Instant::now();
    while !stop.is_cancelled() {
        committer.keep_alive()?;
        if Instant::now() >= truncate_at {
            match truncate(&table, committer).await {
                Err(error) if error.is_lock_conflict() => truncate_at = Instant::now() + TRUNCATE_INTERVAL,
                outcome => return outcome,
            }
        }
        let next = committer.committed().next();
        committer.write_origin_mark(&next).await?;
        committer.execute(&write_lock(name)).await?;
        let deleted = committer.execute(&delete).await?;
        committer.commit_after_clearing(next).await?;
        if deleted < EMPTIED_ROWS {
            break;
        }
    }
    Ok(())
}

async fn truncate(quoted_table: &str, committer: &mut Committer) -> Result<(), Error> {
    let session = committer.session().await?.session();
    // The table's readers are blocked while `TRUNCATE` waits.
    session.set_lock_timeout(LockTimeout::Brief).await?;
    let truncated = session.execute(format!("TRUNCATE TABLE {quoted_table}")).await;
    session.set_lock_timeout(LockTimeout::Normal).await?;
    truncated.map(drop)
}
