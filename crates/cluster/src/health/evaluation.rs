//! Evaluates a job's health: its situation, the cause, since when, and whether an operator is needed.
//!
//! To add a reason why a running job makes no progress, add a [`StallCause`] and detect it in `stall`. The job is then no longer up to
//! date, its timeline counts the stall, and the `stalled` alert covers it.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_replication::diagnostic::ErrorCode;
use peer_replication::stream::BEHIND_MS;
use peer_replication::text::wall_time::parse_rfc3339;
use peer_replication::verify::Verdict;
use serde::{Deserialize, Serialize};

use crate::alert::incident::Incident;
use crate::alert::open_findings::OpenFindings;
use crate::alert::rule::AlertRule;
use crate::alert::settings::AlertPolicy;
use crate::alert::subject::AlertSubject;
use crate::cutover::standby::{StandbyReport, old_source_fault};
use crate::cutover::state::{Cutover, CutoverPhase};
use crate::health::summary::{JobPhase, JobSummary};
use crate::health::timeline::{JobSample, Timeline};
use crate::job_table::merge::EffectiveState;
use crate::job_table::register::Register;

/// The lag at which a job counts as late, unless an operator has set a `lag` threshold. The value is a guess.
const LATE_MS: u64 = 60_000;
/// The lower threshold that replaces `LATE_MS` while the lag is growing. A guess.
const GROWING_LATE_MS: u64 = 10_000;
/// A stall that lasts this long is treated as a real problem, because a takeover or a restart would have finished by then. A
/// guess.
const LASTING_STALL: Duration = Duration::from_secs(30);

/// The thresholds, alerts and clocks against which all jobs are judged.
pub struct HealthContext {
    policy: AlertPolicy,
    alerted: BTreeMap<AlertSubject, AlertRule>,
    now: Duration,
    wall_ms: u64,
}

impl HealthContext {
    /// `now` is the monotonic clock of the timelines.
    pub fn new(policy: AlertPolicy, incidents: impl IntoIterator<Item = Incident>, now: Duration, wall_ms: u64) -> Self {
        let is_firing = |incident: &Incident| incident.is_open() && !policy.is_muted(&incident.subject, incident.rule, wall_ms);
        let firing = incidents.into_iter().filter(is_firing);
        Self {
            alerted: firing.map(|incident| (incident.subject, incident.rule)).collect(),
            policy,
            now,
            wall_ms,
        }
    }

    pub fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    fn wall_ms_ago(&self, time: Duration) -> u64 {
        self.wall_ms.saturating_sub(time.as_millis() as u64)
    }
}

/// The health of one job. Its fields are part of the JSON of `status` and `jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobHealth {
    pub situation: JobSituation,
    #[serde(rename = "health")]
    pub attention: Attention,
    /// When the situation began, in milliseconds since 1970; `None` if that is unknown or nothing is wrong.
    pub since_ms: Option<u64>,
    /// Whether the job is streaming and the target has committed everything that the source had at a recent heartbeat.
    pub caught_up: bool,
    /// Why the job is stalled; `None` if it is making progress, has nothing to do, or is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall: Option<StallCause>,
    /// Why source and target are not known to be equal; `None` if no comparison has found a difference and no result is pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<ComparisonState>,
    /// The time until the source may purge binlog that the job needs; `None` unless that time is short enough for a warning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge_in_ms: Option<u64>,
    /// The lag that is compared with thresholds; `None` if it is not measured or does not indicate a problem.
    #[serde(skip)]
    pub judged_lag_ms: Option<u64>,
    /// The rule of an open alert about the job that is not muted.
    #[serde(skip)]
    pub alert: Option<AlertRule>,
}

/// A job's state from an operator's point of view, most urgent first (docs/monitoring/web-page.md#when-a-job-needs-attention).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobSituation {
    Failed,
    Conflict,
    SchemaChange,
    Held,
    Unplaced,
    Stuck,
    Late,
    Differs,
    Copying,
    #[default]
    Starting,
    Paused,
    Stopped,
    Streaming,
    Done,
}

/// Whether a job needs an operator, the most urgent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Attention {
    /// The job has stopped replicating unexpectedly.
    Act,
    /// The target is behind or differs, the binlog is at risk, or an alert is firing.
    Watch,
    #[default]
    Ok,
}

