//! The control sessions that the jobs of a peer share on one target. They work on the meta tables and read definitions, and never
//! write replicated rows.
//!
//! A job borrows a session for a few statements. The pool grows only while no session comes back, so each job that is blocked
//! delays the others by `WAIT_MAX`, and a burst of short statements needs no more connections.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::fence;

/// While fewer sessions are borrowed, another one is opened without waiting.
const BORROWED_FREELY: usize = 2;
/// How long to wait for a borrowed session before another one is opened.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// How long to wait for a borrowed session if the server refuses another one.
const LIMIT_WAIT: Duration = Duration::from_secs(1);
/// Idle time after which a session is closed.
const IDLE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct SessionPool {
    endpoint: Database,
    /// The most recently used session is last.
    idle: Mutex<Vec<Session>>,
    borrowed: AtomicUsize,
    returned: Notify,
    /// Held by the borrower that is next in line.
    line: tokio::sync::Mutex<()>,
}

/// A borrowed session. It must have no open transaction and unchanged settings when it is dropped. It is reused only if all
/// statements have succeeded.
#[derive(Debug)]
pub(crate) struct PooledSession {
    pool: Arc<SessionPool>,
    /// `None` while the session is being opened.
    session: Option<Session>,
}

impl SessionPool {
    pub(crate) fn new(endpoint: Database) -> Arc<Self> {
        Arc::new(Self {
            endpoint,
            idle: Mutex::default(),
            borrowed: AtomicUsize::new(0),
            returned: Notify::new(),
            line: tokio::sync::Mutex::default(),
        })
    }

    /// # Errors
    /// A new session cannot be opened, or the secret no longer permits the login.
    pub(crate) async fn borrow(self: &Arc<Self>) -> Result<PooledSession, Error> {
        loop {
            let mut borrowed = self.reserve().await;
            match &mut borrowed.session {
                Some(session) => session.reread_secret(&self.endpoint)?,
                None => match self.open().await {
                    Ok(session) => borrowed.session = Some(session),
                    Err(error) if error.is_connection_limit() => {
                        drop(borrowed);
                        timeout(LIMIT_WAIT, self.await_idle()).await.map_err(|_| error)?;
                        continue;
                    }
                    Err(error) => return Err(error),
                },
            }
            return Ok(borrowed);
        }
    }

    async fn await_idle(&self) {
        while self.idle.lock().is_empty() {
            sleep(WAIT_MAX).await;
        }
    }

    /// Opens a control session that does not belong to the pool.
    pub(crate) async fn open(&self) -> Result<Session, Error> {
        let mut session = Session::connect(&self.endpoint).await?;
        fence::prepare_control(&mut session).await?;
        Ok(session)
    }

    async fn reserve(self: &Arc<Self>) -> PooledSession {
        let _next = self.line.lock().await;
        let must_wait = || self.idle.lock().is_empty() && self.borrowed.load(Ordering::Relaxed) >= BORROWED_FREELY;
        while must_wait() && timeout(WAIT_MAX, self.returned.notified()).await.is_ok() {}
        self.borrowed.fetch_add(1, Ordering::Relaxed);
        PooledSession {
            pool: Arc::clone(self),
            session: self.idle.lock().pop(),
        }
    }

    /// Closes the sessions that have not been needed for a while.
    pub(crate) fn shrink(&self) {
        close(self.idle.lock().extract_if(.., |session| session.idle_time() > IDLE_MAX));
    }
}

impl Drop for SessionPool {
    fn drop(&mut self) {
        close(self.idle.get_mut().drain(..));
    }
}

fn close(sessions: impl Iterator<Item = Session>) {
    let runtime = tokio::runtime::Handle::try_current();
    for session in sessions {
        if let Ok(runtime) = &runtime {
            runtime.spawn(session.close());
        }
    }
}

impl Deref for PooledSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        self.session.as_ref().expect("`borrow` has opened it")
    }
}

impl DerefMut for PooledSession {
    fn deref_mut(&mut self) -> &mut Session {
        self.session.as_mut().expect("`borrow` has opened it")
    }
}

impl Drop for PooledSession {
    fn drop(&mut self) {
        let mut idle = self.pool.idle.lock();
        match self.session.take() {
            Some(session) if !session.has_failed() => idle.push(session),
            // The server may have restarted or moved, which would have ended the other sessions too.
            Some(session) if session.is_gone() => close(idle.drain(..).chain([session])),
            failed => close(failed.into_iter()),
        }
        self.pool.borrowed.fetch_sub(1, Ordering::Relaxed);
        self.pool.returned.notify_one();
    }
}
