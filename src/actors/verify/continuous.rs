//! The continuous verification of a job with `[verify]`, which runs on the sink's peer.
//!
//! Changed rows are compared a few seconds after the change, and all rows are compared repeatedly within the configured period.
//! Both comparisons are limited to the row rate configured in `[verify]`. Their results reach the job's status through
//! `peer_flow::sink::verify_feed`. The progress of the full comparison is stored on the target, so that another peer can resume it
//! after the sink moves.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use peer_flow::error::FlowError;
use peer_flow::timer::ticker;
use peer_mysql::connector::credentials;
use peer_mysql::sink::ownership::{Ownership, ReportKind};
use peer_mysql::verify::comparison::{self, VerifyArgs, key_text};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId};
use peer_replication::job::document::verifies_continuously;
use peer_replication::job::{JobSpec, Task};
use peer_replication::stream::CopyRow;
use peer_replication::verify::{
    ContinuousReport, ContinuousSpec, ContinuousState, KnownResults, NAMED_MAX, PassProgress, PassResult, VerifyReport,
    VerifyRequest, source_keys,
};
use peer_schema::row::Key;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::supervisor::spawn_for_job;
use crate::actors::verify::runs::{begin, compare_all, spec_of, streaming_args};
use crate::actors::verify::target::ComparedTarget;
use crate::actors::verify::{after_failover, after_resync, findings};

/// Interval at which this peer checks for jobs with continuous verification, and for changed rows that are due for comparison.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay between a row's change and its comparison. It gives further changes to the same row time to reach the target.
const DELAY: Duration = Duration::from_secs(5);
/// Interval at which the table definitions are reloaded.
const TABLES_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which the progress of the full comparison is saved on the target. It bounds the work that is repeated after an
/// interruption.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before retrying after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Minimum rate of the full comparison, in rows per second.
const RATE_MIN: u64 = 10;
/// Maximum number of differing rows that are tracked.
const DIFFERING_MAX: usize = 10_000;

/// Runs continuous verification for each job that enables it and whose sink runs on this peer, until `stop` is cancelled. For all
/// jobs of this peer, it also closes the findings of tables that have been resynchronized, and compares a target that has
/// failed over.
pub(crate) async fn run(peer: PeerHandle, stop: CancellationToken) {
    let mut running: HashMap<JobId, (u64, AbortOnDropHandle<()>)> = HashMap::new();
    let mut closing: HashMap<JobId, AbortOnDropHandle<()>> = HashMap::new();
    let mut confirming: HashMap<(JobId, Epoch), AbortOnDropHandle<()>> = HashMap::new();
    let mut polls = ticker(POLL_INTERVAL);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = polls.tick() => {}
        }
        let jobs = peer.me().verify_feeds().jobs();
        closing.retain(|job, task| jobs.contains(job) && !task.is_finished());
        for job in jobs.iter().filter(|job| findings::stored(&peer, job).verdict().is_some()) {
            closing.entry(job.clone()).or_insert_with(|| {
                spawn_for_job(
                    "continuous-verification",
                    job.name.clone(),
                    after_resync::close_findings(peer.clone(), job.clone()),
                )
            });
        }
        let inherited_at = |job: &JobId| peer.me().verify_feeds().get(job)?.inherited_at();
        confirming.retain(|(job, at), task| inherited_at(job) == Some(*at) && !task.is_finished());
        for key in jobs.iter().filter_map(|job| Some((job.clone(), inherited_at(job)?))) {
            confirming.entry(key).or_insert_with_key(|(job, at)| {
                let comparing = after_failover::run(peer.clone(), job.clone(), *at);
                spawn_for_job("continuous-verification", job.name.clone(), comparing)
            });
        }
        let wanted: BTreeMap<JobId, u64> = jobs
            .into_iter()
            .filter_map(|job| version_to_verify(&peer, &job).map(|version| (job, version)))
            .collect();
        running.retain(|job, (version, task)| (wanted.get(job) == Some(version) && !task.is_finished()) || forget(&peer, job));
        for (job, version) in wanted {
            if !running.contains_key(&job)
                && let Some(comparison) = ContinuousVerifier::new(&peer, &job)
            {
                let task = spawn_for_job("continuous-verification", job.name.clone(), comparison.run());
                running.insert(job, (version, task));
            }
        }
    }
}

