//! The state that a job's sink shares with its continuous verification.
//!
//! `SinkMeter` records the changed rows and the applied position, and publishes what the verification found. `actors::requests`
//! reads the former and writes the latter. The lock is held for moments only, so the sink never waits for a comparison.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::core::apply::group::{Group, GroupTables};
use crate::core::ids::JobId;
use crate::core::row::change::Key;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::table::schema::TableName;
use crate::core::verify::continuous::ContinuousReport;
use crate::core::verify::recent_changes::RecentChanges;
use crate::core::verify::report::VerifyReport;

#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// The source's transactions that are applied, or had nothing for the job.
    pub executed: GtidSet,
    /// Nothing is known that is still to be applied.
    pub is_caught_up: bool,
    /// The job has ended, so nothing more will be applied.
    pub is_final: bool,
}

/// The two directions for one sink. Clones share them.
#[derive(Clone, Debug)]
pub struct VerifyFeed {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    started_at: Instant,
    changes: RecentChanges,
    applied: Applied,
    report: Option<ContinuousReport>,
    /// A comparison that an operator asked for and that found all rows equal, with the time when it began.
    proof: Option<(VerifyReport, Instant)>,
}

impl Default for VerifyFeed {
    fn default() -> Self {
        let state = State {
            started_at: Instant::now(),
            changes: RecentChanges::default(),
            applied: Applied::default(),
            report: None,
            proof: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }
}

impl VerifyFeed {
    /// The sink begins where the target has these transactions.
    pub fn begins_at(&self, executed: &GtidSet) {
        self.lock().applied.executed.clone_from(executed);
    }

    /// These transactions are applied too.
    pub fn reached(&self, added: &GtidSet) {
        self.lock().applied.executed.union(added);
    }

    /// Whether anything is known that is still to be applied.
    pub fn set_caught_up(&self, is_caught_up: bool) {
        self.lock().applied.is_caught_up = is_caught_up;
    }

    /// Returns the sink's current position. A comparison polls this often, and `SinkStatus` would be out of date.
    pub fn applied(&self) -> Applied {
        self.lock().applied.clone()
    }

    /// The rows of a group were written.
    pub fn written(&self, group: &Group, tables: &GroupTables) {
        let state = &mut *self.lock();
        state.changes.note(group, tables, state.started_at.elapsed());
    }

    /// How many changed rows are compared in a second; with 0 none are noted.
    pub fn set_rate(&self, rows_per_s: u64) {
        self.lock().changes.set_rate(rows_per_s);
    }

    /// Takes the rows that changed at least `delay` ago, by the names of their tables on the target.
    pub fn due(&self, delay: Duration) -> BTreeMap<TableName, Vec<Key>> {
        let state = &mut *self.lock();
        state.changes.due(state.started_at.elapsed(), delay)
    }

    /// Changes what the job's status says of the comparison.
    pub fn tell(&self, change: impl FnOnce(&mut ContinuousReport)) {
        change(self.lock().report.get_or_insert_default());
    }

    /// Hands over a comparison that began at `started_at` and found all rows equal: what was known to differ before is mended.
    pub fn offer_proof(&self, proof: VerifyReport, started_at: Instant) {
        let state = &mut *self.lock();
        state.proof = state.report.is_some().then_some((proof, started_at));
    }

    /// Takes what `offer_proof` handed over; `None` if there is nothing new.
    pub fn take_proof(&self) -> Option<(VerifyReport, Instant)> {
        self.lock().proof.take()
    }

    /// The job has no such comparison any more.
    pub fn clear(&self) {
        let state = &mut *self.lock();
        state.report = None;
        state.changes.set_rate(0);
    }

    /// What the comparison found. `None` if the job has none.
    pub fn report(&self) -> Option<ContinuousReport> {
        let state = self.lock();
        let mut report = state.report.clone()?;
        report.changed.seen = state.changes.seen();
        Some(report)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic while it was held leaves numbers that are wrong at worst.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The feeds of all sinks that run on this peer.
#[derive(Clone, Debug, Default)]
pub struct VerifyFeeds(Arc<Mutex<BTreeMap<JobId, Weak<Mutex<State>>>>>);

impl VerifyFeeds {
    /// A feed for a sink that starts. It ends with whoever holds it.
    pub fn begin(&self, job: &JobId) -> VerifyFeed {
        let feed = VerifyFeed::default();
        let mut feeds = self.lock();
        feeds.retain(|_, known| known.strong_count() > 0);
        feeds.insert(job.clone(), Arc::downgrade(&feed.state));
        feed
    }

    /// The jobs whose sinks run now.
    pub fn jobs(&self) -> Vec<JobId> {
        let feeds = self.lock();
        let running = feeds.iter().filter(|(_, known)| known.strong_count() > 0);
        running.map(|(job, _)| job.clone()).collect()
    }

    /// The feed of the job's sink. `None` if none runs.
    pub fn of(&self, job: &JobId) -> Option<VerifyFeed> {
        let state = self.lock().get(job)?.upgrade()?;
        Some(VerifyFeed { state })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, Weak<Mutex<State>>>> {
        // A panic while it was held leaves whole entries.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
