//! Finds the session whose locks on the target block a job, for display in the job's status.
//!
//! `actors::sink::task` runs this concurrently with the sink. It polls only while the sink has work but commits nothing. It uses
//! a control session and a short time limit, so as not to burden a struggling server. It only reports the blocking session and
//! never kills it.

use std::convert::Infallible;
use std::time::Duration;

use itertools::Itertools;
use peer_flow::sink::{SinkMeter, StallSource};
use peer_flow::timer::aligned_ticker;
use peer_replication::ids::JobId;
use peer_replication::job::{LockHolder, LockWait};
use peer_schema::quote;
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::error::Error;
use crate::server::activity::{self, Process};
use crate::session::Session;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::registered_session::blocked_commit;
use crate::sink::target_server::TargetSpec;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the queries of one poll. The server itself aborts a query of the lock tables after half this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of consecutive polls that must find no lock holder before the reported holder is cleared. One poll is not enough,
/// because a row statement times out after 2 s and is not waiting until it is retried.
const MISSES_MAX: u32 = 3;

/// The columns to read about the session that holds the lock.
const HOLDER: &str = "CAST(holder.PROCESSLIST_ID AS UNSIGNED), COALESCE(holder.PROCESSLIST_USER, ''), COALESCE(holder.PROCESSLIST_HOST, ''), \
    COALESCE(holder.PROCESSLIST_COMMAND, ''), CAST(GREATEST(COALESCE(holder.PROCESSLIST_TIME, 0), 0) AS UNSIGNED), \
    COALESCE(UPPER(SUBSTRING_INDEX(LEFT(TRIM(holder.PROCESSLIST_INFO), 20), ' ', 1)), '')";

/// Reports to `meter` which session holds the locks that block the job.
pub(crate) async fn watch(spec: &TargetSpec, job: &JobId, meter: &SinkMeter) -> Infallible {
    let mut watch = LockWatch {
        spec,
        job,
        misses: MISSES_MAX,
        reported: None,
    };
    let mut ticks = aligned_ticker(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        if meter.is_waiting_for_target() {
            watch.inspect(meter).await;
        } else {
            meter.set_cause(StallSource::Target, None);
            watch.missed(meter);
        }
    }
}

struct LockWatch<'a> {
    spec: &'a TargetSpec,
    job: &'a JobId,
    misses: u32,
    /// The blocking session that was last reported in the log.
    reported: Option<u64>,
}

impl LockWatch<'_> {
    async fn inspect(&mut self, meter: &SinkMeter) {
        let found = match timeout(RESPONSE_TIMEOUT, self.find(meter)).await {
            Ok(Ok(found)) => found,
            Ok(Err(error)) => return debug!(job = %self.job, %error, "cannot inspect the locks on the target"),
            Err(_) => return debug!(job = %self.job, "cannot inspect the locks on the target in time"),
        };
        let Some(wait) = found else { return self.missed(meter) };
        self.misses = 0;
        let holder = wait.holder.as_ref().map(|holder| (holder.session, holder.account.clone()));
        if let Some((session, account)) = holder.filter(|(session, _)| self.reported != Some(*session)) {
            warn!(job = %self.job, reason = %format!("session {session} of {account} holds a lock"), "the target waits for a lock");
            self.reported = Some(session);
        }
        meter.lock_wait(Some(wait));
    }

    /// Records a poll that found no lock holder. Only several such polls in a row are conclusive.
    fn missed(&mut self, meter: &SinkMeter) {
        self.misses = MISSES_MAX.min(self.misses + 1);
        if self.misses == MISSES_MAX {
            self.reported = None;
            meter.lock_wait(None);
        }
    }

    async fn find(&mut self, meter: &SinkMeter) -> Result<Option<LockWait>, Error> {
        let session = &mut *self.spec.pool().borrow().await?;
        let job_rows = Meta::new(&self.spec.sink().meta_schema).job_rows("session", self.job);
        let own = format!("SELECT connection_id FROM {job_rows}");
        let own_ids = session.rows::<u64>(own).await?;
        if own_ids.is_empty() {
            return Ok(None);
        }
        let processes = activity::processes(session).await?;
        let (own, others): (Vec<_>, Vec<_>) = processes.into_iter().partition(|process| own_ids.contains(&process.id));
        meter.set_cause(StallSource::Target, blocked_commit(&own));
        let is_instrumented =
            session.flavor().has_lock_tables() && session.first::<bool>("SELECT @@performance_schema").await? == Some(true);
        let found = if is_instrumented {
            find_holder(session, &own_ids).await
        } else {
            guess_holder(session, &own, &others).await
        };
        match found {
            Err(error) if error.is_missing_privilege() => unknown_holder(session, is_instrumented).await.map(Some),
            found => found,
        }
    }
}

/// Asks the Performance Schema who holds a lock that one of the job's sessions is waiting for.
async fn find_holder(session: &mut Session, own_ids: &[u64]) -> Result<Option<LockWait>, Error> {
    let own = own_ids.iter().join(", ");
    for sql in [row_lock(&own), metadata_lock(&own)] {
        if let Some(holder) = session.first(sql).await? {
            return Ok(Some(wait(holder, true)));
        }
    }
    Ok(None)
}

