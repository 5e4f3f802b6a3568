//! What a peer has observed about each table of a job whose sink runs, or last ran, on that peer.
//!
//! The sink records the tables and their changes, and comparisons record their verdicts. The statistics stay out of `SinkStatus`,
//! which is cloned several times per second. The counts survive a restart of the sink task, but not its move to another
//! peer. A verdict survives only row changes: a restart, an error, a conflict, a copy and a schema change all end it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use peer_replication::apply::{ChangeTally, TableChanges};
use peer_replication::ids::JobId;
use peer_replication::job::{SinkStatus, TableCopyState};
use peer_replication::stream::DdlStep;
use peer_replication::text::wall_time::rfc3339;
use peer_replication::verify::{LastVerdict, NewNames, VerifyReport};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TableKind};
use tokio::sync::watch;

use crate::sink::job_registry::JobRegistry;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedTable {
    pub target: TableName,
    pub kind: TableKind,
    pub changes: TableChanges,
    pub verdict: LastVerdict,
    /// `None` unless the table is being copied or resynchronized.
    pub copy: Option<TableCopyState>,
    /// When the name began to refer to this table, in RFC 3339, UTC. `None` for the sink's first tables.
    named_at: Option<String>,
}

/// Clones refer to the same statistics.
#[derive(Clone, Debug, Default)]
pub struct TableStats(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    since_ms: u64,
    /// By name on the source. `copy` is taken from `status` when the tables are read.
    tables: BTreeMap<TableName, ObservedTable>,
    has_had_tables: bool,
    status: Option<watch::Receiver<SinkStatus>>,
}

impl TableStats {
    /// Replaces the list of tables. A table that remains keeps its statistics.
    pub(crate) fn set_tables(&self, tables: &[SourceTable], kind_of: impl Fn(&SourceTable) -> TableKind) {
        let state = &mut *self.0.lock();
        let unknown = no_verdict();
        let named_now = state.has_had_tables.then(now);
        state.has_had_tables |= !tables.is_empty();
        let mut before = std::mem::take(&mut state.tables);
        for table in tables {
            let target = table.target_name().clone();
            let known = before.remove(&table.name);
            let named_at = known.as_ref().map_or(&named_now, |known| &known.named_at).clone();
            let (changes, verdict) = known.filter(|known| known.target == target).map_or_else(
                || (TableChanges::default(), unknown.clone()),
                |known| (known.changes, known.verdict),
            );
            let observed = ObservedTable {
                target,
                kind: kind_of(table),
                changes,
                verdict,
                copy: None,
                named_at,
            };
            state.tables.insert(table.name.clone(), observed);
        }
    }

    /// The ids in `tally` are indexes into `tables`.
    pub(crate) fn add_changes(&self, tally: &ChangeTally, tables: &[SourceTable]) {
        let state = &mut *self.0.lock();
        for (id, changes) in tally.tables() {
            if let Some(observed) = tables.get(id.0 as usize).and_then(|table| state.tables.get_mut(&table.name)) {
                observed.changes.add(changes);
            }
        }
    }

    /// Call it before `set_tables`. A name that may now refer to another table also loses its counts.
    pub(crate) fn schema_changed(&self, steps: &[DdlStep]) {
        for step in steps {
            self.forget_verdicts_of(step.tables());
            if let DdlStep::Rename { .. } | DdlStep::Exchange { .. } | DdlStep::Drop { .. } | DdlStep::Replace { .. } = step {
                let tables = &mut self.0.lock().tables;
                for name in step.tables() {
                    tables.remove(name);
                }
            }
        }
    }

    pub fn new_names(&self) -> NewNames {
        let state = self.0.lock();
        let dated = |(name, table): (&TableName, &ObservedTable)| table.named_at.clone().map(|at| (name.to_string(), at));
        state.tables.iter().filter_map(dated).collect()
    }

    /// Records what a comparison has found so far.
    pub fn record_verdicts(&self, report: &VerifyReport) {
        let now = now();
        let results: HashMap<&str, _> = report.tables.iter().map(|table| (table.source.as_str(), table)).collect();
        for (name, observed) in &mut self.0.lock().tables {
            if let Some(result) = results.get(name.to_string().as_str()) {
                observed.verdict.record(result, report, &now);
            }
        }
    }

    /// Takes names on the source.
    pub fn forget_verdicts_of<'a>(&self, names: impl IntoIterator<Item = &'a TableName>) {
        let unknown = no_verdict();
        let tables = &mut self.0.lock().tables;
        for name in names {
            if let Some(observed) = tables.get_mut(name) {
                observed.verdict.clone_from(&unknown);
            }
        }
    }

    pub fn forget_verdicts(&self) {
        let unknown = no_verdict();
        for observed in self.0.lock().tables.values_mut() {
            observed.verdict.clone_from(&unknown);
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

fn now() -> String {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    rfc3339(u64::try_from(elapsed.as_millis()).unwrap_or_default())
}

fn no_verdict() -> LastVerdict {
    LastVerdict::unknown(&now())
}

/// The statistics of all jobs on this peer. Those of a job remain until their last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct TableStatsByJob(JobRegistry<Mutex<State>>);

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
        stats.forget_verdicts();
        self.0.insert(job, &stats.0);
        stats
    }

    pub fn get(&self, job: &JobId) -> Option<TableStats> {
        self.0.get(job).map(TableStats)
    }
}
