//! The comparison of both sides that a job with `[verify]` has running all the time, on the peer of its sink.
//!
//! Changed rows are compared again some seconds later, and all rows in the time that the job names, again and again. Both read at the job's rate. What they
//! find goes into the job's status through `flow::sink::verify_feed`; how far the comparison of all rows is stands in the target, where the next peer finds it.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::row_settlement::name_rows;
use crate::actors::requests::verification::{Verifications, applied, begin, copies, sink_status, spec_of};
use crate::actors::supervisor::spawn_for_job;
use crate::core::ids::JobId;
use crate::core::job::spec::{JobSpec, Task};
use crate::core::job::status::SinkPhase;
use crate::core::redactable::Redactable;
use crate::core::row::change::Key;
use crate::core::stream::progress::CopyRow;
use crate::core::table::schema::{TableName, TableSchema};
use crate::core::verify::continuous::{
    ContinuousReport, ContinuousSpec, ContinuousState, KnownResults, PassProgress, PassResult,
};
use crate::core::verify::report::{NAMED_MAX, VerifyOrder, VerifyReport};
use crate::flow::error::FlowError;
use crate::mysql::credentials;
use crate::mysql::sink::ownership::store::{Ownership, ReportKind};
use crate::mysql::verify::comparison::{self, VerifyArgs, key_text};

/// How often it is looked which jobs want to be compared, and which rows are due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long after its change a row is compared: by then the target has what followed soon after.
const DELAY: Duration = Duration::from_secs(5);
/// How often the definitions of the tables are read again.
const TABLES_EVERY: Duration = Duration::from_secs(60);
/// How often it is kept in the target how far the comparison of all rows is: what is compared again after an interruption.
const KEEP_EVERY: Duration = Duration::from_secs(60);
/// Pause after a failure.
const TRY_PAUSE: Duration = Duration::from_secs(30);
/// The least rate of the comparison of all rows, rows per second.
const RATE_MIN: u64 = 10;
/// Rows that are remembered because they differ.
const DIFFERING_MAX: usize = 10_000;

/// Compares the jobs that want it and whose sinks run here, until `stop`.
pub(crate) async fn run(peer: PeerHandle, stop: CancellationToken) {
    let mut running: HashMap<JobId, (u64, AbortOnDropHandle<()>)> = HashMap::new();
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = polls.tick() => {}
        }
        let jobs = peer.me().verify_feeds().jobs();
        let wanted: BTreeMap<JobId, u64> = jobs
            .into_iter()
            .filter_map(|job| wanted_version(&peer, &job).map(|version| (job, version)))
            .collect();
        running.retain(|job, (version, task)| (wanted.get(job) == Some(version) && !task.is_finished()) || forget(&peer, job));
        for (job, version) in wanted {
            if !running.contains_key(&job)
                && let Some(comparison) = Continuous::of(&peer, &job)
            {
                let task = spawn_for_job("continuous-verification", job.name.clone(), comparison.run());
                running.insert(job, (version, task));
            }
        }
    }
}

/// The version of the job, if it wants to be compared all the time.
fn wanted_version(peer: &PeerHandle, job: &JobId) -> Option<u64> {
    let jobs = peer.jobs().view();
    let record = jobs.get(&job.name).filter(|record| record.incarnation == job.incarnation)?;
    let (_, entry) = record.newest_spec()?;
    entry.spec.get("verify")?;
    Some(record.version())
}

/// Takes the result of a comparison that has ended out of the job's status.
fn forget(peer: &PeerHandle, job: &JobId) -> bool {
    if let Some(feed) = peer.me().verify_feeds().of(job) {
        feed.clear();
    }
    false
}

struct Continuous {
    peer: PeerHandle,
    job: JobId,
    spec: JobSpec,
    limits: ContinuousSpec,
    target: Ownership,
    known: watch::Sender<KnownResults>,
    /// When a row was last found to differ; `None` if none was since this began.
    differed_at: watch::Sender<Option<Instant>>,
}

impl Continuous {
    /// `None` if the job's text cannot be read or asks for none, or if this machine may not write to its target.
    fn of(peer: &PeerHandle, job: &JobId) -> Option<Self> {
        let spec = spec_of(peer.jobs().view().get(&job.name)?).ok()?;
        credentials::permit(&spec, Task::Sink).ok()?;
        Some(Self {
            peer: peer.clone(),
            job: job.clone(),
            limits: spec.verify?,
            target: Ownership::of(spec.sink.as_mysql()?),
            known: watch::Sender::default(),
            differed_at: watch::Sender::default(),
            spec,
        })
    }

    async fn run(self) {
        tokio::join!(self.compare_changes(), self.compare_all(), self.tell_what_is_known());
    }

