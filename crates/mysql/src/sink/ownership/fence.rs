//! Acquires and releases the fence row, which determines who may write, and kills the sessions of older owners
//! (docs/algorithms/fenced-commit.md).
//!
//! Called by `owner`, and by `ownership` on behalf of peers that do not own the job. The database issues the epoch, and a commit
//! with an older epoch is rejected (`progress_commit`). `registered_session` tracks and kills an owner's sessions.

use peer_replication::ids::{ClusterId, Epoch, JobId, JobInstanceId};
use peer_replication::ownership::{AcquireRequest, DEATH_AFTER_MAX, FenceRow};
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;
use crate::session::session_settings::SessionPurpose;
use crate::sink::ownership::fence_row::read;
use crate::sink::ownership::meta::{Meta, job_condition, job_values};
use crate::sink::ownership::registered_session::{KillWait, explain_blocked_commit, kill_older};

/// Maximum number of attempts to increment the epoch. Each attempt waits 2 s for the row lock. If that times out, the sessions
/// that may hold the lock are killed before the next attempt.
const BUMP_ATTEMPTS: u32 = 5;

/// Sets up a session for the meta tables.
pub(crate) async fn prepare_control(session: &mut Session) -> Result<(), Error> {
    session.configure(SessionPurpose::Control).await
}

/// Takes ownership with a new epoch, and kills the sessions of all older owners. If the job was fenced out (`stop --fence`) or
/// another peer has just taken it, this succeeds only if the caller has already seen the current epoch (`request.epoch_seen`).
pub(crate) async fn acquire(session: &mut Session, meta: &Meta, request: &AcquireRequest) -> Result<Epoch, Error> {
    ensure_row(session, meta, request).await?;
    let Some(epoch) = bump(session, meta, request).await? else {
        return Err(acquire_error(session, meta, request).await?);
    };
    if let Err(error) = kill_older(session, meta, &request.job, epoch, KillWait::UntilGone).await {
        // Release the fence. Otherwise the next owner would conclude that the job had crashed this peer.
        drop(release(session, meta, &request.job, epoch, None).await);
        return Err(error);
    }
    Ok(epoch)
}

/// Makes sure that the row exists and belongs to this instance of the job.
async fn ensure_row(session: &mut Session, meta: &Meta, request: &AcquireRequest) -> Result<(), Error> {
    let found = match read(session, meta, &request.job).await? {
        Some(found) => found,
        None => {
            let sql = format!(
                "INSERT IGNORE INTO {} (job, incarnation, cluster_id, job_instance_id, epoch, owner_id, owner_name, owner_generation, \
                 source_epoch, source_peer_id) VALUES ({}, {}, {}, 0, '', '', 0, 0, '')",
                meta.table("fence"),
                job_values(&request.job),
                quote::text(&request.cluster_id.0),
                quote::text(&request.instance.0)
            );
            session.execute(sql).await?;
            let found = read(session, meta, &request.job).await?;
            found.ok_or_else(|| session.unexpected("no fence row", "the row just inserted"))?
        }
    };
    refuse_foreign(&found, &request.job, &request.cluster_id, &request.instance)
}

/// Checks that the row was created by this instance of the job in this cluster.
pub(super) fn refuse_foreign(
    found: &FenceRow,
    job: &JobId,
    cluster_id: &ClusterId,
    instance: &JobInstanceId,
) -> Result<(), Error> {
    if found.cluster_id == *cluster_id && found.instance == *instance {
        return Ok(());
    }
    Err(Error::ForeignProgress {
        text: found.foreign_progress(&job.name, cluster_id),
    })
}

/// Returns the error that explains why this peer could not take the fence row, which existed a moment ago.
async fn acquire_error(session: &mut Session, meta: &Meta, request: &AcquireRequest) -> Result<Error, Error> {
    Ok(match read(session, meta, &request.job).await? {
        Some(row) if row.is_fenced_out() && row.epoch > request.epoch_seen => Error::FencedOut {
            epoch: row.epoch,
            by: row.owner_name,
        },
        Some(row) if row.instance == request.instance && row.epoch > request.epoch_seen => Error::FenceLost {
            held: request.epoch_seen,
            found: Some(row.epoch),
        },
        _ => session.unexpected("no fence row of this instance", "the row read a moment ago"),
    })
}

/// Returns how many consecutive previous owners died right after taking the job.
pub(crate) async fn crash_count(session: &mut Session, meta: &Meta, job: &JobId) -> Result<u32, Error> {
    let sql = format!("SELECT consecutive_crashes FROM {}", meta.job_rows("fence", job));
    Ok(session.first(sql).await?.unwrap_or_default())
}

