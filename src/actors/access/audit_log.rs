//! The audit as this peer has it: its own entries and copies of those of the others.
//!
//! Fed by the command layer. Entries that come together are written together, since each write waits for the disk. Refusals of strangers are
//! written up to a rate and counted beyond it: they share a list with the commands of others that failed. What was done has a list of its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::info;
use tracing::warn;

use crate::core::access::audit::{AuditEntry, AuditRecord, AuditSeen};
use crate::core::access::caller::Caller;
use crate::core::access::role::Role;
use crate::core::ids::NodeId;
use crate::store::access_store::AccessStore;
use crate::store::error::StoreError;

/// Entries that wait for the disk; further senders wait for room.
const WAITING_MAX: usize = 256;
/// How long a command waits for its entry to be on disk; the command itself is done by then.
const WRITE_TIME_MAX: Duration = Duration::from_secs(3);
/// Refusals that are written at once, and the time after which one more is. Some mistakes of people, not a loop that tries for days: 144 a day
/// leave a week of other failures among the 1,000 that are kept. A guess.
const REFUSALS_AT_ONCE: u32 = 30;
const REFUSAL_PAUSE: Duration = Duration::from_secs(600);

/// A request of another peer is written once in this time, however often it is repeated.
const REPETITION_PAUSE: Duration = Duration::from_secs(600);
/// Requests of other peers that are written in that time. Further ones count as refusals of strangers.
const PEER_REQUESTS_MAX: usize = 4096;
/// Changes that a caller below admin can make at once, and the time after which one more is allowed. Pushing an entry out of the
/// audit then takes days.
const CHANGES_AT_ONCE: u32 = 2000;
const CHANGE_PAUSE: Duration = Duration::from_secs(60);

/// The audit. Clones share it.
#[derive(Clone)]
pub struct AuditLog {
    store: AccessStore,
    entries: mpsc::Sender<Waiting>,
    seen: Arc<Mutex<AuditSeen>>,
    refusals: Arc<Mutex<Allowance>>,
    /// By the name of the caller.
    changes: Arc<Mutex<BTreeMap<String, Allowance>>>,
    /// When each request of another peer was last written.
    peer_requests: Arc<Mutex<BTreeMap<String, Instant>>>,
}

struct Waiting {
    entry: AuditEntry,
    written: oneshot::Sender<()>,
}

pub struct AuditWriter {
    log: AuditLog,
    waiting: mpsc::Receiver<Waiting>,
}

impl AuditLog {
    /// Reads how far the audit is. The writer is to be run.
    pub fn open(store: AccessStore) -> Result<(Self, AuditWriter), StoreError> {
        let (entries, waiting) = mpsc::channel(WAITING_MAX);
        let log = Self {
            seen: Arc::new(Mutex::new(store.audit_seen()?)),
            store,
            entries,
            refusals: Arc::new(Mutex::new(Allowance::of_refusals(Instant::now()))),
            changes: Arc::default(),
            peer_requests: Arc::default(),
        };
        let writer = AuditWriter {
            log: log.clone(),
            waiting,
        };
        Ok((log, writer))
    }

    /// Writes an entry and returns when it is on disk. `is_stranger`: it is about somebody who was not let in.
    pub async fn write(&self, mut entry: AuditEntry, is_stranger: bool) {
        if is_stranger {
            let admitted = self
                .refusals
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .admit(Instant::now());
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
            let sent = self.entries.send(Waiting { entry, written }).await;
            sent.is_ok() && is_written.await.is_ok()
        };
        if !matches!(timeout(WRITE_TIME_MAX, write).await, Ok(true)) {
            warn!("a command was not written to the audit in time");
        }
    }

