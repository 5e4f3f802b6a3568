//! `status`: everything about one job. `status_text` renders it as one screen.
//!
//! Measurements come from the owner's report, and the rest from the job table, gossip and placement. A value that this peer does
//! not know is `None`, never zero.

pub(crate) mod headline;
pub(crate) mod problem;

use futures_util::future::join_all;
use peer_cluster::access::Role;
use peer_cluster::cutover::{Cutover, CutoverPhase, OldSource, StandbyReport, old_source_fault};
use peer_cluster::health::evaluation::takeover_obstacle;
use peer_cluster::health::evaluation::{JobHealth, JobSituation};
use peer_cluster::health::{Desired, JobPhase, JobStages, JobSummary};
use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::EffectiveState;
use peer_cluster::job_table::{HistoryEntry, Hold, HoldKind, LastProgress, Register, RetryReport, TaskReport};
use peer_cluster::membership::member::name_of;
use peer_cluster::placement::Explanation;
use peer_cluster::placement::ranking::Ranking;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, Disposition, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::database::address;
use peer_replication::job::{
    CopySuspension, ErrorReport, SinkDetails, SinkPhase, SinkSpec, SinkStatus, SinkWork, SourcePhase, SourceStatus,
    TableCopyState, TableProgress, Task, TaskTotals,
};
use peer_replication::redactable;
use peer_replication::stream::retention::BinlogReport;
use peer_replication::text::wall_time::{parse_rfc3339, rfc3339};
use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::actors::binlog_watch;
use crate::actors::handle::PeerHandle;
use crate::actors::placement_message::PlacementReport;
use crate::commands::PeerCommand;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::inspect::history::ConcurrentView;
use crate::commands::inspect::status::headline::headline;
use crate::commands::inspect::status::problem::Problem;
use crate::commands::job_change::live_job;
use crate::commands::placement::{PlacementSummaryView, PlacementView, placement_rows, placement_summary};
use crate::commands::text::non_empty;

/// If the job is running normally, an error older than this counts as resolved. An error that persists would have recurred within
/// this time.
const SOLVED_AFTER_MS: u64 = 60_000;

/// Show the detailed status of a job
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    pub job: JobName,
}

