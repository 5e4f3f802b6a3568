//! What a peer has observed about each table of a job whose sink runs, or last ran, on that peer.
//!
//! The sink records the tables and their changes, and comparisons record their verdicts. The statistics stay out of `SinkStatus`,
//! which is cloned several times per second. They survive a restart of the sink task, but not its move to another peer.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use peer_replication::apply::{ChangeTally, TableChanges};
use peer_replication::ids::JobId;
use peer_replication::job::{SinkStatus, TableCopyState};
use peer_replication::verify::{DatedVerdict, Verdict, VerifyReport};
use peer_schema::sql::name::TableName;
use peer_schema::table::{TableKind, TableSchema};
use tokio::sync::watch;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedTable {
    pub target: TableName,
    pub kind: TableKind,
    pub changes: TableChanges,
    pub verdict: Option<DatedVerdict>,
    /// `None` unless the table is being copied or resynchronized.
    pub copy: Option<TableCopyState>,
}

/// Clones refer to the same statistics.
#[derive(Clone, Debug, Default)]
pub struct TableStats(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    since_ms: u64,
    /// By name on the source. `copy` is taken from `status` when the tables are read.
    tables: BTreeMap<TableName, ObservedTable>,
    status: Option<watch::Receiver<SinkStatus>>,
}

impl TableStats {
    /// Replaces the list of tables. A table that remains keeps its statistics.
    pub(crate) fn set_tables(&self, tables: &[TableSchema], kind_of: impl Fn(&TableSchema) -> TableKind) {
        let state = &mut *self.0.lock();
        let mut before = std::mem::take(&mut state.tables);
        for table in tables {
            let target = table.target_name().clone();
            let known = before.remove(&table.name).filter(|known| known.target == target);
            let (changes, verdict) = known.map(|known| (known.changes, known.verdict)).unwrap_or_default();
            let observed = ObservedTable {
                target,
                kind: kind_of(table),
                changes,
                verdict,
                copy: None,
            };
            state.tables.insert(table.name.clone(), observed);
        }
    }

    /// The ids in `tally` are indexes into `tables`.
    pub(crate) fn add_changes(&self, tally: &ChangeTally, tables: &[TableSchema]) {
        let state = &mut *self.0.lock();
        for (id, changes) in tally.tables() {
            if let Some(observed) = tables.get(id.0 as usize).and_then(|table| state.tables.get_mut(&table.name)) {
                observed.changes.add(changes);
            }
        }
    }

    /// Records what a comparison has found until `now` (RFC 3339, UTC).
    pub fn record_verdicts(&self, report: &VerifyReport, now: &str) {
        let results: HashMap<&str, _> = report.tables.iter().map(|table| (table.source.as_str(), table)).collect();
        for (name, observed) in &mut self.0.lock().tables {
            let result = results.get(name.to_string().as_str());
            if let Some(verdict) = result.and_then(|result| DatedVerdict::of_table(result, report, now)) {
                observed.verdict = Some(verdict.or_later(observed.verdict.take()));
            }
        }
    }

    /// Records that a row of a source table was found to differ at `now` (RFC 3339, UTC).
    pub fn record_difference(&self, table: &TableName, now: &str) {
        if let Some(observed) = self.0.lock().tables.get_mut(table) {
            observed.verdict = Some(DatedVerdict {
                verdict: Verdict::Different,
                at: now.to_owned(),
            });
        }
    }

    /// Returns when the counting began, in milliseconds since 1970.
    pub fn since_ms(&self) -> u64 {
        self.0.lock().since_ms
    }

    /// Returns the tables by their names on the source.
    pub fn tables(&self) -> BTreeMap<TableName, ObservedTable> {
        let state = self.0.lock();
        let mut tables = state.tables.clone();
        let progress = state.status.as_ref().map(|status| status.borrow().tables.clone());
        drop(state);
        for copy in progress
            .into_iter()
            .flatten()
            .filter(|copy| copy.state != TableCopyState::Done)
        {
            if let Some(observed) = tables.get_mut(&TableName::new(&copy.schema, &copy.table)) {
                observed.copy = Some(copy.state);
            }
        }
        tables
    }
}

/// The statistics of all jobs on this peer. Those of a job remain until their last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct TableStatsByJob(Arc<Mutex<BTreeMap<JobId, Weak<Mutex<State>>>>>);

impl TableStatsByJob {
    /// Returns the statistics for a starting sink. They continue from `earlier`, or else begin at `now_ms`.
    pub fn begin(
        &self,
        job: &JobId,
        earlier: Option<TableStats>,
        status: watch::Receiver<SinkStatus>,
        now_ms: u64,
    ) -> TableStats {
        let stats = earlier.unwrap_or_else(|| {
            TableStats(Arc::new(Mutex::new(State {
                since_ms: now_ms,
                ..State::default()
            })))
        });
        stats.0.lock().status = Some(status);
        let mut jobs = self.0.lock();
        jobs.retain(|_, known| known.strong_count() > 0);
        jobs.insert(job.clone(), Arc::downgrade(&stats.0));
        stats
    }

    pub fn get(&self, job: &JobId) -> Option<TableStats> {
        self.0.lock().get(job)?.upgrade().map(TableStats)
    }
}