impl Attention {
    /// Each value with its name in JSON.
    pub const NAMED: [(Self, &'static str); 3] = [(Self::Act, "act"), (Self::Watch, "watch"), (Self::Ok, "ok")];
}

/// Why a job that should run makes no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StallCause {
    NoSink,
    SinkError,
    /// The sink has work but writes no rows, because it is starting, waiting for a lock or running a long statement. Unlike the
    /// other causes, this is not a failure.
    NoRows,
}

/// Why source and target are not known to be equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonState {
    Differs,
    /// A table could not be compared.
    Incomplete,
    /// Continuous verification is enabled, but has no result yet.
    Pending,
}

pub fn evaluate(job: &JobSummary<'_>, timeline: &Timeline, context: &HealthContext) -> JobHealth {
    let subject = AlertSubject::Job(job.record.name.clone());
    let stall = stall(job);
    let comparison = comparison(job);
    // The timeline may be one step out of date, so use its stall duration only if the job is still stalled.
    let stalled_for = stall.and(timeline.stalled_for(context.now));
    let is_lasting = stalled_for >= Some(LASTING_STALL);
    let judged_lag_ms = effective_lag_ms(job, is_lasting, context.wall_ms);
    let is_failing = stall.is_some_and(|cause| cause != StallCause::NoRows);
    let situation = match base_situation(job) {
        situation if !situation.is_running() => situation,
        // A starting job counts as stuck only if the stall lasts. It is normal for it to briefly have no sink, or to still report
        // the error that ended its previous run.
        situation if is_failing && (is_lasting || situation != JobSituation::Starting) => JobSituation::Stuck,
        _ if judged_lag_ms.is_some_and(|ms| is_late(ms, timeline, &subject, &context.policy)) => JobSituation::Late,
        JobSituation::Copying => JobSituation::Copying,
        _ if comparison.is_some_and(|state| state != ComparisonState::Pending) => JobSituation::Differs,
        situation => situation,
    };
    // A job that is reading has the binary log that it needs, so a report that it was purged predates a resynchronization.
    let is_reading = job.phase.has_started() && !is_failing;
    let purge_in_ms = purge_in_ms(job, &subject, context).filter(|ms| *ms > 0 || !is_reading);
    let alert = context.alerted.get(&subject).copied();
    let has_site_warning = job
        .running()
        .is_some_and(|brief| brief.site_warning.is_some() || brief.is_source_stopped || brief.has_inherited_rows);
    let has_warning = has_site_warning
        || purge_in_ms.is_some()
        || alert.is_some()
        || (is_failing && job.is_retrying)
        || takeover_obstacle(job).is_some();
    let is_promoting = Cutover::promotion(job.record).is_some_and(|promotion| promotion.phase == CutoverPhase::Committed);
    JobHealth {
        situation,
        attention: if is_promoting || old_source_fault(job.record).is_some() {
            Attention::Act
        } else {
            situation.attention(is_lasting, has_warning)
        },
        since_ms: match situation {
            JobSituation::Late => timeline.lagging_duration(context.now).map(|time| context.wall_ms_ago(time)),
            JobSituation::Stuck | JobSituation::Unplaced => stalled_for.map(|time| context.wall_ms_ago(time)),
            JobSituation::Starting if job.is_retrying => stalled_for.map(|time| context.wall_ms_ago(time)),
            _ => job.hold().and_then(|hold| parse_rfc3339(&hold.at)),
        },
        caught_up: job.phase == JobPhase::Streaming && stall.is_none() && job.running().is_some_and(|brief| brief.is_caught_up),
        stall,
        comparison,
        purge_in_ms,
        judged_lag_ms,
        alert,
    }
}

/// Returns why the target of a job with `objects = true` could not take over with all its objects.
pub fn takeover_obstacle(job: &JobSummary<'_>) -> Option<String> {
    StandbyReport::of_job(job.record, job.spec.as_ref()?)?.obstacle
}

/// Returns the job's current sample for its timeline.
pub fn sample(job: &JobSummary<'_>, wall_ms: u64) -> JobSample {
    let lag_ms = job.lag_ms(wall_ms);
    JobSample {
        lag_ms,
        rows_per_s: job.running().map(|brief| brief.rows_per_s),
        is_behind: lag_ms >= Some(GROWING_LATE_MS),
        is_stalled: stall(job).is_some(),
    }
}

impl JobSituation {
    fn is_running(self) -> bool {
        matches!(self, Self::Starting | Self::Copying | Self::Streaming)
    }

    fn attention(self, is_lasting: bool, has_warning: bool) -> Attention {
        match self {
            Self::Failed | Self::Conflict | Self::SchemaChange | Self::Held | Self::Unplaced => Attention::Act,
            Self::Stuck if is_lasting => Attention::Act,
            Self::Stuck | Self::Late | Self::Differs => Attention::Watch,
            _ if has_warning => Attention::Watch,
            Self::Copying | Self::Starting | Self::Paused | Self::Stopped | Self::Streaming | Self::Done => Attention::Ok,
        }
    }
}

