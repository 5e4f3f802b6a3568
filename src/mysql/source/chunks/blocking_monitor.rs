//! Detects that another session is waiting for a table that one of our long reads holds, and kills that read.
//!
//! Used by `chunk_reader`. A SELECT holds its table's metadata lock until it ends. An ALTER, RENAME, LOCK TABLES or FLUSH
//! statement waits for that lock, and every later statement on the table queues behind the waiting statement. Not every account
//! can see waiting sessions, so a second session probes the table with a query that reads no rows. If the probe is blocked, so
//! are the application's sessions.

use std::time::Duration;

use tokio::time::sleep;

use crate::core::job::spec::DatabaseSpec;
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::flavor::TIME_LIMIT_EXCEEDED;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::session;

/// Interval between probes, and delay before the first probe. Most chunks are read within this time, so they need no probe. Other
/// sessions are blocked for at most this interval plus twice `PROBE_MS`.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for a probe, which reads no rows. It is far above a round trip, so that a loaded server is not mistaken for a
/// blocked table (guess).
const PROBE_MS: u32 = 150;
/// Detects sessions that wait for a table, using a second connection that is opened on the first slow read.
#[derive(Debug)]
pub(crate) struct BlockingMonitor {
    spec: DatabaseSpec,
    session: Option<Session>,
    was_killed: bool,
}

impl BlockingMonitor {
    pub(crate) fn new(spec: &DatabaseSpec) -> Self {
        Self {
            spec: spec.clone(),
            session: None,
            was_killed: false,
        }
    }

    /// Waits until another session is blocked on `table`, then kills the connection `reading`. Cancel-safe.
    ///
    /// # Errors
    /// A second connection cannot be opened, so waiting sessions cannot be detected.
    pub(crate) async fn kill_if_blocking(&mut self, table: &TableName, reading: u32) -> Result<(), Error> {
        loop {
            sleep(PROBE_INTERVAL).await;
            // Take the session out of `self` during the probe. If the probe is cancelled midway, the connection is unusable and
            // must be dropped with it.
            let mut session = match self.session.take() {
                Some(session) => session,
                None => session::connect(&self.spec).await?,
            };
            if is_free(&mut session, table).await? || is_free(&mut session, table).await? {
                self.session = Some(session);
                continue;
            }
            self.was_killed = true;
            kill(&mut session, reading).await?;
            self.session = Some(session);
            return Ok(());
        }
    }

    /// Whether the connection of the last read was killed or is about to be, even if the read finished first.
    pub(crate) fn take_killed(&mut self) -> bool {
        std::mem::take(&mut self.was_killed)
    }
}

/// Returns whether no session is waiting for the table.
async fn is_free(session: &mut Session, table: &TableName) -> Result<bool, Error> {
    let sql = session
        .flavor()
        .time_limited(PROBE_MS, &format!("1 FROM {} LIMIT 0", quote::table(table)));
    match session.execute(sql).await {
        Err(error) if error.is_lock_conflict() || error.server_code().is_some_and(|code| TIME_LIMIT_EXCEEDED.contains(&code)) => {
            Ok(false)
        }
        Err(error) if error.is_connection_gone() => Err(error),
        // The read itself reports any other problem with the table.
        Ok(_) | Err(_) => Ok(true),
    }
}

/// Kills a connection of the same account, which releases the lock that it holds or waits for. It is not an error if the
/// connection has already ended.
///
/// # Errors
/// The connection that sends the KILL failed.
pub(crate) async fn kill(session: &mut Session, connection: u32) -> Result<(), Error> {
    match session.execute(format!("KILL {connection}")).await {
        Err(error) if error.is_connection_gone() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