/// Returns the job's version if continuous verification is enabled for it.
fn version_to_verify(peer: &PeerHandle, job: &JobId) -> Option<u64> {
    let jobs = peer.jobs().view();
    let record = jobs.get(&job.name).filter(|record| record.incarnation == job.incarnation)?;
    let (_, entry) = record.newest_spec()?;
    verifies_continuously(&entry.spec).then(|| record.version())
}

/// Removes the result of a stopped verification from the job's status.
fn forget(peer: &PeerHandle, job: &JobId) -> bool {
    if let Some(feed) = peer.me().verify_feeds().get(job) {
        feed.clear();
    }
    false
}

struct ContinuousVerifier {
    peer: PeerHandle,
    job: JobId,
    spec: JobSpec,
    limits: ContinuousSpec,
    target: Ownership,
    known: watch::Sender<KnownResults>,
    /// When a row was last found to differ. `None` if no row has differed since this verification started.
    differed_at: watch::Sender<Option<Instant>>,
}

impl ContinuousVerifier {
    /// Creates the verification for a job. Returns `None` if the job's spec cannot be parsed or does not enable it, or if this
    /// machine may not write to the job's target.
    fn new(peer: &PeerHandle, job: &JobId) -> Option<Self> {
        let spec = spec_of(peer.jobs().view().get(&job.name)?).ok()?;
        credentials::permit(peer.me().connector(), &spec, Task::Sink).ok()?;
        Some(Self {
            peer: peer.clone(),
            job: job.clone(),
            limits: spec.verify?,
            target: Ownership::new(peer.me().connector(), spec.sink.as_mysql()?),
            known: watch::Sender::default(),
            differed_at: watch::Sender::default(),
            spec,
        })
    }

    async fn run(self) {
        tokio::join!(self.compare_changes(), self.compare_all(), self.republish_results());
    }

    /// Republishes the current results periodically, because a restart of the job's sink resets the status that it publishes.
    async fn republish_results(&self) {
        let mut polls = ticker(POLL_INTERVAL);
        loop {
            polls.tick().await;
            if findings::stored(&self.peer, &self.job).verdict().is_none() {
                self.known.send_modify(KnownResults::resolve_last_pass);
            }
            let now_ms = self.peer.wall_ms();
            self.update_report(|report| self.known.borrow().copy_into(report, now_ms));
        }
    }

    fn update_report(&self, change: impl FnOnce(&mut ContinuousReport)) {
        if let Some(feed) = self.peer.me().verify_feeds().get(&self.job) {
            feed.update_report(change);
        }
    }

    /// Returns whether the job is streaming. Nothing is compared while the job is copying or stalled.
    async fn is_streaming(&self) -> bool {
        findings::has_copied(&self.peer, &self.job, &self.spec.scope()).await == Some(true)
    }

    fn compared_target(&self) -> ComparedTarget {
        ComparedTarget::new(&self.peer, &self.spec)
    }

    fn args(&self, tables: Vec<Arc<SourceTable>>, copy: Vec<CopyRow>, report: watch::Sender<VerifyReport>) -> VerifyArgs {
        streaming_args(
            &self.peer,
            &self.job,
            &self.spec,
            &self.compared_target(),
            tables,
            copy,
            report,
        )
    }

    /// Loads the tables that can currently be compared.
    async fn known_tables(&self) -> Result<KnownTables, Redactable> {
        let (tables, copy) = self.target.tables(&self.job).await.map_err(|error| error.message())?;
        let order = VerifyRequest {
            limit: Some(NAMED_MAX),
            ..VerifyRequest::default()
        };
        let (tables, report) = begin(&self.peer, &self.job, &self.spec, tables, &copy, order, None)
            .await
            .map_err(|fault| Redactable::from(fault.to_string()))?;
        Ok(KnownTables {
            tables,
            copy,
            report,
            read_at: Some(Instant::now()),
        })
    }