/// Returns the situation based only on the job's phase and holds, ignoring measurements.
fn base_situation(job: &JobSummary<'_>) -> JobSituation {
    match job.phase {
        JobPhase::Paused => match job.fatal_error() {
            Some(error) if error.code() == ErrorCode::RowConflict => JobSituation::Conflict,
            Some(_) => JobSituation::SchemaChange,
            None => JobSituation::Paused,
        },
        JobPhase::Unplaced => JobSituation::Unplaced,
        JobPhase::Starting => JobSituation::Starting,
        JobPhase::Copying => JobSituation::Copying,
        JobPhase::Streaming | JobPhase::Stalled => JobSituation::Streaming,
        JobPhase::Stopped => JobSituation::Stopped,
        JobPhase::Held => JobSituation::Held,
        JobPhase::Failed => JobSituation::Failed,
        JobPhase::Done => JobSituation::Done,
    }
}

fn stall(job: &JobSummary<'_>) -> Option<StallCause> {
    let Some(brief) = job.running() else {
        return matches!(job.effective, EffectiveState::Run(_)).then_some(StallCause::NoSink);
    };
    match job.phase {
        _ if brief.error.is_some() => Some(StallCause::SinkError),
        JobPhase::Streaming if brief.lag_ms.is_some_and(|ms| ms < BEHIND_MS) => None,
        JobPhase::Streaming | JobPhase::Copying if brief.rows_per_s > 0 => None,
        _ => Some(StallCause::NoRows),
    }
}

fn effective_lag_ms(job: &JobSummary<'_>, is_stall_lasting: bool, wall_ms: u64) -> Option<u64> {
    match job.phase {
        JobPhase::Starting if job.record.claim.as_ref()?.is_released => job.lag_ms(wall_ms),
        // During a copy, changes queue behind the copied rows, so the lag is not meaningful as long as the copy makes progress.
        JobPhase::Copying if !is_stall_lasting => None,
        _ => job.running()?.lag_ms,
    }
}

fn is_late(lag_ms: u64, timeline: &Timeline, job: &AlertSubject, policy: &AlertPolicy) -> bool {
    if policy.is_set(job, AlertRule::Lag) {
        policy.threshold_ms(job, AlertRule::Lag).is_some_and(|ms| lag_ms > ms)
    } else {
        lag_ms >= LATE_MS || (lag_ms >= GROWING_LATE_MS && timeline.lag_trend() > Some(0))
    }
}

fn comparison(job: &JobSummary<'_>) -> Option<ComparisonState> {
    let verdict = OpenFindings::of(job.record).and_then(|mut findings| {
        // The sink's peer records this only a moment after the resync has ended.
        if let (JobPhase::Streaming | JobPhase::Done, Some(spec)) = (job.phase, &job.spec) {
            findings.close_resynchronized(&spec.scope());
        }
        findings.verdict()
    });
    match job.running().and_then(|brief| brief.verify.as_ref()) {
        _ if verdict == Some(Verdict::Different) || job.running().is_some_and(|brief| brief.is_stale) => {
            Some(ComparisonState::Differs)
        }
        Some(verify) if verify.differences > 0 => Some(ComparisonState::Differs),
        _ if verdict == Some(Verdict::NotCompared) => Some(ComparisonState::Incomplete),
        Some(verify) if verify.failed_tables > 0 => Some(ComparisonState::Incomplete),
        Some(verify) => verify.compared_at.is_none().then_some(ComparisonState::Pending),
        None => (job.spec.as_ref().is_none_or(|spec| spec.verify.is_some())).then_some(ComparisonState::Pending),
    }
}

/// Returns the time until the source may purge binlog that the job needs; `None` if it is too early for a warning. The warning
/// appears no later than the `binlog` alert, and earlier if the job has a large lag.
fn purge_in_ms(job: &JobSummary<'_>, subject: &AlertSubject, context: &HealthContext) -> Option<u64> {
    let binlog = job.binlog.as_ref()?;
    let is_alerting = |left_ms: &u64| Some(*left_ms) <= context.policy.threshold_ms(subject, AlertRule::Binlog);
    let early = binlog.warning_ms(job.lag_ms(context.wall_ms).unwrap_or(u64::MAX));
    early.or(binlog.time_left_ms.filter(is_alerting))
}