/// Returns a query that finds the holder of a row lock for which any of the sessions in `own` is waiting.
fn row_lock(own: &str) -> String {
    format!(
        "SELECT /*+ MAX_EXECUTION_TIME({}) */ {HOLDER} FROM performance_schema.data_lock_waits wait \
         JOIN performance_schema.threads own ON own.THREAD_ID = wait.REQUESTING_THREAD_ID \
         JOIN performance_schema.threads holder ON holder.THREAD_ID = wait.BLOCKING_THREAD_ID \
         WHERE own.PROCESSLIST_ID IN ({own}) AND holder.PROCESSLIST_ID NOT IN ({own}) \
         ORDER BY holder.PROCESSLIST_TIME DESC LIMIT 1",
        RESPONSE_TIMEOUT.as_millis() / 2
    )
}

/// Returns a query for the holder of a table, schema or global lock that one of the sessions `own` is waiting for. The shared
/// locks that ordinary reads and writes take block only schema changes, so their holders are reported only if no session holds a
/// stronger lock.
fn metadata_lock(own: &str) -> String {
    format!(
        "SELECT /*+ MAX_EXECUTION_TIME({}) */ {HOLDER} FROM performance_schema.metadata_locks wait \
         JOIN performance_schema.threads own ON own.THREAD_ID = wait.OWNER_THREAD_ID \
         JOIN performance_schema.metadata_locks held ON held.OBJECT_TYPE = wait.OBJECT_TYPE AND held.LOCK_STATUS = 'GRANTED' \
         AND held.OBJECT_SCHEMA <=> wait.OBJECT_SCHEMA AND held.OBJECT_NAME <=> wait.OBJECT_NAME \
         JOIN performance_schema.threads holder ON holder.THREAD_ID = held.OWNER_THREAD_ID \
         WHERE wait.LOCK_STATUS = 'PENDING' AND own.PROCESSLIST_ID IN ({own}) AND holder.PROCESSLIST_ID NOT IN ({own}) \
         ORDER BY held.LOCK_TYPE IN ('INTENTION_EXCLUSIVE', 'SHARED_READ', 'SHARED_WRITE'), holder.PROCESSLIST_TIME DESC LIMIT 1",
        RESPONSE_TIMEOUT.as_millis() / 2
    )
}

/// A server without lock instrumentation shows that a session is waiting, but not for whom. This reports the oldest open
/// transaction outside the job, which is usually the lock holder.
async fn guess_holder(session: &mut Session, own: &[Process], others: &[Process]) -> Result<Option<LockWait>, Error> {
    let transactions = activity::transactions(session).await?.unwrap_or_default();
    let (waiting, running): (Vec<_>, Vec<_>) = transactions.iter().partition(|transaction| transaction.awaits_lock);
    let is_blocked = |process: &Process| {
        (process.state.starts_with("Waiting for ") && process.state.ends_with(" lock"))
            || waiting.iter().any(|transaction| transaction.connection_id == process.id)
    };
    if !own.iter().any(is_blocked) {
        return Ok(None);
    }
    let oldest = running
        .iter()
        .find_map(|transaction| others.iter().find(|process| process.id == transaction.connection_id));
    Ok(Some(match oldest {
        Some(process) => wait(holder_row(process), false),
        // `LOCK TABLES` and `FLUSH TABLES WITH READ LOCK` open no transaction.
        None => LockWait {
            holder: None,
            fix: "SHOW FULL PROCESSLIST".into(),
        },
    }))
}

fn holder_row(process: &Process) -> HolderRow {
    let host = process
        .host
        .rsplit_once(':')
        .map_or(process.host.as_str(), |(host, _port)| host);
    let verb: String = process
        .statement
        .trim_start()
        .chars()
        .take_while(char::is_ascii_alphabetic)
        .collect();
    (
        process.id,
        process.user.clone(),
        host.to_owned(),
        process.command.clone(),
        process.seconds,
        verb.to_uppercase(),
    )
}

/// Session id, user, host, command, seconds in that command, and first word of the statement.
type HolderRow = (u64, String, String, String, u64, String);

fn wait((session, user, host, command, seconds, verb): HolderRow, is_certain: bool) -> LockWait {
    let state = match (command.as_str(), verb.as_str()) {
        ("Sleep", _) => "idle in a transaction".to_owned(),
        (_, "") => format!("busy with {command}"),
        (_, verb) => format!("running {verb}"),
    };
    LockWait {
        holder: Some(LockHolder {
            session,
            account: format!("{user}@{host}"),
            state,
            for_ms: seconds.saturating_mul(1000),
            is_certain,
        }),
        fix: format!("KILL {session}"),
    }
}

/// Returns a lock wait without a holder, for an account that lacks the privilege to see lock holders. The fix is the GRANT.
async fn unknown_holder(session: &mut Session, is_instrumented: bool) -> Result<LockWait, Error> {
    let account: String = session.first("SELECT CURRENT_USER()").await?.unwrap_or_default();
    let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
    let right = if is_instrumented {
        "SELECT ON performance_schema.*"
    } else {
        "PROCESS ON *.*"
    };
    Ok(LockWait {
        holder: None,
        fix: format!("GRANT {right} TO {}@{}", quote::text(user), quote::text(host)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_holder_description_omits_row_data() {
        let state = |command: &str, verb: &str| {
            let found = wait((7, "app".into(), "10.0.0.7".into(), command.into(), 300, verb.into()), true);
            let holder = found.holder.expect("it is visible");
            (holder.state, holder.account, holder.for_ms)
        };
        assert_eq!(
            state("Sleep", ""),
            ("idle in a transaction".into(), "app@10.0.0.7".into(), 300_000)
        );
        assert_eq!(state("Query", "SELECT").0, "running SELECT");
        assert_eq!(state("Binlog Dump", "").0, "busy with Binlog Dump");
    }
}
