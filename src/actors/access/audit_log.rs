//! This peer's audit log: its own entries, and copies of other peers' entries.
//!
//! The command layer adds the entries. Entries that arrive together are written together, since each write waits for the disk.
//! The log keeps two lists of limited size, one for successful commands and one for failed commands. Entries for rejected unknown
//! callers are rate-limited, so that they do not evict the failed commands of known callers. Rejections above the limit are only
//! counted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use peer_cluster::access::{AuditEntry, AuditRecord, AuditSeen, Caller, Role};
use peer_flow::disk::StoreError;
use peer_replication::ids::NodeId;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::store::access_store::AccessStore;

/// Capacity of the queue of entries to write to disk. Senders block while it is full.
const WAITING_MAX: usize = 256;
/// How long a command waits for its audit entry to reach the disk. The command has already been executed by then, so a timeout
/// only logs a warning.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// Rate limit for logging rejected unknown callers: the burst size, and the interval at which one more entry is allowed. The
/// limit is meant to record every human mistake, but not every attempt of a client that retries for days. It allows 144 entries a
/// day, so the 1,000 failures that the log keeps cover about a week.
const REFUSAL_BURST: u32 = 30;
const REFUSAL_DELAY: Duration = Duration::from_secs(600);

/// Repeats of the same request from another peer are logged only once in this interval.
const REPETITION_DELAY: Duration = Duration::from_secs(600);
/// Maximum number of distinct peer requests logged per `REPETITION_DELAY`. Further requests fall under the rate limit for unknown
/// callers.
const PEER_REQUESTS_MAX: usize = 4096;
/// Rate limit for changes by a non-admin caller: the burst size, and the interval at which one more change is allowed. The limit
/// stops a caller from hiding an audit entry by flooding the log with newer ones, because that would take days.
const CHANGE_BURST: u32 = 2000;
const CHANGE_DELAY: Duration = Duration::from_secs(60);

/// A handle to the audit log. Clones share the same log.
#[derive(Clone)]
pub struct AuditLog {
    store: AccessStore,
    entries: mpsc::Sender<PendingEntry>,
    seen: Arc<Mutex<AuditSeen>>,
    refusals: Arc<Mutex<RateLimiter>>,
    /// The rate limiter for each non-admin caller's changes, by caller name.
    changes: Arc<Mutex<BTreeMap<String, RateLimiter>>>,
    /// The time at which each distinct request from another peer was last logged.
    peer_requests: Arc<Mutex<BTreeMap<String, Instant>>>,
}

struct PendingEntry {
    entry: AuditEntry,
    written: oneshot::Sender<()>,
}

pub struct AuditWriter {
    log: AuditLog,
    waiting: mpsc::Receiver<PendingEntry>,
}

impl AuditLog {
    /// Opens the audit log and loads the latest entry number of each peer. The caller must run the returned writer.
    pub fn open(store: AccessStore) -> Result<(Self, AuditWriter), StoreError> {
        let (entries, waiting) = mpsc::channel(WAITING_MAX);
        let log = Self {
            seen: Arc::new(Mutex::new(store.audit_seen()?)),
            store,
            entries,
            refusals: Arc::new(Mutex::new(RateLimiter::for_refusals(Instant::now()))),
            changes: Arc::default(),
            peer_requests: Arc::default(),
        };
        let writer = AuditWriter {
            log: log.clone(),
            waiting,
        };
        Ok((log, writer))
    }

    /// Writes an entry and waits until it is on disk. Set `is_anonymous` if the entry is about a rejected unknown caller; such
    /// entries are rate-limited.
    pub async fn write(&self, mut entry: AuditEntry, is_anonymous: bool) {
        if is_anonymous {
            let admitted = self.refusals.lock().admit(Instant::now());
            let Some(left_out) = admitted else { return };
            entry.left_out = left_out;
        }
        let AuditEntry {
            who,
            from,
            command,
            arguments,
            reason,
            refused,
            ..
        } = &entry;
        let job = entry.job.as_ref().map(|job| job.0.as_str());
        info!(who, from, command, arguments, job, reason, refused, "audit");
        let (written, is_written) = oneshot::channel();
        let write = async {
            let sent = self.entries.send(PendingEntry { entry, written }).await;
            sent.is_ok() && is_written.await.is_ok()
        };
        if !matches!(timeout(WRITE_TIMEOUT, write).await, Ok(true)) {
            warn!("timed out writing a command to the audit log");
        }
    }

    /// Logs a request from another peer, unless an identical request was logged within `REPETITION_DELAY`.
    pub async fn log_peer_request(&self, entry: AuditEntry) {
        let request = format!(
            "{} {} {:?} {}",
            entry.from,
            entry.command,
            entry.job,
            entry.refused.is_empty()
        );
        let is_flood = {
            let mut recent = self.peer_requests.lock();
            if recent.get(&request).is_some_and(|at| at.elapsed() < REPETITION_DELAY) {
                return;
            }
            recent.retain(|_, at| at.elapsed() < REPETITION_DELAY);
            recent.len() >= PEER_REQUESTS_MAX || recent.insert(request, Instant::now()).is_some()
        };
        self.write(
            AuditEntry {
                is_of_peer: true,
                ..entry
            },
            is_flood,
        )
        .await;
    }