impl PeerCommand for Status {
    type Answer = StatusView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/jobs/{job}").lenient()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<StatusView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let view = peer.view();
        let seen = view.summary(&record);
        let asked = view.reporters(&seen);
        let reports = join_all(asked.iter().map(|owner| peer.reports().ask(&record.name, owner)));
        let of_source = async {
            match binlog_watch::watcher(&record, &view).filter(|source| !asked.contains(source)) {
                Some(source) => peer.reports().ask(&record.name, &source).await,
                None => None,
            }
        };
        let (reports, of_source, placement) = tokio::join!(reports, of_source, peer.reports().placement(&record.name));
        let mut report = TaskReport::merged(reports.into_iter().flatten());
        // Take only the source and binlog data from the source peer's report. Its sink data may be left over from a sink that the
        // peer ran long ago.
        let of_source = of_source.unwrap_or_default();
        (report.source, report.binlog) = (report.source.or(of_source.source), of_source.binlog.or(report.binlog));
        let seen = seen.with_report(&report);
        let context = peer.health_context();
        let health = peer.timelines().job_health(&seen, &context);
        Ok(StatusView::new(&seen, health, report, placement, context.wall_ms()))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StatusView {
    /// One sentence of at most 25 words: what the job is doing, since when, and why.
    pub headline: Redactable,
    /// The same as `headline`.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub summary: Redactable,
    /// What the headline names as the cause, and the recommended action; absent if there is nothing to explain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
    pub name: String,
    pub state: JobPhase,
    pub desired: Desired,
    pub incarnation: u64,
    pub version: u64,
    /// Why the job is in this state.
    pub reason: Option<Redactable>,
    pub source: SourceView,
    pub sink: SinkView,
    pub position: PositionView,
    pub lag_ms: Option<u64>,
    #[serde(flatten)]
    pub health: JobHealth,
    /// Recent rate of rows written; absent if the job is not running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_per_s: Option<f64>,
    /// The backlog of each pipeline stage, and the slowest stage; absent unless both tasks are running and can transfer rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stages: Option<JobStages>,
    #[serde(flatten)]
    pub details: SinkDetails,
    /// The source's binlog retention and the job's relay log; absent if there is nothing to report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binlog: Option<BinlogReport>,
    /// The phase of the job's last switch; absent if the job was never switched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switch: Option<CutoverPhase>,
    /// Evidence that the old source was writable, or was written to, after the switch; `None` if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_breach: Option<String>,
    /// `host:port` of the new primary; absent until a switch has committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switched_to: Option<String>,
    /// How far the job's promotion has come; absent unless one has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promotion: Option<PromotionState>,
    /// See `Cutover::awaits_rejoin`.
    #[serde(skip)]
    pub awaits_rejoin: bool,
    /// See `SinkStatus::stale`.
    #[serde(skip)]
    pub stale: Option<Diagnostic>,
    /// See `SinkStatus::warnings` and `SourceStatus::warning`.
    #[serde(skip)]
    pub warnings: Vec<Diagnostic>,
    /// What becomes of the views, stored programs and accounts; absent unless the target is a copy of whole schemas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects: Option<String>,
    /// Why the target could not take over with all of them; absent if no reason is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takeover_obstacle: Option<String>,
    /// The risks that the job accepts; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_risks: Vec<String>,
    pub copy: CopyView,
    pub totals: TotalsView,
    /// Pending retries of the sink, soonest first; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retries: Vec<RetryReport>,
    /// Why the job failed, and in which version; absent if it has not failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<FailureView>,
    /// The current errors, newest first, without duplicates.
    pub errors: Vec<ErrorReport>,
    /// Errors from which the job has recovered, newest first; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub solved_errors: Vec<ErrorReport>,
    pub placement: Vec<PlacementView>,
    /// For each task, the number of peers per placement verdict, and the chosen peer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement_summary: Vec<PlacementSummaryView>,
    /// Recent changes of the placement verdicts, as seen by the answering peer, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub explanations: Vec<Explanation>,
    /// The holds that keep the job from running.
    pub holds: Vec<HoldView>,
    /// Newest first.
    pub history: Vec<HistoryView>,
    /// Concurrently written versions that no edit has resolved yet; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub concurrent: Vec<ConcurrentView>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PromotionState {
    Unfinished,
    Promoted,
    /// A peer has reached the old source again.
    SourceReturned,
    Rejoined,
}

impl PromotionState {
    fn of(record: &JobRecord) -> Option<Self> {
        Some(match (Cutover::promotion(record)?.phase, OldSource::of(record)) {
            (CutoverPhase::Committed, _) => Self::Unfinished,
            (_, None) => Self::Promoted,
            (_, Some(OldSource { rejoined_at: None, .. })) => Self::SourceReturned,
            (_, Some(_)) => Self::Rejoined,
        })
    }
}

impl StatusView {
    /// Builds the answer. `placement` is this peer's placement report.
    pub(super) fn new(
        seen: &JobSummary<'_>,
        health: JobHealth,
        report: TaskReport,
        placement: PlacementReport,
        now_ms: u64,
    ) -> Self {
        let PlacementReport {
            awaits,
            reason,
            explanations,
            ..
        } = placement;
        let awaits = awaits.filter(|_| matches!(seen.effective, EffectiveState::Run(_)));

        let record = seen.record;
        let mut view = Self::unmeasured(&record.name.0, record.incarnation.0, record.version(), seen.desired());
        (view.state, view.lag_ms, view.health) = (seen.phase, seen.lag_ms(now_ms), health);
        view.binlog = report.binlog;
        if let Some(Cutover { phase, target, .. }) = Cutover::current(record) {
            view.source_breach = old_source_fault(record).map(|(_, text)| text);
            view.promotion = PromotionState::of(record);
            view.switch = Some(phase);
            view.switched_to = (phase >= CutoverPhase::Committed).then(|| format!("{}:{}", target.0, target.1));
        }
        view.awaits_rejoin = Cutover::awaits_rejoin(record);
        view.takeover_obstacle = takeover_obstacle(seen);
        if let Some(spec) = &seen.spec {
            view.accepted_risks = spec.accepted_risks().iter().map(ToString::to_string).collect();
            view.objects = StandbyReport::describe(record, spec);
            let read = report.source.as_ref().and_then(|source| source.server.clone());
            let all: Vec<String> = spec.source.servers().iter().map(address).collect();
            view.source.endpoint = Some(read.unwrap_or_else(|| all.join(" or ")));
            let kind = match &spec.sink.kind {
                SinkSpec::Mysql(_) => String::new(),
                SinkSpec::Kafka(sink) => format!(" (Kafka, {})", sink.records.format.as_str()),
            };
            let written = report.sink.as_ref().and_then(|sink| sink.server.clone());
            let all = match spec.sink.as_mysql() {
                Some(sink) => sink.servers().iter().map(address).collect(),
                None => vec![address(spec.sink.endpoint())],
            };
            view.sink.endpoint = Some(written.unwrap_or_else(|| all.join(" or ")) + &kind);
        }
        view.sink.peer = seen.sink_peer();
        view.source.peer = seen.source_peer();
        // Use the sink's report to decide whether rows are flowing, because the source task's reported phase lags behind the
        // sink's.
        let is_flowing = seen.phase.has_started() && report.sink.as_ref().is_some_and(|sink| sink.reason.is_none());
        view.source.now = report
            .source
            .as_ref()
            .filter(|source| !is_flowing || source.phase != SourcePhase::Starting || source.tables_read.is_some())
            .map(SourceStatus::text);
        if let Some(source) = &report.source {
            view.source.skipped_tables.clone_from(&source.skipped_tables);
            view.warnings.extend(source.warning.clone());
        }
        if let Some(last) = record.last_progress() {
            view.fill_from_last(last);
        }
        if let Some(sink) = &report.sink {
            view.fill_from_sink(sink);
            // After an update has changed the job's tables, the sink keeps reporting the previous copy until it picks up the
            // change. Hide that outdated progress.
            if view.state == JobPhase::Copying && sink.phase == SinkPhase::Streaming && seen.is_outdated(&sink.scope) {
                view.copy = CopyView::default();
            }
            view.stages = report.source.as_ref().and_then(|source| JobStages::new(source, sink));
            view.source.peer = sink.source.as_ref().map(|source| name_of(seen.roster, source));
        }
        view.sink.state = view.sink.peer.as_ref().map(|_| view.state.as_str().to_owned());
        view.source.state = view.source.peer.as_ref().map(|_| view.state.as_str().to_owned());
        view.totals.restarts = Some(report.restarts);
        view.totals.owner_changes = record.claim.as_ref().map(|claim| claim.moves);
        // This peer's reason for not starting the job is irrelevant once another peer runs it.
        let reason = reason.filter(|_| !view.state.has_started() || seen.is_owned_locally());
        let reason = reason.or_else(|| report.retries.first().map(RetryReport::text));
        view.reason = match awaits {
            Some(name) => Some(redactable!("waiting for {name} to come back (restart announced)")),
            None => reason_of(seen, reason, report.sink.as_ref(), view.state),
        };
        if matches!(seen.effective, EffectiveState::Run(_)) {
            view.retries = report.retries;
        }
        for retry in &mut view.retries {
            retry.error = seen.advise_all(retry.error.clone());
        }
        view.failure = FailureView::new(seen);
        let has_recovered = report.sink.as_ref().is_some_and(|sink| sink.has_recovered);
        for (rank, error) in report.errors.into_iter().rev().enumerate() {
            if view.is_over(&error, rank == 0, has_recovered, now_ms) {
                view.solved_errors.push(error);
            } else {
                view.errors.push(seen.advise_all(error));
            }
        }
        if let Some(placed) = seen.placed() {
            let claim = seen.claim;
            let owner = claim.map(|claim| &claim.owner);
            let source = claim.and_then(|claim| claim.source.as_ref());
            let is_waiting = matches!(seen.effective, EffectiveState::Run(_)) && !view.health.caught_up;
            if is_waiting && (placed.source.is_cut_off() || placed.sink.is_cut_off()) {
                view.reason = unplaced_reason(seen).map(Redactable::from);
                view.sink.reason_code = Some(ErrorCode::TaskPeersUnreachable);
            }
            view.placement = placement_rows(&placed);
            view.placement_summary = placement_summary(&placed, seen.roster, owner, source);
        }
        view.explanations = explanations;
        view.holds = holds(seen);
        view.history = history(seen);
        view.concurrent = ConcurrentView::all_of(record);
        let stall = match view.health.situation {
            JobSituation::Unplaced => seen.unknown_setting().or_else(|| seen.missing_secret()),
            _ => report.sink.and_then(|sink| sink.reason).map(|reason| seen.advise(reason)),
        };
        view.explain(stall.as_ref(), &rfc3339(now_ms));
        if let Some((problem, spec)) = view.problem.as_mut().zip(seen.spec.as_ref()) {
            problem.suggest_hosts(spec, view.health.since_ms.map(|since| now_ms.saturating_sub(since)));
        }
        view
    }

