//! Sends the heartbeats of all jobs that a peer owns on one target, and checks that it still owns them
//! (docs/algorithms/fenced-commit.md#idle).
//!
//! An idle owner has no session of its own, whose end would tell it of a takeover or a restart of the server. Each round therefore
//! reads the fences and the commit numbers. This only ends useless work early: every commit checks both again.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use itertools::Itertools;
use parking_lot::Mutex;
use peer_replication::ids::{Epoch, JobId, Seq};
use peer_schema::quote;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::fence_row::IS_FENCED;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::progress_store::heartbeat_statement;
use crate::sink::session_pool::SessionPool;

/// Longest time between two rounds. It exceeds the interval of the owners' heartbeats, which normally start a round.
const CHECK_INTERVAL: Duration = Duration::from_millis(2500);
/// How long a round waits for the heartbeats of other owners, whose timers expire at the same moment.
const GATHER_TIME: Duration = Duration::from_millis(20);

/// An owner's entry. It is served until the owner drops it.
#[derive(Debug)]
pub(crate) struct Tenure {
    job: JobId,
    epoch: Epoch,
    server_uuid: String,
    is_heartbeat_due: AtomicBool,
    /// The number of a commit that the target has confirmed.
    seq: AtomicU64,
    failure: OnceLock<Error>,
}

impl Tenure {
    /// # Errors
    /// The owner has lost the fence, the target has lost a commit, or a round has failed.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    pub(crate) fn committed(&self, seq: Seq) {
        self.seq.store(seq.0, Ordering::Relaxed);
    }

    fn fail(&self, error: Error) {
        self.failure.get_or_init(|| error);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    tenures: Mutex<Vec<Weak<Tenure>>>,
    requested: Notify,
    /// Held during a round.
    round: tokio::sync::Mutex<()>,
}

impl Heartbeats {
    /// Adds an owner that has just taken the fence on the server `server_uuid`.
    pub(crate) fn register(&self, job: JobId, epoch: Epoch, server_uuid: String) -> Arc<Tenure> {
        let tenure = Arc::new(Tenure {
            job,
            epoch,
            server_uuid,
            is_heartbeat_due: AtomicBool::new(false),
            seq: AtomicU64::new(0),
            failure: OnceLock::new(),
        });
        self.tenures.lock().push(Arc::downgrade(&tenure));
        tenure
    }

    /// Has the next round send a heartbeat for this owner.
    pub(crate) fn request(&self, tenure: &Tenure) {
        tenure.is_heartbeat_due.store(true, Ordering::Relaxed);
        self.requested.notify_one();
    }

    /// Withdraws a request, and waits for a heartbeat in flight, which could otherwise recreate the row of a purged job.
    pub(crate) async fn withdraw(&self, tenure: &Tenure) {
        tenure.is_heartbeat_due.store(false, Ordering::Relaxed);
        drop(self.round.lock().await);
    }

    /// Serves the owners on a session of its own, so that heartbeats never wait for the statements of a job.
    pub(crate) async fn run(&self, pool: &Arc<SessionPool>, meta: &Meta) -> Infallible {
        let mut session = None;
        loop {
            if timeout(CHECK_INTERVAL, self.requested.notified()).await.is_ok() {
                sleep(GATHER_TIME).await;
                // This round also serves the requests that were made meanwhile.
                self.requested.notified().now_or_never();
            }
            pool.shrink();
            let _round = self.round.lock().await;
            let tenures = self.current();
            if tenures.is_empty() {
                continue;
            }
            let mut round = async || {
                let mut open = match session.take() {
                    Some(open) => open,
                    None => match pool.open().await {
                        Err(error) if error.is_connection_limit() => {
                            return serve(&mut *pool.borrow().await?, meta, &tenures).await;
                        }
                        opened => opened?,
                    },
                };
                serve(&mut open, meta, &tenures).await?;
                session = Some(open);
                Ok::<_, Error>(())
            };
            // The loss of this one session, or a lock on the row of one job, is no reason to end all owners.
            if round().await.is_err()
                && let Err(error) = round().await
                && !error.is_lock_conflict()
            {
                tenures.iter().for_each(|tenure| tenure.fail(error.clone()));
            }
        }
    }

    fn current(&self) -> Vec<Arc<Tenure>> {
        let mut tenures = self.tenures.lock();
        tenures.retain(|tenure| tenure.upgrade().is_some_and(|tenure| tenure.failure.get().is_none()));
        tenures.iter().filter_map(Weak::upgrade).collect()
    }
}

/// Runs one round.
async fn serve(session: &mut Session, meta: &Meta, tenures: &[Arc<Tenure>]) -> Result<(), Error> {
    // Read these before the target's, which can then only be higher.
    let confirmed: Vec<u64> = tenures.iter().map(|tenure| tenure.seq.load(Ordering::Relaxed)).collect();
    let sql = format!(
        "SELECT f.job, f.incarnation, f.epoch, p.commit_seq FROM {} f LEFT JOIN {} p USING (job, incarnation) WHERE f.job IN ({})",
        meta.table("fence"),
        meta.table("progress"),
        tenures.iter().map(|tenure| quote::text(&tenure.job.name.0)).join(", ")
    );
    let rows: Vec<(String, u64, u64, Option<u64>)> = session.rows(sql).await?;
    let entry = |(job, incarnation, epoch, seq)| ((job, incarnation), (Epoch(epoch), seq));
    let stored: HashMap<(String, u64), (Epoch, Option<u64>)> = rows.into_iter().map(entry).collect();
    let mut due = Vec::new();
    for (tenure, confirmed) in tenures.iter().zip(confirmed) {
        let row = stored.get(&(tenure.job.name.0.clone(), tenure.job.incarnation.0));
        let (found, seq) = row.copied().unzip();
        let held = tenure.epoch;
        if session.server_uuid() != tenure.server_uuid {
            tenure.fail(Error::lost(session.address(), "the address now leads to another server"));
        } else if IS_FENCED && found != Some(held) {
            tenure.fail(Error::FenceLost { held, found });
        } else if IS_FENCED && seq.flatten().unwrap_or(0) < confirmed {
            tenure.fail(Error::lost(
                session.address(),
                "the server no longer has the job's last commit",
            ));
        } else if tenure.is_heartbeat_due.load(Ordering::Relaxed) {
            due.push(tenure);
        }
    }
    if !due.is_empty() {
        // Rows are locked in key order, so that the heartbeats of two peers cannot deadlock.
        let owners = due.iter().map(|tenure| (&tenure.job, tenure.epoch)).sorted().collect_vec();
        session.execute(heartbeat_statement(meta, &owners)).await?;
        due.iter()
            .for_each(|tenure| tenure.is_heartbeat_due.store(false, Ordering::Relaxed));
    }
    Ok(())
}
