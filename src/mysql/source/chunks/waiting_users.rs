//! Notices that somebody waits for a table that a long read of ours holds, and ends that read.
//!
//! Used by `chunk_reader`. A SELECT holds its table's metadata lock until it ends: an ALTER, RENAME, LOCK TABLES or FLUSH waits for it, and
//! every later statement on the table waits behind those. Which sessions wait is not for every account to see, so a second session does what
//! any user does: it reads nothing from the table. When that takes time, users wait too.

use std::time::Duration;

use tokio::time::sleep;

use crate::core::job::spec::DatabaseSpec;
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::session;

/// Time between two probes, and before the first: most chunks are read by then. With two `PROBE_MS` it is the longest that users wait.
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// How long a probe, which reads no row, may take. Guess: far above a round trip, so that a server under load is not taken for one whose users wait.
const PROBE_MS: u32 = 150;
/// Errors of a probe that had to wait: the time limit of the query, and that of the wait for a lock.
const HAD_TO_WAIT: [u16; 2] = [3024, 1205];

/// The second session. It is connected for the first read that takes long.
#[derive(Debug)]
pub(crate) struct WaitingUsers {
    spec: DatabaseSpec,
    session: Option<Session>,
    has_ended_read: bool,
}

impl WaitingUsers {
    pub(crate) fn of(spec: &DatabaseSpec) -> Self {
        Self {
            spec: spec.clone(),
            session: None,
            has_ended_read: false,
        }
    }

    /// Ends connection `reading` once somebody waits for `table`, and returns then only. May be dropped at any time.
    ///
    /// # Errors
    /// A second connection cannot be made, so nobody knows whether users wait.
    pub(crate) async fn end_read(&mut self, table: &TableName, reading: u32) -> Result<(), Error> {
        loop {
            sleep(PROBE_EVERY).await;
            // A probe owns the session: if the probe is dropped in the middle, the connection cannot be used again.
            let mut session = match self.session.take() {
                Some(session) => session,
                None => session::connect(&self.spec).await?,
            };
            if is_free(&mut session, table).await? || is_free(&mut session, table).await? {
                self.session = Some(session);
                continue;
            }
            self.has_ended_read = true;
            end(&mut session, reading).await?;
            self.session = Some(session);
            return Ok(());
        }
    }

    /// The connection of the last read was ended, or is about to be, although the read may have been quicker.
    pub(crate) fn take_has_ended_read(&mut self) -> bool {
        std::mem::take(&mut self.has_ended_read)
    }
}

/// Nobody waits for the table.
async fn is_free(session: &mut Session, table: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT /*+ MAX_EXECUTION_TIME({PROBE_MS}) */ 1 FROM {} LIMIT 0",
        quote::table(table)
    );
    match session.execute(sql).await {
        Err(error) if error.server_code().is_some_and(|code| HAD_TO_WAIT.contains(&code)) => Ok(false),
        Err(error) if error.is_connection_gone() => Err(error),
        // The read itself meets whatever else is wrong with the table.
        Ok(_) | Err(_) => Ok(true),
    }
}

/// Ends a connection of the same account, and with it the lock it holds or waits for. One that has ended by itself is no error.
///
/// # Errors
/// The connection that was to do it failed.
pub(crate) async fn end(session: &mut Session, connection: u32) -> Result<(), Error> {
    match session.execute(format!("KILL {connection}")).await {
        Err(error) if error.is_connection_gone() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