    /// Sets the problem and the headline. `stall` is the reason why the job is blocked or cannot be placed.
    pub(crate) fn explain(&mut self, stall: Option<&Diagnostic>, now: &str) {
        self.problem = problem::find(self, stall);
        self.headline = headline(self, now).into();
        self.summary = self.headline.clone();
    }

    /// Whether the job has recovered from an error, or has since met another.
    fn is_over(&self, error: &ErrorReport, is_newest: bool, has_recovered: bool, now_ms: u64) -> bool {
        if matches!(self.state, JobPhase::Paused | JobPhase::Stopped | JobPhase::Failed) {
            return self
                .failure
                .as_ref()
                .is_none_or(|failure| !failure.error.is_same(error) && error.at < failure.error.at);
        }
        let is_old = parse_rfc3339(&error.at).is_none_or(|at_ms| at_ms + SOLVED_AFTER_MS < now_ms);
        let is_retried = self.retries.iter().any(|retry| retry.error.is_same(error));
        let runs = self.state.has_started() || self.state == JobPhase::Done;
        let is_well = runs && self.reason.is_none() && self.retries.is_empty();
        let gets_on = self.health.caught_up || has_recovered || (self.state == JobPhase::Copying && self.sink.work.now.is_none());
        // A fatal error that still applied would have stopped the job.
        error.class == Disposition::Fatal || (is_old && !is_newest && !is_retried) || (is_well && (gets_on || is_old))
    }