    /// Counts a change against the caller's rate limit, and returns whether the change is allowed.
    pub fn admits_change(&self, caller: &Caller) -> bool {
        let now = Instant::now();
        let mut changes = self.changes.lock();
        let new = || RateLimiter::new(CHANGE_BURST, CHANGE_DELAY, now);
        caller.has_role(Role::Admin)
            || changes
                .entry(caller.name().to_owned())
                .or_insert_with(new)
                .admit(now)
                .is_some()
    }

    /// Returns the number of the newest entry that this log has from each peer.
    pub fn seen(&self) -> AuditSeen {
        self.seen.lock().clone()
    }

    /// Returns the entries that are newer than `seen`, up to `bytes_max` bytes.
    pub async fn after(&self, seen: AuditSeen, bytes_max: usize) -> Result<Vec<AuditRecord>, StoreError> {
        let own = self.seen();
        self.with_store(move |store| store.audit_after(&seen, &own, bytes_max)).await
    }

    /// Stores entries received from other peers.
    ///
    /// # Errors
    /// The disk write failed.
    pub async fn merge(&self, records: Vec<AuditRecord>) -> Result<(), StoreError> {
        if records.is_empty() {
            return Ok(());
        }
        let newest: Vec<(NodeId, u64)> = records.iter().map(|record| (record.node.clone(), record.number)).collect();
        self.with_store(move |store| store.merge_audit(&records)).await?;
        newest.into_iter().for_each(|(node, number)| self.mark_stored(node, number));
        Ok(())
    }

    /// Returns the newest entries that match `is_wanted`, oldest first. Only the last `depth` entries of each peer are searched.
    pub async fn newest(
        &self,
        (limit, depth): (usize, usize),
        is_wanted: impl Fn(&AuditEntry) -> bool + Send + 'static,
    ) -> Result<Vec<AuditEntry>, StoreError> {
        let own = self.seen();
        self.with_store(move |store| store.newest_audit(&own, (limit, depth), is_wanted))
            .await
    }

    /// Records that entry `number` of `node` is on disk.
    fn mark_stored(&self, node: NodeId, number: u64) {
        let mut seen = self.seen.lock();
        let newest = seen.entry(node).or_default();
        *newest = number.max(*newest);
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&AccessStore) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.store.clone();
        let done = spawn_blocking(move || work(&store)).await;
        done.expect("the store does not panic, and nobody cancels it")
    }
}

impl AuditWriter {
    pub async fn run(&mut self, stop: CancellationToken) {
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                count = self.waiting.recv_many(&mut batch, WAITING_MAX) => if count == 0 { return },
                () = stop.cancelled() => {
                    self.waiting.close();
                    while let Some(waiting) = self.waiting.recv().await {
                        batch.push(waiting);
                    }
                    self.write(&mut batch).await;
                    return;
                }
            }
            self.write(&mut batch).await;
        }
    }

    async fn write(&self, batch: &mut Vec<PendingEntry>) {
        let (entries, waiting): (Vec<_>, Vec<_>) = batch.drain(..).map(|one| (one.entry, one.written)).unzip();
        if entries.is_empty() {
            return;
        }
        match self.log.with_store(move |store| store.append_audit(&entries)).await {
            Ok(newest) => {
                newest
                    .into_iter()
                    .for_each(|(list, number)| self.log.mark_stored(list, number));
                // A send error only means that the caller has stopped waiting.
                for written in waiting {
                    let _ = written.send(());
                }
            }
            Err(error) => warn!(%error, "cannot write commands to the audit log"),
        }
    }
}

/// A token bucket that limits the rate of audit entries.
#[derive(Debug)]
struct RateLimiter {
    burst: u32,
    pause: Duration,
    left: u32,
    refilled_at: Instant,
    left_out: u64,
}

impl RateLimiter {
    fn for_refusals(now: Instant) -> Self {
        Self::new(REFUSAL_BURST, REFUSAL_DELAY, now)
    }

    fn new(burst: u32, pause: Duration, now: Instant) -> Self {
        Self {
            burst,
            pause,
            left: burst,
            refilled_at: now,
            left_out: 0,
        }
    }

    /// Takes a token for one entry. Returns the number of entries suppressed since the last admitted entry, or `None` if this
    /// entry is suppressed too.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        while self.left < self.burst && now.duration_since(self.refilled_at) >= self.pause {
            self.left += 1;
            self.refilled_at += self.pause;
        }
        if self.left == self.burst {
            self.refilled_at = now;
        }
        if self.left == 0 {
            self.left_out += 1;
            return None;
        }
        self.left -= 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_refusals_are_rate_limited() {
        let mut now = Instant::now();
        let mut refusals = RateLimiter::for_refusals(now);
        let written = (0..1000).filter(|_| refusals.admit(now).is_some()).count();
        assert_eq!(written, 30);
        now += REFUSAL_DELAY;
        assert_eq!(refusals.admit(now), Some(970));
        assert_eq!(refusals.admit(now), None);
        now += REFUSAL_DELAY * 100;
        assert_eq!((0..100).filter(|_| refusals.admit(now).is_some()).count(), 30);
    }

    #[test]
    fn flooding_cannot_evict_audit_entries_quickly() {
        let start = Instant::now();
        let mut changes = RateLimiter::new(CHANGE_BURST, CHANGE_DELAY, start);
        let in_a_day = (0..86_400).filter(|second| changes.admit(start + Duration::from_secs(*second)).is_some());
        assert!(in_a_day.count() < 4000);
    }
}
