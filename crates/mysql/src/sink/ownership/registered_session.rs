//! The sessions that write for a job. Each is registered before its first use, and killed by the next owner
//! (docs/algorithms/fenced-commit.md).
//!
//! Used by `fence` for takeovers, and by all code that opens a session. Each session holds a user lock that distinguishes it from
//! a later session with the same connection id. The lock is freed only when the session is gone and rolled back. (MySQL does not
//! expose a session's connect time, which could otherwise identify it.)

use std::time::Duration;

use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Side};
use peer_replication::ids::{Epoch, JobId};
use peer_schema::quote;
use peer_schema::stable_hash::hex256;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::server::activity::{self, Process};
use crate::session::Session;
use crate::sink::ownership::fence_row::{IS_FENCED, rejection_cause};
use crate::sink::ownership::meta::{Meta, job_condition, job_values};

/// Time allowed for the killed sessions of older owners to end. Rolling back a large transaction is estimated to take about as
/// long as writing it. The caller retries if the time runs out.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks on a session that is being killed.
const CLEAR_DELAY: Duration = Duration::from_millis(20);

/// Takes the user lock that identifies an apply session, and registers the session. Call it before the session is used.
pub(crate) async fn register(
    control: &mut Session,
    meta: &Meta,
    job: &JobId,
    epoch: Epoch,
    apply: &mut Session,
) -> Result<(), Error> {
    let lock = lock_name(job, epoch, apply.connection_id());
    if !apply.get_lock(&lock, Duration::ZERO).await? {
        return Err(apply.unexpected("a user lock held by another session", "a lock that only this session uses"));
    }
    let sql = format!(
        "INSERT INTO {} (job, incarnation, epoch, connection_id, lock_name) VALUES ({}, (SELECT f.epoch FROM {} f WHERE {} AND f.epoch = {epoch} \
         LOCK IN SHARE MODE), {}, {})",
        meta.table("session"),
        job_values(job),
        meta.table("fence"),
        job_condition(job),
        apply.connection_id(),
        quote::text(&lock)
    );
    match control.execute(sql).await {
        Ok(_) => Ok(()),
        Err(error) if error.server_code() == Some(1048) => Err(rejection_cause(control, meta, job, epoch).await?),
        Err(error) => Err(error),
    }
}

/// Removes the registration of a session that has ended.
pub(crate) async fn unregister(control: &mut Session, meta: &Meta, job: &JobId, epoch: Epoch, conn_id: u32) -> Result<(), Error> {
    let job_rows = meta.job_rows("session", job);
    let sql = format!("DELETE FROM {job_rows} AND epoch = {epoch} AND connection_id = {conn_id}");
    control.execute(sql).await.map(drop)
}

/// Returns the name of a session's user lock. It has at most 60 characters (4 + 24 + 1 + 20 + 1 + 10); the server allows 64.
fn lock_name(job: &JobId, epoch: Epoch, conn_id: u32) -> String {
    let hash = hex256(job.to_string().as_bytes());
    format!("peer{}.{epoch}.{conn_id}", &hash[..24])
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KillWait {
    KillOnly,
    /// Kill the sessions, and wait until they have rolled back.
    UntilGone,
}

/// Kills the registered sessions of all epochs before `epoch`. A connection ID that another session has reused since is skipped.
pub(super) async fn kill_older(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    epoch: Epoch,
    wait: KillWait,
) -> Result<(), Error> {
    let deadline = Instant::now() + CLEAR_TIMEOUT;
    loop {
        let mut alive = older_sessions(session, meta, job, epoch).await?;
        alive.retain(|_| IS_FENCED);
        for conn_id in &alive {
            kill(session, *conn_id).await?;
        }
        if wait == KillWait::KillOnly {
            return Ok(());
        }
        if alive.is_empty() {
            break;
        }
        if Instant::now() >= deadline {
            explain_blocked_commit(session, meta, job).await?;
            return Err(Error::timed_out(
                session.address(),
                "the request to kill the previous owner's sessions",
                CLEAR_TIMEOUT,
            ));
        }
        sleep(CLEAR_DELAY).await;
    }
    let sql = format!("DELETE FROM {} AND epoch < {epoch}", meta.job_rows("session", job));
    session.execute(sql).await.map(drop)
}

/// Explains why a commit of one of these sessions does not finish; `None` if none is blocked.
pub(crate) fn blocked_commit(processes: &[Process]) -> Option<Diagnostic> {
    processes.iter().filter(|process| process.seconds >= 3).find_map(|process| {
        let (sentence, fix) = if process.state.contains("semi-sync") {
            (
                "a commit on the target is waiting for an acknowledgement from a semisynchronous replica",
                "bring the target's semisynchronous replicas back",
            )
        } else if process.state.contains("handler commit") || process.state.contains("disk") {
            (
                "the target cannot finish a commit, usually because its disk is full (see its error log)",
                "free up disk space on the target",
            )
        } else {
            return None;
        };
        Some(Diagnostic::stating(ErrorCode::WaitingForTransaction, "target", sentence, fix))
    })
}

/// Fails with the cause if an earlier owner's session cannot end because its commit is blocked.
pub(super) async fn explain_blocked_commit(session: &mut Session, meta: &Meta, job: &JobId) -> Result<(), Error> {
    let older = older_sessions(session, meta, job, Epoch(u64::MAX)).await?;
    let mut processes = activity::processes(session).await?;
    processes.retain(|process| older.contains(&process.id));
    blocked_commit(&processes).map_or(Ok(()), |cause| Err(Error::Blocked(Box::new(cause))))
}

async fn older_sessions(session: &mut Session, meta: &Meta, job: &JobId, epoch: Epoch) -> Result<Vec<u64>, Error> {
    let job_rows = meta.job_rows("session", job);
    let sql = format!("SELECT connection_id FROM {job_rows} AND epoch < {epoch} AND IS_USED_LOCK(lock_name) = connection_id");
    session.rows(sql).await
}

pub(crate) async fn kill(session: &mut Session, conn_id: u64) -> Result<(), Error> {
    match session.execute(format!("KILL CONNECTION {conn_id}")).await {
        Ok(_) => Ok(()),
        // Error 1094 means that the session has already ended.
        Err(Error::Server { code: 1094, .. }) => Ok(()),
        Err(Error::Server { code: 1095, message, .. }) => Err(Error::unsuitable(
            format!("session {conn_id} on the target"),
            format!("a session of the job's previous owner, which used a different account: {message}"),
            "the privilege to kill the session",
            Action::sql(format!("KILL {conn_id}"))
                .on(Side::Target)
                .note("With CONNECTION_ADMIN, the account can do this itself."),
        )),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::ids::{Incarnation, JobName};

    use super::*;

    #[test]
    fn lock_name_fits_server_limit() {
        let job = JobId {
            name: JobName("j".repeat(64)),
            incarnation: Incarnation(u64::MAX),
        };
        let name = lock_name(&job, Epoch(u64::MAX), u32::MAX);
        assert!(name.len() <= 64, "{} characters: {name}", name.len());
    }
}
