//! Keeps the `AUTO_INCREMENT` counters of the target's tables in step with the source.
//!
//! A table is created with the source's counter (`create`), and each written row advances it. This module covers numbers that no
//! row shows: those used up in a table that existed already, or during the copy. `core::apply::net_effect` handles rows that are
//! inserted and deleted within one group.

use tracing::{info, warn};

use crate::core::row::row_counter::next_number;
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;

/// Tries to lock the table, one second each. They are short because users of the target queue behind the lock request (a guess).
const TRIES: u32 = 3;
/// The wait of such a try, and that of the session otherwise.
const SHORT_WAIT: &str = "SET SESSION lock_wait_timeout = 1";
const USUAL_WAIT: &str = "SET SESSION lock_wait_timeout = 10";

/// Sets a counter that is behind; never back. A table that others keep locked stays as it is, and the log says what to do.
pub(crate) async fn raise(session: &mut Session, table: &TableName, next: u64) -> Result<(), Error> {
    let sql = format!("ALTER TABLE {} AUTO_INCREMENT = {next}", quote::table(table));
    session.execute(SHORT_WAIT).await?;
    let mut tries = 0;
    loop {
        tries += 1;
        match raise_once(session, table, next).await {
            Err(error) if error.is_lock_conflict() && tries < TRIES => {}
            Err(error) if error.is_lock_conflict() => {
                warn!(%table, %error, todo = %sql, "the counter stays behind the source's: numbers used there could be given out again here");
                break;
            }
            outcome => break outcome?,
        }
    }
    session.execute(USUAL_WAIT).await.map(drop)
}

/// The same with one try, which fails if the table is locked for longer than the session waits.
pub(crate) async fn raise_once(session: &mut Session, table: &TableName, next: u64) -> Result<(), Error> {
    let name = quote::table(table);
    let found = session.first::<(String, String)>(format!("SHOW CREATE TABLE {name}")).await?;
    if found.is_none_or(|(_, sql)| next_number(&sql).unwrap_or(1) < next) {
        session.execute(format!("ALTER TABLE {name} AUTO_INCREMENT = {next}")).await?;
        info!(%table, next, "counter set to that of the source");
    }
    Ok(())
}