    /// Writes the request of another peer, unless the same one was written a short while ago.
    pub async fn write_of_peer(&self, entry: AuditEntry) {
        let request = format!(
            "{} {} {:?} {}",
            entry.from,
            entry.command,
            entry.job,
            entry.refused.is_empty()
        );
        let is_flood = {
            let mut recent = self.peer_requests.lock().unwrap_or_else(PoisonError::into_inner);
            if recent.get(&request).is_some_and(|at| at.elapsed() < REPETITION_PAUSE) {
                return;
            }
            recent.retain(|_, at| at.elapsed() < REPETITION_PAUSE);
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

    /// Counts a change, and returns whether the caller may still make one.
    pub fn admits_change(&self, caller: &Caller) -> bool {
        let (now, mut changes) = (Instant::now(), self.changes.lock().unwrap_or_else(PoisonError::into_inner));
        let new = || Allowance::new(CHANGES_AT_ONCE, CHANGE_PAUSE, now);
        caller.may(Role::Admin)
            || changes
                .entry(caller.name().to_owned())
                .or_insert_with(new)
                .admit(now)
                .is_some()
    }

    /// What it has of each peer.
    pub fn seen(&self) -> AuditSeen {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns what somebody who has seen so much lacks, of at most `bytes_max`.
    pub async fn after(&self, seen: AuditSeen, bytes_max: usize) -> Result<Vec<AuditRecord>, StoreError> {
        let own = self.seen();
        self.with_store(move |store| store.audit_after(&seen, &own, bytes_max)).await
    }

    /// Takes over entries of other peers.
    ///
    /// # Errors
    /// The disk did not take them.
    pub async fn merge(&self, records: Vec<AuditRecord>) -> Result<(), StoreError> {
        if records.is_empty() {
            return Ok(());
        }
        let newest: Vec<(NodeId, u64)> = records.iter().map(|record| (record.node.clone(), record.number)).collect();
        self.with_store(move |store| store.merge_audit(&records)).await?;
        newest.into_iter().for_each(|(node, number)| self.has_now(node, number));
        Ok(())
    }

    /// Returns the newest entries that `is_wanted` takes, the oldest of them first. It searches the last `depth` entries of each peer.
    pub async fn newest(
        &self,
        (limit, depth): (usize, usize),
        is_wanted: impl Fn(&AuditEntry) -> bool + Send + 'static,
    ) -> Result<Vec<AuditEntry>, StoreError> {
        let own = self.seen();
        self.with_store(move |store| store.newest_audit(&own, (limit, depth), is_wanted))
            .await
    }

    /// Notes an entry that is on disk now.
    fn has_now(&self, node: NodeId, number: u64) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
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

    async fn write(&self, batch: &mut Vec<Waiting>) {
        let (entries, waiting): (Vec<_>, Vec<_>) = batch.drain(..).map(|one| (one.entry, one.written)).unzip();
        if entries.is_empty() {
            return;
        }
        match self.log.with_store(move |store| store.append_audit(&entries)).await {
            Ok(newest) => {
                newest.into_iter().for_each(|(list, number)| self.log.has_now(list, number));
                // Whoever stopped waiting needs no answer.
                for written in waiting {
                    let _ = written.send(());
                }
            }
            Err(error) => warn!(%error, "commands were not written to the audit"),
        }
    }
}

/// How many entries may still be written.
#[derive(Debug)]
struct Allowance {
    at_once: u32,
    pause: Duration,
    left: u32,
    refilled_at: Instant,
    left_out: u64,
}

impl Allowance {
    fn of_refusals(now: Instant) -> Self {
        Self::new(REFUSALS_AT_ONCE, REFUSAL_PAUSE, now)
    }

    fn new(at_once: u32, pause: Duration, now: Instant) -> Self {
        Self {
            at_once,
            pause,
            left: at_once,
            refilled_at: now,
            left_out: 0,
        }
    }

    /// Returns how many were left out since the last one that was written; `None` if this one is left out, too.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        while self.left < self.at_once && now.duration_since(self.refilled_at) >= self.pause {
            self.left += 1;
            self.refilled_at += self.pause;
        }
        if self.left == self.at_once {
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
    fn a_loop_of_refused_commands_is_counted_and_not_written_each_time() {
        let mut now = Instant::now();
        let mut refusals = Allowance::of_refusals(now);
        let written = (0..1000).filter(|_| refusals.admit(now).is_some()).count();
        assert_eq!(written, 30);
        now += REFUSAL_PAUSE;
        assert_eq!(refusals.admit(now), Some(970));
        assert_eq!(refusals.admit(now), None);
        now += REFUSAL_PAUSE * 100;
        assert_eq!((0..100).filter(|_| refusals.admit(now).is_some()).count(), 30);
    }

    #[test]
    fn x8_an_operator_needs_days_to_push_an_entry_out_of_the_audit() {
        let start = Instant::now();
        let mut changes = Allowance::new(CHANGES_AT_ONCE, CHANGE_PAUSE, start);
        let in_a_day = (0..86_400).filter(|second| changes.admit(start + Duration::from_secs(*second)).is_some());
        assert!(in_a_day.count() < 4000);
    }
}
