//! The state that a job's sink shares with its continuous verification.
//!
//! `SinkMeter` writes the changed rows and the applied position, which the verification in `actors::requests` reads. The
//! verification writes its results, which `SinkMeter` publishes. The lock is held only briefly, so the sink never waits for a
//! comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use peer_replication::apply::{Group, GroupTables};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId};
use peer_replication::stream::{CopyRow, TransactionId, TransactionSet};
use peer_replication::topology::inherited_rows;
use peer_replication::verify::{ContinuousReport, RecentChanges, VerifyReport};
use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::sink::job_registry::JobRegistry;

#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// The source transactions that have been applied, or that contained no changes for the job.
    pub executed: TransactionSet,
    /// True if no known transaction remains to be applied.
    pub is_caught_up: bool,
    /// The job has ended, so nothing more will be applied.
    pub is_final: bool,
}

/// State that a sink and its continuous verification both read and update. Clones refer to the same state.
#[derive(Clone, Debug)]
pub struct VerifyFeed {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    started_at: Instant,
    changes: RecentChanges,
    applied: watch::Sender<Applied>,
    /// The tables that lack rows or indexes; `None` until the job has its first progress.
    uncopied: watch::Sender<Option<BTreeSet<TableName>>>,
    last_change: Option<TransactionId>,
    report: Option<ContinuousReport>,
    /// The report and start time of an operator-requested comparison that found all rows equal.
    proof: Option<(VerifyReport, Instant)>,
    inherited_at: Option<Epoch>,
    /// Why the inherited rows could not be compared.
    inherited_failure: Option<Redactable>,
}

impl Default for VerifyFeed {
    fn default() -> Self {
        let state = State {
            started_at: Instant::now(),
            changes: RecentChanges::default(),
            applied: watch::Sender::default(),
            uncopied: watch::Sender::default(),
            last_change: None,
            report: None,
            proof: None,
            inherited_at: None,
            inherited_failure: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }
}

impl VerifyFeed {
    /// Records the transactions that the target has when the sink starts.
    pub(crate) fn set_start(&self, executed: &TransactionSet) {
        self.state
            .lock()
            .applied
            .send_modify(|applied| applied.executed.clone_from(executed));
    }

    /// Adds these transactions to the applied set.
    pub(crate) fn add_applied(&self, added: &TransactionSet) {
        self.state.lock().applied.send_modify(|applied| applied.executed.union(added));
    }

    /// Records whether all known transactions have been applied.
    pub(crate) fn set_caught_up(&self, is_caught_up: bool) {
        self.state
            .lock()
            .applied
            .send_modify(|applied| applied.is_caught_up = is_caught_up);
    }

    /// Follows the sink's position, which `SinkStatus` does not report often enough for comparisons. The channel closes when the
    /// sink ends.
    pub fn applied(&self) -> watch::Receiver<Applied> {
        self.state.lock().applied.subscribe()
    }

    /// Records the rows of a group that has been written.
    pub(crate) fn written(&self, group: &Group, tables: &GroupTables) {
        let state = &mut *self.state.lock();
        state.changes.record(group, tables, state.started_at.elapsed());
        if let Some(part) = group.parts.iter().rfind(|part| !part.changes.is_empty()) {
            state.last_change = Some(part.gtid.clone());
        }
    }

    pub(crate) fn schema_changed(&self, gtid: &TransactionId) {
        self.state.lock().last_change = Some(gtid.clone());
    }

    /// Returns the last transaction that has changed a row or a table of the target since the sink started.
    pub fn last_change(&self) -> Option<TransactionId> {
        self.state.lock().last_change.clone()
    }

    /// Records the copy progress of all tables.
    pub(crate) fn set_copy(&self, copy: &[CopyRow]) {
        let uncopied = copy.iter().filter(|row| !row.is_complete());
        let names = uncopied.map(|row| row.table.clone()).collect();
        self.state.lock().uncopied.send_replace(Some(names));
    }

    /// Records the copy progress of one table.
    pub(crate) fn copied(&self, row: &CopyRow) {
        self.state.lock().uncopied.send_if_modified(|uncopied| match uncopied {
            Some(names) if row.is_complete() => names.remove(&row.table),
            Some(names) => names.insert(row.table.clone()),
            None => false,
        });
    }