    /// Returns the status of a job for which only the job table entry is known. Every measured field is `null`.
    pub fn unmeasured(name: &str, incarnation: u64, version: u64, desired: Desired) -> Self {
        Self {
            name: name.to_owned(),
            desired,
            incarnation,
            version,
            ..Self::default()
        }
    }

    /// Fills in the progress that was recorded when the job's sink last stopped.
    fn fill_from_last(&mut self, last: &LastProgress) {
        self.position.applied = non_empty(&last.applied);
        self.position.binlog_file = non_empty(&last.binlog_file);
        self.position.binlog_pos = non_empty(&last.binlog_file).map(|_| last.binlog_pos);
    }

    /// Fills in the sink's measurements: epoch, positions, copy progress and totals. The owners, the state and the lag are not
    /// modified.
    pub fn fill_from_sink(&mut self, sink: &SinkStatus) {
        self.sink.epoch = (sink.epoch.0 > 0).then_some(sink.epoch.0);
        self.sink.work.clone_from(&sink.work);
        self.stale.clone_from(&sink.stale);
        self.warnings.splice(..0, sink.warnings.iter().cloned());
        self.sink.reason_code = sink.reason.as_ref().map(|reason| reason.code);
        // Until the sink has acquired the fence (epoch 0), the job table's position is more accurate than the sink's.
        if sink.epoch.0 > 0 {
            self.position = PositionView {
                read: non_empty(&sink.read),
                received: non_empty(&sink.received),
                applied: non_empty(&sink.applied),
                binlog_file: non_empty(&sink.binlog_file),
                binlog_pos: non_empty(&sink.binlog_file).map(|_| sink.binlog_pos),
            };
        }
        self.rows_per_s = Some(sink.rows_per_s);
        self.details.clone_from(&sink.details);
        self.copy = CopyView {
            held: sink.copy_held,
            ..CopyView::new(&sink.tables, sink.copy_rows_per_s)
        };
        self.totals.sink = Some(sink.totals);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceView {
    /// Name of the peer that runs the source task; `None` if no peer does.
    pub peer: Option<String>,
    /// `host:port` of the database.
    pub endpoint: Option<String>,
    pub state: Option<String>,
    /// The source task's current activity and progress, as text; absent if its peer does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now: Option<String>,
    /// See `SourceStatus::skipped_tables`; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_tables: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkView {
    /// Name of the peer that runs the sink task; `None` if no peer does.
    pub peer: Option<String>,
    /// `host:port` of the database.
    pub endpoint: Option<String>,
    pub state: Option<String>,
    /// The epoch in which the sink holds the fence.
    pub epoch: Option<u64>,
    #[serde(flatten)]
    pub work: SinkWork,
    /// The code of the error that stalls the sink task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<ErrorCode>,
}

/// A job's position. GTID sets are the server's canonical text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionView {
    /// Source's executed set at the last heartbeat.
    pub read: Option<String>,
    pub received: Option<String>,
    /// The transactions that are committed on the target.
    pub applied: Option<String>,
    /// Binlog file of the last applied transaction.
    pub binlog_file: Option<String>,
    pub binlog_pos: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyView {
    pub tables_done: Option<u64>,
    /// Total number of tables; 0 if the job copies none.
    pub tables: Option<u64>,
    /// Rows copied to the target so far.
    pub rows: Option<u64>,
    /// The source's estimate of the total number of rows.
    pub rows_estimate: Option<u64>,
    /// Time left at the present rate.
    pub eta_ms: Option<u64>,
    /// Why the copy is not reading at the moment; absent while it is reading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<CopySuspension>,
    pub tables_detail: Vec<TableProgress>,
}

impl CopyView {
    /// Sums the progress of all tables. The time left is the estimated remaining rows divided by `rows_per_s`. The time left is
    /// `None` when an unfinished copy has already reached the estimated row count.
    pub fn new(tables: &[TableProgress], rows_per_s: Option<f64>) -> Self {
        let rows: u64 = tables.iter().map(|t| t.rows).sum();
        let rows_estimate: Option<u64> = tables.iter().map(TableProgress::expected_rows).sum();
        let is_done = tables.iter().all(|t| t.state == TableCopyState::Done);
        let left = rows_estimate.map(|n| n.saturating_sub(rows));
        let eta_ms = match (is_done, left, rows_per_s) {
            (true, ..) => Some(0),
            (false, Some(1..), Some(1.0..)) => left.zip(rows_per_s).map(|(n, rate)| (n as f64 / rate * 1000.0) as u64),
            _ => None,
        };
        Self {
            tables_done: Some(tables.iter().filter(|t| t.state == TableCopyState::Done).count() as u64),
            tables: Some(tables.len() as u64),
            rows: Some(rows),
            rows_estimate,
            eta_ms,
            held: None,
            tables_detail: tables.to_vec(),
        }
    }
}

/// Counters since the sink task started on its present peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalsView {
    /// `None` if no sink has reported. Each of its counters is then `null`.
    #[serde(flatten, serialize_with = "totals_or_nulls")]
    pub sink: Option<TaskTotals>,
    /// Restarts on the same peer.
    pub restarts: Option<u64>,
    /// How often the sink moved from one peer to another. A restart on the same peer does not count.
    pub owner_changes: Option<u64>,
}

fn totals_or_nulls<S: Serializer>(totals: &Option<TaskTotals>, serializer: S) -> Result<S::Ok, S::Error> {
    if let Some(totals) = totals {
        return totals.serialize(serializer);
    }
    let zeros = serde_json::to_value(TaskTotals::default()).map_err(S::Error::custom)?;
    let counters = zeros.as_object().into_iter().flat_map(|counters| counters.keys());
    serializer.collect_map(counters.map(|counter| (counter, None::<u64>)))
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldView {
    /// `pause`, `stop`, `conflict`, …
    pub kind: String,
    /// Name of the peer that received the command.
    pub by: Option<String>,
    /// RFC 3339 UTC.
    pub at: Option<String>,
    pub reason: Option<Redactable>,
    /// Whether an operator added the hold, rather than the job itself.
    pub is_manual: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryView {
    /// RFC 3339 UTC.
    pub at: Option<String>,
    pub peer: Option<String>,
    pub event: Redactable,
}

/// Why a job failed, or which row paused it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureView {
    /// Which incarnation of the job's name failed.
    pub incarnation: u64,
    pub version: u64,
    pub peer: String,
    /// The error that ended the job. Its `fix` lists every step needed to restart the job. The error is marked `fatal` if
    /// retrying cannot help. Otherwise, the job failed because it reached its limit of moves between peers.
    #[serde(flatten)]
    pub error: ErrorReport,
    /// The arguments of the `peer` commands that make the job continue; empty if a person must act first.
    pub commands: Vec<Vec<String>>,
    pub moves: u32,
}

impl FailureView {
    /// Returns the error that made the job fail or pause itself; `None` if there is no such error.
    pub fn new(seen: &JobSummary<'_>) -> Option<Self> {
        let holds = seen.record.holds.values();
        let failed = holds.filter(|hold| matches!(hold.kind, HoldKind::Failed | HoldKind::Pause));
        let (hold, cause) = failed.rev().find_map(|hold| Some((hold, hold.cause.as_deref()?)))?;
        let error = seen.advise_all(cause.error.clone());
        Some(Self {
            incarnation: cause.run.incarnation.0,
            version: cause.version,
            peer: hold.author.clone(),
            commands: error.diagnostics.primary().fix.unattended_commands(),
            error,
            moves: cause.moves,
        })
    }
}

fn reason_of(
    seen: &JobSummary<'_>,
    placement: Option<Redactable>,
    sink: Option<&SinkStatus>,
    state: JobPhase,
) -> Option<Redactable> {
    match &seen.effective {
        EffectiveState::Held(held) if !held.reason.is_empty() => Some(held.reason.clone()),
        EffectiveState::Held(_) | EffectiveState::Absent => None,
        EffectiveState::Run(_) if state == JobPhase::Unplaced => {
            let unreadable = || "no peer of this version can read the job".into();
            Some(
                unplaced_reason(seen)
                    .map(Redactable::from)
                    .or(placement)
                    .unwrap_or_else(unreadable),
            )
        }
        // Prefer an error reported by the sink, because it is more relevant than the placement's reason.
        EffectiveState::Run(_) => sink
            .and_then(|sink| sink.reason.as_ref())
            .map(Diagnostic::one_line)
            .or(placement),
    }
}

/// Returns why no peer is eligible for a task. If neither task has an eligible peer, both reasons are included.
fn unplaced_reason(seen: &JobSummary<'_>) -> Option<String> {
    let placed = seen.placed()?;
    let of = |task: Task, ranking: &Ranking| ranking.eligible.is_empty().then(|| ranking.unplaced_reason(task));
    let reasons = [of(Task::Source, &placed.source), of(Task::Sink, &placed.sink)];
    reasons
        .into_iter()
        .flatten()
        .reduce(|source, sink| format!("{source}; {sink}"))
}

fn holds(seen: &JobSummary<'_>) -> Vec<HoldView> {
    let view = |hold: &Hold| HoldView {
        kind: hold.kind.as_str().to_owned(),
        by: non_empty(&hold.author),
        at: non_empty(&hold.at),
        reason: Some(hold.reason.clone()).filter(|reason| !reason.is_empty()),
        is_manual: hold.kind.is_manual() && hold.cause.is_none(),
    };
    seen.record.holds.values().map(view).collect()
}

fn history(seen: &JobSummary<'_>) -> Vec<HistoryView> {
    let event = |what: &str, version: u64, note: &str| {
        let note = if note.is_empty() { String::new() } else { format!(": {note}") };
        format!("{what} (version {version}){note}")
    };
    // The note of the current failure would repeat its error.
    let is_current = |entry: &HistoryEntry| {
        let mut failures = seen.record.holds.values().filter(|hold| hold.kind == HoldKind::Failed);
        failures.any(|hold| hold.at == entry.at && hold.kind.as_str() == entry.what)
    };
    let view = |entry: &HistoryEntry| HistoryView {
        at: Some(entry.at.clone()),
        peer: Some(entry.author.clone()),
        event: entry
            .note
            .map(|note| event(&entry.what, entry.version, if is_current(entry) { "" } else { note })),
    };
    seen.record.history.iter().map(view).collect()
}

#[cfg(test)]
mod tests {
    use peer_cluster::fixtures::{Fixture, NOW_MS};
    use peer_replication::diagnostic::redactable::{Audience, rendered};
    use peer_replication::job::{Activity, LargeTransaction};
    use serde_json::json;

    use super::*;

    fn status_of(scene: &Fixture, report: TaskReport) -> StatusView {
        let job = scene.job().with_report(&report);
        StatusView::new(&job, scene.judge(&job), report, PlacementReport::default(), NOW_MS)
    }

    #[test]
    fn source_of_a_streaming_job_is_not_shown_as_starting() {
        let now = |phase: &str| {
            let scene = Fixture::new(&json!({"phase": phase}));
            let mut report = scene.report();
            report.source = Some(SourceStatus::default());
            status_of(&scene, report).source.now
        };
        assert_eq!(now("starting").as_deref(), Some("inspecting the source"));
        assert_eq!(now("streaming"), None);
    }

    #[test]
    fn update_does_not_show_previous_copy_progress() {
        let scene = Fixture::new(&json!({"scope": "other tables"}));
        let mut report = scene.report();
        report.sink.as_mut().unwrap().scope = "other tables".into();
        let status = status_of(&scene, report);
        assert_eq!((status.state, status.copy.tables), (JobPhase::Copying, None));
        assert!(status.headline.starts_with("orders is copying."), "{}", status.headline);
    }

    #[test]
    fn unmeasured_totals_are_null() {
        let unmeasured = json!({
            "transactions": null, "rows": null, "bytes_raw": null, "bytes_wire": null, "groups": null, "conflicts": null,
            "restarts": null, "owner_changes": null,
        });
        assert_eq!(json!(TotalsView::default()), unmeasured);
        assert_eq!(
            serde_json::from_value::<TotalsView>(unmeasured).unwrap(),
            TotalsView::default()
        );
    }

    #[test]
    fn embedded_reports_are_flat_and_redacted_in_json() {
        let mut sink = SinkStatus::default();
        sink.totals.rows = 7;
        sink.work.now = Some(Activity::new(Redactable::sensitive("DELETE 42"), true));
        sink.details.transaction = Some(LargeTransaction {
            gtid: "u:7".into(),
            rows: 9,
            bytes: 2048,
        });
        let mut status = StatusView::unmeasured("orders", 1, 1, Desired::Run);
        status.fill_from_sink(&sink);
        assert_eq!(serde_json::from_value::<StatusView>(json!(status)).unwrap(), status);
        let shown = rendered(&status, Audience::Viewer).unwrap();
        assert_eq!(shown["totals"]["rows"], 7);
        assert_eq!(shown["transaction"]["rows"], 9);
        assert_eq!(shown["sink"]["now"]["what"], "[redacted]");
    }
}
