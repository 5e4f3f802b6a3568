//! Sessions on a source. The source's applications have priority: whatever happens to this peer, their statements never wait long
//! for ours.
//!
//! Every session on a source is opened here. Our statements stop waiting for a table lock after a second, and the server aborts a
//! statement whose result is not being read. `blocking_monitor` monitors statements that may run longer.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::sleep;

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;
use crate::session::session_settings::SessionPurpose;

/// Idle time after which a job closes a session that it opens on demand.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// Connects for queries whose answers are small.
///
/// # Errors
/// Same as `Session::connect`.
pub fn connect(spec: &Database) -> BoxFuture<'_, Result<Session, Error>> {
    Box::pin(async move {
        let mut session = Session::connect(spec).await?;
        prepare(&mut session).await?;
        Ok(session)
    })
}

/// Connects for queries that return rows of user tables, which may be as large as MySQL allows.
///
/// # Errors
/// Same as `Session::connect`.
pub async fn connect_for_rows(spec: &Database) -> Result<Session, Error> {
    let mut session = Session::connect_for_rows(spec).await?;
    prepare(&mut session).await?;
    Ok(session)
}

pub async fn prepare(session: &mut Session) -> Result<(), Error> {
    session.configure(SessionPurpose::Source).await
}

/// Closes a session that has not been used for a while.
pub(crate) fn close_if_idle(session: &mut Option<Session>) {
    if let Some(idle) = session.take_if(|session| session.idle_time() > IDLE_MAX) {
        tokio::spawn(idle.close());
    }
}

/// Passes a session from one statement of a migration to the next, and closes it when none follows.
#[derive(Clone, Debug, Default)]
pub struct SpareSession(Arc<Mutex<Option<Session>>>);

impl SpareSession {
    const IDLE_MAX: Duration = Duration::from_millis(500);

    pub(crate) async fn take_or_connect(&self, spec: &Database) -> Result<Session, Error> {
        let spare = self.slot().take();
        let Some(mut session) = spare else {
            return connect(spec).await;
        };
        session.reread_secret(spec)?;
        Ok(session)
    }

    /// The session must be as `connect` has left it.
    pub(crate) fn keep(&self, session: Session) {
        *self.slot() = Some(session);
        let spare = self.clone();
        tokio::spawn(async move {
            sleep(Self::IDLE_MAX).await;
            let idle = spare.slot().take_if(|session| session.idle_time() >= Self::IDLE_MAX);
            if let Some(session) = idle {
                session.close().await;
            }
        });
    }

    fn slot(&self) -> MutexGuard<'_, Option<Session>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks that a session is connected to the server whose binlog is being streamed. Rows read from another server would be merged
/// at a binlog position that does not apply to them.
///
/// # Errors
/// The servers differ. The flow restarts, and the stream connects to the server that is now at the address.
pub fn check_server(address: &str, found: &str, expected: &str) -> Result<(), Error> {
    if found == expected {
        return Ok(());
    }
    Err(Error::lost(
        address,
        format!("the address now points to server {found} instead of {expected}"),
    ))
}