    pub(crate) fn set_inherited(&self, at: Option<Epoch>) {
        self.state.lock().inherited_at = at;
    }

    /// See [`Sink::inherited_at`](crate::sink::Sink::inherited_at).
    pub fn inherited_at(&self) -> Option<Epoch> {
        self.state.lock().inherited_at
    }

    /// Records that the rows were found equal, unless the target has failed over again since the epoch `at`.
    pub fn confirm_inherited(&self, at: Epoch) {
        self.state.lock().inherited_at.take_if(|latest| *latest == at);
    }

    pub fn set_inherited_failure(&self, failure: Option<Redactable>) {
        self.state.lock().inherited_failure = failure;
    }

    pub(crate) fn inherited_warning(&self) -> Option<Diagnostic> {
        let state = self.state.lock();
        state.inherited_at.map(|_| inherited_rows(state.inherited_failure.as_ref()))
    }

    /// Sets how many changed rows are compared per second. With 0, no rows are recorded.
    pub fn set_rate(&self, rows_per_s: u64) {
        self.state.lock().changes.set_rate(rows_per_s);
    }

    /// Removes and returns the keys of rows that changed at least `delay` ago, grouped by target table.
    pub fn due(&self, delay: Duration) -> BTreeMap<TableName, Vec<Key>> {
        let state = &mut *self.state.lock();
        state.changes.due(state.started_at.elapsed(), delay)
    }

    /// Updates the comparison results in the job's status.
    pub fn update_report(&self, change: impl FnOnce(&mut ContinuousReport)) {
        change(self.state.lock().report.get_or_insert_default());
    }

    /// Submits the report of a comparison that began at `started_at` and found all rows equal. Continuous verification uses the
    /// report to clear differences that it found earlier.
    pub fn offer_full_report(&self, proof: VerifyReport, started_at: Instant) {
        let state = &mut *self.state.lock();
        state.proof = state.report.is_some().then_some((proof, started_at));
    }

    /// Takes the comparison submitted with `offer_full_report`; `None` if there is no new one.
    pub fn take_full_report(&self) -> Option<(VerifyReport, Instant)> {
        self.state.lock().proof.take()
    }

    /// Clears the state when continuous verification is turned off for the job.
    pub fn clear(&self) {
        let state = &mut *self.state.lock();
        state.report = None;
        state.changes.set_rate(0);
    }

    /// Returns the results of continuous verification; `None` if it is not enabled.
    pub fn report(&self) -> Option<ContinuousReport> {
        let state = self.state.lock();
        let mut report = state.report.clone()?;
        report.changed.seen = state.changes.seen();
        Some(report)
    }
}

/// The feeds of all sinks that run on this peer.
#[derive(Clone, Debug, Default)]
pub struct VerifyFeeds {
    feeds: JobRegistry<Mutex<State>>,
    begun: Arc<Notify>,
}

impl VerifyFeeds {
    /// Creates the feed for a starting sink. The feed stays registered until its last clone is dropped.
    pub fn begin(&self, job: &JobId) -> VerifyFeed {
        let feed = VerifyFeed::default();
        self.feeds.insert(job, &feed.state);
        self.begun.notify_waiters();
        feed
    }

    /// Returns the jobs whose sinks are running on this peer.
    pub fn jobs(&self) -> Vec<JobId> {
        self.feeds.jobs()
    }

    /// Returns the feed of the job's sink; `None` if that sink is not running on this peer.
    pub fn get(&self, job: &JobId) -> Option<VerifyFeed> {
        self.feeds.get(job).map(|state| VerifyFeed { state })
    }

    /// Waits until the job's sink runs on this peer, has created its tables, and `is_reached` accepts the tables that still lack
    /// rows or indexes.
    pub async fn await_copy(&self, job: &JobId, is_reached: impl Fn(&BTreeSet<TableName>) -> bool) {
        loop {
            let begun = self.begun.notified();
            let Some(mut uncopied) = self.get(job).map(|feed| feed.state.lock().uncopied.subscribe()) else {
                begun.await;
                continue;
            };
            if uncopied
                .wait_for(|names| names.as_ref().is_some_and(&is_reached))
                .await
                .is_ok()
            {
                return;
            }
        }
    }
}