/// Returns the SQL for the new value of `consecutive_crashes`, computed from the row that the previous owner left. That owner
/// counts as crashed if it held the job only briefly and did not release the job, commit anything or send a heartbeat. The count
/// stays as it is when this same process reconnects.
fn crash_count_sql(meta: &Meta, request: &AcquireRequest) -> String {
    format!(
        "CASE WHEN owner_id = '' \
         OR EXISTS (SELECT 1 FROM {} p WHERE p.job = fence.job AND p.incarnation = fence.incarnation AND p.commit_seq > 0 \
         AND p.updated_at > fence.acquired_at) \
         OR EXISTS (SELECT 1 FROM {} b WHERE b.job = fence.job AND b.incarnation = fence.incarnation AND b.sent_at > fence.acquired_at) THEN 0 \
         WHEN owner_id = {} AND owner_generation = {} THEN consecutive_crashes \
         WHEN acquired_at < NOW(6) - INTERVAL {} SECOND THEN 0 ELSE consecutive_crashes + 1 END",
        meta.table("progress"),
        meta.table("heartbeat"),
        quote::text(&request.owner.0),
        request.generation,
        DEATH_AFTER_MAX.as_secs(),
    )
}

async fn bump(session: &mut Session, meta: &Meta, request: &AcquireRequest) -> Result<Option<Epoch>, Error> {
    let seen = request.epoch_seen;
    let owner = quote::text(&request.owner.0);
    let is_shut = "owner_id = '' AND owner_name <> ''";
    let is_protected = format!(
        "owner_id NOT IN ('', {owner}) AND ABS(TIMESTAMPDIFF(MICROSECOND, acquired_at, NOW(6))) < {}",
        request.protection.as_micros()
    );
    // MySQL assigns columns from left to right, so `consecutive_crashes` still sees the previous owner.
    let sql = format!(
        "UPDATE {} SET consecutive_crashes = {}, epoch = LAST_INSERT_ID(GREATEST(epoch, {seen}) + 1), owner_id = {owner}, \
         owner_name = {}, owner_generation = {}, acquired_at = NOW(6) \
         WHERE {} AND cluster_id = {} AND job_instance_id = {} AND (epoch <= {seen} OR NOT ({is_shut} OR {is_protected}))",
        meta.table("fence"),
        crash_count_sql(meta, request),
        quote::text(&request.owner_name),
        request.generation,
        job_condition(&request.job),
        quote::text(&request.cluster_id.0),
        quote::text(&request.instance.0),
    );
    bump_killing_blockers(session, meta, &request.job, &sql).await
}

/// Bumps the epoch. If the row is locked, kills the registered sessions that may hold the lock and retries. Returns the new
/// epoch; `None` if no row matches.
async fn bump_killing_blockers(session: &mut Session, meta: &Meta, job: &JobId, sql: &str) -> Result<Option<Epoch>, Error> {
    let mut tries = 0;
    loop {
        tries += 1;
        session.execute("BEGIN").await?;
        let outcome = bump_fence_and_progress(session, meta, job, sql).await;
        if matches!(outcome, Ok(Some(_))) {
            session.execute("COMMIT").await?;
            return outcome;
        }
        session.execute("ROLLBACK").await?;
        match outcome {
            Err(error) if error.is_lock_conflict() && tries < BUMP_ATTEMPTS => {
                explain_blocked_commit(session, meta, job).await?;
                kill_older(session, meta, job, Epoch(u64::MAX), KillWait::KillOnly).await?;
            }
            outcome => return outcome,
        }
    }
}

/// Issues a new epoch and also writes it to the progress row, where every commit checks it. The write waits for any running
/// commit to finish.
async fn bump_fence_and_progress(session: &mut Session, meta: &Meta, job: &JobId, sql: &str) -> Result<Option<Epoch>, Error> {
    if session.execute(sql).await? != 1 {
        return Ok(None);
    }
    let issued = session.first::<u64>("SELECT LAST_INSERT_ID()").await?;
    let epoch = Epoch(issued.ok_or_else(|| session.unexpected("no row", "the epoch just issued"))?);
    let sql = format!(
        "UPDATE {} SET epoch = {epoch} WHERE {}",
        meta.table("progress"),
        job_condition(job)
    );
    session.execute(sql).await?;
    Ok(Some(epoch))
}

/// Releases the job without changing the epoch, so that the next owner can take over at once. All sessions are unregistered
/// except `ending`, which has been killed but which the next owner must still wait for. Returns false if this owner had lost the
/// job already.
pub(crate) async fn release(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    epoch: Epoch,
    ending: Option<u32>,
) -> Result<bool, Error> {
    let sql = format!(
        "UPDATE {} SET owner_id = '', owner_name = '' WHERE {} AND epoch = {epoch}",
        meta.table("fence"),
        job_condition(job)
    );
    let is_ours = session.execute(sql).await? == 1;
    let sql = format!(
        "DELETE FROM {} AND epoch = {epoch} AND connection_id <> {}",
        meta.job_rows("session", job),
        ending.unwrap_or_default()
    );
    session.execute(sql).await?;
    Ok(is_ours)
}

/// Increments the epoch of the given fence rows, sets the given values, and kills the previous owner's sessions.
pub(super) async fn replace_owner(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    values: &str,
    rows: &str,
) -> Result<Epoch, Error> {
    let sql = format!(
        "UPDATE {} SET epoch = LAST_INSERT_ID(epoch + 1), {values}, acquired_at = NOW(6) WHERE {rows}",
        meta.table("fence")
    );
    let bumped = bump_killing_blockers(session, meta, job, &sql).await?;
    let epoch = bumped.ok_or_else(|| session.unexpected("a different fence row", "the row read a moment ago"))?;
    kill_older(session, meta, job, epoch, KillWait::UntilGone).await?;
    Ok(epoch)
}