    /// Says again and again what is known: the job's sink may have started anew, and what it publishes with it.
    async fn tell_what_is_known(&self) {
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            polls.tick().await;
            let now_ms = self.peer.wall_ms();
            self.tell(|report| self.known.borrow().tell(report, now_ms));
        }
    }

    fn tell(&self, change: impl FnOnce(&mut ContinuousReport)) {
        if let Some(feed) = self.peer.me().verify_feeds().of(&self.job) {
            feed.tell(change);
        }
    }

    /// Nothing is compared while the job copies or does not get on.
    async fn is_streaming(&self) -> bool {
        let status = sink_status(&self.peer, &self.job.name).await;
        status.is_some_and(|status| status.phase == SinkPhase::Streaming)
    }

    fn args(&self, tables: Vec<Arc<TableSchema>>, copy: Vec<CopyRow>, report: watch::Sender<VerifyReport>) -> VerifyArgs {
        let verifications: &Verifications = self.peer.verifications();
        VerifyArgs {
            tables,
            target: self.spec.sink.endpoint().clone(),
            digesters: verifications.digesters(),
            ask_source: verifications.ask_source(&self.peer, &self.spec),
            applied: applied(&self.peer, &self.job),
            is_copied_again: copies(&self.target, &self.job, copy),
            settle: name_rows(),
            report,
        }
    }

    /// The tables that can be compared now.
    async fn known_tables(&self) -> Result<KnownTables, Redactable> {
        let (tables, copy) = self.target.tables(&self.job).await.map_err(|error| error.message())?;
        let order = VerifyOrder {
            limit: Some(NAMED_MAX),
            ..VerifyOrder::default()
        };
        let (tables, report) =
            begin(&self.peer, tables, &copy, order, None).map_err(|fault| Redactable::from(fault.to_string()))?;
        Ok(KnownTables {
            tables,
            copy,
            report,
            read_at: Some(Instant::now()),
        })
    }

    /// Compares changed rows some seconds later.
    async fn compare_changes(&self) {
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut known = KnownTables::default();
        loop {
            polls.tick().await;
            let Some(feed) = self.peer.me().verify_feeds().of(&self.job) else {
                continue;
            };
            feed.set_rate(self.limits.rows_per_s);
            let due = feed.due(DELAY);
            drop(feed);
            if due.is_empty() || !self.is_streaming().await {
                continue;
            }
            let is_fresh = known.read_at.is_none_or(|at| at.elapsed() >= TABLES_EVERY);
            let compared = async {
                if is_fresh {
                    known = self.known_tables().await?;
                }
                self.compare_due(&known, due).await.map_err(|error| error.message())
            };
            match compared.await {
                Ok(rows) => self.tell(|report| {
                    self.known.borrow().tell(report, self.peer.wall_ms());
                    report.changed.compared += rows;
                    report.changed.compared_at = Some(self.peer.wall_text());
                    report.reason = None;
                }),
                // A table was altered, most likely, and its changes are left to the comparison of all rows.
                Err(_) if !is_fresh => known.read_at = None,
                Err(reason) => {
                    known.read_at = None;
                    self.tell(|report| report.reason = Some(reason));
                    sleep(TRY_PAUSE).await;
                }
            }
        }
    }

    /// Compares rows that are due; returns how many. Those that differ are known afterwards, those that are equal again are not.
    async fn compare_due(&self, known: &KnownTables, due: BTreeMap<TableName, Vec<Key>>) -> Result<u64, FlowError> {
        let (report, found) = watch::channel(known.report.clone());
        let args = self.args(known.tables.clone(), known.copy.clone(), report);
        let mut rows = 0;
        for (name, keys) in due {
            let at = known.tables.iter().position(|table| table.on_target().name == name);
            let Some(at) = at.filter(|at| known.report.tables[*at].left_out.is_none()) else {
                continue;
            };
            let table = &known.tables[at];
            rows += keys.len() as u64;
            let texts: Vec<String> = keys.iter().map(|key| key_text(table, key)).collect();
            comparison::compare_keys(&args, at, keys).await?;
            let named = found.borrow().tables[at].named.clone();
            self.known.send_modify(|known| {
                for text in texts {
                    known.differing.remove(&(table.name.clone(), text));
                }
                for row in named.into_iter().take(DIFFERING_MAX.saturating_sub(known.differing.len())) {
                    warn!(job = %self.job, table = %table.name, "a changed row differs between source and target");
                    self.differed_at.send_replace(Some(Instant::now()));
                    known.differing.insert((table.name.clone(), row.key));
                }
            });
        }
        Ok(rows)
    }

    /// Compares all rows, again and again.
    async fn compare_all(&self) {
        let mut state = self.stored_state().await;
        self.known.send_modify(|known| known.last_pass.clone_from(&state.last_pass));
        loop {
            let proof = tokio::select! {
                never = self.repeat_passes(&mut state) => match never {},
                proof = self.next_proof() => proof,
            };
            // It counts as the pass that was under way or due.
            (state.pass, state.started_ms) = (proof, self.peer.wall_ms());
            self.known.send_modify(|known| known.differing.clear());
            self.end_pass(&mut state).await;
        }
    }

    /// Waits for a comparison by `peer verify` that found all rows equal, and began after the last difference was found here.
    async fn next_proof(&self) -> VerifyReport {
        loop {
            sleep(POLL_INTERVAL).await;
            let offered = self.peer.me().verify_feeds().of(&self.job).and_then(|feed| feed.take_proof());
            if let Some((proof, started_at)) = offered
                && self.differed_at.borrow().is_none_or(|at| at < started_at)
            {
                return proof;
            }
        }
    }

    async fn repeat_passes(&self, state: &mut ContinuousState) -> Infallible {
        loop {
            let due_ms = if state.pass.is_done {
                state.started_ms + self.limits.full_pass_ms
            } else {
                0
            };
            if self.peer.wall_ms() < due_ms || !self.is_streaming().await {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            if let Err(reason) = self.compare_once(state).await {
                warn!(job = %self.job, %reason, "the comparison of all rows goes on later");
                self.tell(|report| report.reason = Some(reason));
                sleep(TRY_PAUSE).await;
            }
        }
    }

    async fn stored_state(&self) -> ContinuousState {
        loop {
            match self.target.report(&self.job, ReportKind::Continuous).await {
                // One of another version is none.
                Ok(text) => return text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default(),
                Err(error) => {
                    self.tell(|report| report.reason = Some(error.message()));
                    sleep(TRY_PAUSE).await;
                }
            }
        }
    }

    /// Begins a comparison of all rows, or goes on with the one that was interrupted.
    async fn compare_once(&self, state: &mut ContinuousState) -> Result<(), Redactable> {
        let (tables, copy) = self.target.tables(&self.job).await.map_err(|error| error.message())?;
        let names: Vec<TableName> = tables.iter().map(|table| table.on_target().name.clone()).collect();
        let estimate = self.target.estimated_rows(&names).await.map_err(|error| error.message())?;
        let seconds = (self.limits.full_pass_ms / 1000).max(1);
        // A fifth faster than needed, since the estimate may be too low.
        let rate = (estimate * 6 / 5 / seconds).clamp(RATE_MIN, self.limits.rows_per_s);
        let order = VerifyOrder {
            one_of: 1,
            rows_per_s: rate,
            ..VerifyOrder::default()
        };
        let is_new = state.pass.is_done || state.started_ms == 0;
        if is_new {
            state.started_ms = self.peer.wall_ms();
        }
        state.pass.order = order.clone();
        let before = (!is_new).then(|| state.pass.clone());
        let (tables, report) =
            begin(&self.peer, tables, &copy, order, before).map_err(|fault| Redactable::from(fault.to_string()))?;
        info!(job = %self.job, rows = estimate, rate, is_new, "comparison of all rows");
        let (sender, found) = watch::channel(report);
        let mut comparing = std::pin::pin!(comparison::run(self.args(tables, copy, sender)));
        let (mut polls, mut keeps) = (interval(POLL_INTERVAL), interval(KEEP_EVERY));
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counted = found.borrow().differences();
        let mut note_differences = |report: &VerifyReport| {
            if std::mem::replace(&mut counted, report.differences()) < report.differences() {
                self.differed_at.send_replace(Some(Instant::now()));
            }
        };
        let ended = loop {
            tokio::select! {
                ended = &mut comparing => break ended,
                _ = polls.tick() => {
                    let seen = found.borrow().clone();
                    note_differences(&seen);
                    self.tell(|report| report.pass = Some(PassProgress {
                        rows: seen.rows(),
                        rows_estimate: estimate,
                        differences: seen.differences(),
                        started_at: seen.started_at,
                    }));
                }
                _ = keeps.tick() => {
                    state.pass = found.borrow().clone();
                    self.keep(state).await;
                }
            }
        };
        state.pass = found.borrow().clone();
        note_differences(&state.pass);
        if let Err(error) = ended {
            self.keep(state).await;
            return Err(error.message());
        }
        self.end_pass(state).await;
        Ok(())
    }

    /// Stores and publishes the result of `state.pass`.
    async fn end_pass(&self, state: &mut ContinuousState) {
        state.pass.is_done = true;
        let result = PassResult::of(&state.pass, self.peer.wall_text(), self.peer.wall_ms());
        info!(
            job = %self.job,
            rows = result.rows,
            differences = result.differences,
            failed_tables = result.failed_tables,
            "all rows are compared"
        );
        state.last_pass = Some(result);
        self.keep(state).await;
        self.known.send_modify(|known| known.last_pass.clone_from(&state.last_pass));
        self.tell(|report| {
            self.known.borrow().tell(report, self.peer.wall_ms());
            report.pass = None;
            report.reason = None;
        });
    }

    async fn keep(&self, state: &ContinuousState) {
        let text = serde_json::to_string(state).expect("a report has only text keys");
        if let Err(error) = self.target.keep_report(&self.job, ReportKind::Continuous, &text).await {
            warn!(job = %self.job, %error, "how far the comparison of all rows is was not kept in the target");
        }
    }
}

/// The tables of a job as they were a moment ago.
#[derive(Default)]
struct KnownTables {
    tables: Vec<Arc<TableSchema>>,
    copy: Vec<CopyRow>,
    /// A report of them in which nothing is compared yet.
    report: VerifyReport,
    /// `None` if they must be read again.
    read_at: Option<Instant>,
}
