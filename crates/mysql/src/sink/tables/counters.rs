//! Keeps the `AUTO_INCREMENT` counters of the target's tables in step with the source.
//!
//! A table is created with the source's counter (`create`), and each written row advances it. That misses values that the source
//! used up without leaving a row. This module raises the counter for values used up during the copy, and for tables that already
//! existed on the target. `peer_replication::apply::net_effect` handles rows that are inserted and deleted within one group.

use peer_schema::quote;
use peer_schema::sql::name::TableName;
use tracing::{info, warn};

use crate::error::Error;
use crate::schema::inspect;
use crate::session::{LockTimeout, Session};

/// Number of attempts to lock the table. Each attempt waits only one second, because other users of the target queue behind the
/// lock request.
const ATTEMPTS: u32 = 3;

/// Raises the table's `AUTO_INCREMENT` counter if it is too low; never lowers it. If other sessions keep the table locked, leaves
/// the counter unchanged and logs what the operator should do.
pub(crate) async fn raise(session: &mut Session, table: &TableName, next: u64) -> Result<(), Error> {
    let sql = format!("ALTER TABLE {} AUTO_INCREMENT = {next}", quote::table(table));
    session.set_lock_timeout(LockTimeout::Brief).await?;
    let mut tries = 0;
    loop {
        tries += 1;
        match raise_once(session, table, next).await {
            Err(error) if error.is_lock_conflict() && tries < ATTEMPTS => {}
            Err(error) if error.is_lock_conflict() => {
                warn!(%table, %error, todo = %sql, "the AUTO_INCREMENT counter is still lower than on the source, so the target \
                    could reuse values");
                break;
            }
            outcome => break outcome?,
        }
    }
    session.set_lock_timeout(LockTimeout::Normal).await
}

/// Like `raise`, but makes one attempt, which fails if the lock wait times out.
pub async fn raise_once(session: &mut Session, table: &TableName, next: u64) -> Result<(), Error> {
    let name = quote::table(table);
    if inspect::definition(session, table)
        .await?
        .is_none_or(|found| found.counter.unwrap_or(1) < next)
    {
        session.execute(format!("ALTER TABLE {name} AUTO_INCREMENT = {next}")).await?;
        info!(%table, next, "AUTO_INCREMENT counter set to the source's value");
    }
    Ok(())
}