    /// Compares each changed row `DELAY` after its change.
    async fn compare_changes(&self) {
        let mut polls = ticker(POLL_INTERVAL);
        let mut known = KnownTables::default();
        loop {
            polls.tick().await;
            let Some(feed) = self.peer.me().verify_feeds().get(&self.job) else {
                continue;
            };
            feed.set_rate(self.limits.rows_per_s);
            let due = feed.due(DELAY);
            drop(feed);
            if due.is_empty() || !self.is_streaming().await {
                continue;
            }
            let is_fresh = known.read_at.is_none_or(|at| at.elapsed() >= TABLES_INTERVAL);
            let compared = async {
                if is_fresh {
                    known = self.known_tables().await?;
                }
                self.compare_due(&known, due).await.map_err(|error| error.message())
            };
            match compared.await {
                Ok(rows) => self.update_report(|report| {
                    self.known.borrow().copy_into(report, self.peer.wall_ms());
                    report.changed.compared += rows;
                    report.changed.compared_at = Some(self.peer.now_rfc3339());
                    report.reason = None;
                }),
                // Most likely a table was altered. Reload the definitions, and leave these changes to the full comparison.
                Err(_) if !is_fresh => known.read_at = None,
                Err(reason) => {
                    known.read_at = None;
                    self.update_report(|report| report.reason = Some(reason));
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Compares the rows that are due, and returns their number. Updates the set of known differing rows by adding the rows that
    /// differ and removing the rows that match.
    async fn compare_due(&self, known: &KnownTables, due: BTreeMap<TableName, Vec<Key>>) -> Result<u64, FlowError> {
        let (report, found) = watch::channel(known.report.clone());
        let args = self.args(known.tables.clone(), known.copy.clone(), report);
        let mut rows = 0;
        for (at, table) in known.tables.iter().enumerate() {
            let keys = due
                .get(table.target_name())
                .map(|keys| source_keys(table, keys))
                .unwrap_or_default();
            if keys.is_empty() || known.report.tables[at].left_out.is_some() {
                continue;
            }
            rows += keys.len() as u64;
            let texts: Vec<String> = keys.iter().map(|key| key_text(table, key)).collect();
            comparison::compare_keys(&args, at, keys).await?;
            let named = found.borrow().tables[at].named.clone();
            if let Some(stats) = self.peer.me().table_stats().get(&self.job).filter(|_| !named.is_empty()) {
                stats.forget_verdicts_of([&table.name]);
            }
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

    /// Repeats the full comparison indefinitely.
    async fn compare_all(&self) {
        let mut state = self.stored_state().await;
        self.known.send_modify(|known| known.last_pass.clone_from(&state.last_pass));
        loop {
            let proof = tokio::select! {
                never = self.repeat_passes(&mut state) => match never {},
                proof = self.next_full_report() => proof,
            };
            // A `peer verify` run that found no differences counts as a completed full comparison, and replaces any that was in
            // progress.
            (state.pass, state.started_ms) = (proof, self.peer.wall_ms());
            self.known.send_modify(|known| known.differing.clear());
            self.end_pass(&mut state).await;
        }
    }

    /// Waits for a `peer verify` run that proves the tables equal. The run must have found no differences, and must have started
    /// after the last difference that continuous verification found.
    async fn next_full_report(&self) -> VerifyReport {
        loop {
            sleep(POLL_INTERVAL).await;
            let offered = self
                .peer
                .me()
                .verify_feeds()
                .get(&self.job)
                .and_then(|feed| feed.take_full_report());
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
                warn!(job = %self.job, %reason, "the full comparison will resume later");
                self.update_report(|report| report.reason = Some(reason));
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn stored_state(&self) -> ContinuousState {
        loop {
            match self.target.report(&self.job, ReportKind::Continuous).await {
                // Treat state that cannot be parsed as missing. Another program version may have written it.
                Ok(text) => return text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default(),
                Err(error) => {
                    self.update_report(|report| report.reason = Some(error.message()));
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Runs one full comparison, or resumes the one that was interrupted.
    async fn compare_once(&self, state: &mut ContinuousState) -> Result<(), Redactable> {
        let (tables, copy) = self.target.tables(&self.job).await.map_err(|error| error.message())?;
        let names: Vec<TableName> = tables.iter().map(|table| table.on_target().name.clone()).collect();
        let estimate = self
            .target
            .estimated_rows(&self.job.name, &names)
            .await
            .map_err(|error| error.message())?;
        let seconds = (self.limits.full_pass_ms / 1000).max(1);
        // Read 20% faster than needed to finish within the configured period, because the row estimate may be too low.
        let rate = (estimate * 6 / 5 / seconds).clamp(RATE_MIN, self.limits.rows_per_s);
        let order = VerifyRequest {
            one_of: 1,
            rows_per_s: rate,
            ..VerifyRequest::default()
        };
        let is_new = state.pass.is_done || state.started_ms == 0;
        if is_new {
            state.started_ms = self.peer.wall_ms();
        }
        state.pass.order = order.clone();
        let before = (!is_new).then(|| state.pass.clone());
        let (tables, report) = begin(&self.peer, &self.job, &self.spec, tables, &copy, order, before)
            .await
            .map_err(|fault| Redactable::from(fault.to_string()))?;
        info!(job = %self.job, rows = estimate, rate, is_new, "full comparison started");
        let (sender, found) = watch::channel(report);
        let target = self.compared_target();
        let mut comparing = std::pin::pin!(compare_all(self.args(tables, copy, sender), &target, &self.job));
        let mut polls = interval(POLL_INTERVAL);
        let mut keeps = interval(SAVE_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counted = found.borrow().differences();
        let mut note_differences = |report: &VerifyReport| {
            if std::mem::replace(&mut counted, report.differences()) < report.differences() {
                self.differed_at.send_replace(Some(Instant::now()));
                findings::record_verdicts(&self.peer, &self.job, report);
            }
        };
        let ended = loop {
            tokio::select! {
                ended = &mut comparing => break ended,
                _ = polls.tick() => {
                    let seen = found.borrow().clone();
                    note_differences(&seen);
                    self.update_report(|report| report.pass = Some(PassProgress {
                        rows: seen.rows(),
                        rows_estimate: estimate,
                        differences: seen.differences(),
                        started_at: seen.started_at,
                    }));
                }
                _ = keeps.tick() => {
                    state.pass = found.borrow().clone();
                    self.save(state).await;
                }
            }
        };
        state.pass = found.borrow().clone();
        note_differences(&state.pass);
        if let Err(error) = ended {
            self.save(state).await;
            return Err(error.message());
        }
        self.end_pass(state).await;
        Ok(())
    }

    /// Stores and publishes the result of `state.pass`.
    async fn end_pass(&self, state: &mut ContinuousState) {
        state.pass.is_done = true;
        // A pass without open findings counts as resolved, so they must be recorded first.
        while !findings::record(&self.peer, &self.job, &state.pass).await {
            sleep(RETRY_DELAY).await;
        }
        let result = PassResult::new(&state.pass, self.peer.now_rfc3339(), self.peer.wall_ms());
        info!(
            job = %self.job,
            rows = result.rows,
            differences = result.differences,
            failed_tables = result.failed_tables,
            "full comparison finished"
        );
        state.last_pass = Some(result);
        self.save(state).await;
        self.known.send_modify(|known| known.last_pass.clone_from(&state.last_pass));
        self.update_report(|report| {
            self.known.borrow().copy_into(report, self.peer.wall_ms());
            report.pass = None;
            report.reason = None;
        });
    }

    async fn save(&self, state: &ContinuousState) {
        let text = serde_json::to_string(state).expect("a report has only text keys");
        if let Err(error) = self.target.save_report(&self.job, ReportKind::Continuous, &text).await {
            warn!(job = %self.job, %error, "cannot save the progress of the full comparison on the target");
        }
    }
}

/// A cached snapshot of a job's table definitions and copy state.
#[derive(Default)]
struct KnownTables {
    tables: Vec<Arc<SourceTable>>,
    copy: Vec<CopyRow>,
    /// An empty report for these tables, used as the starting point of each comparison.
    report: VerifyReport,
    /// When the tables were loaded. `None` if they must be reloaded.
    read_at: Option<Instant>,
}
