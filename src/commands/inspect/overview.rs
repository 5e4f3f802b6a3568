//! `overview`: which jobs need an operator, since when, why, and what to do. The web page asks for it every two seconds.
//!
//! All jobs are judged by the job table and gossip. Only the owners of the few most urgent ones are asked for details, so a thousand
//! jobs cost no more requests than twenty.

use std::cmp::Reverse;
use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::inspect::jobs::JobLine;
use crate::commands::inspect::members::{MemberStanding, Members, MembersView};
use crate::commands::inspect::series::{LagsView, SeriesView};
use crate::commands::inspect::status::{CopyView, FailureView, SinkView, Status, StatusView};
use crate::commands::text::wrapped;
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::audit::AuditEntry;
use crate::core::access::job_pattern::JobPattern;
use crate::core::access::role::Role;
use crate::core::alert::incident::Incident;
use crate::core::alert::settings::AlertPolicy;
use crate::core::cutover::state::Cutover;
use crate::core::health::judgement::{Attention, HealthContext, JobSituation};
use crate::core::health::summary::JobSummary;
use crate::core::ids::{JobName, NodeId};
use crate::core::job::stages::JobStages;
use crate::core::job::status::ErrorReport;
use crate::core::member::{find, with_names};
use crate::core::redactable::Redactable;
use crate::core::stream::retention::BinlogReport;

/// Jobs whose owners are asked for details: as many as fit on a screen.
const DETAILED_MAX: usize = 16;
/// Changes in one answer. `audit` has the older ones.
const CHANGES_MAX: usize = 30;
/// Entries of each peer's audit that are searched for them. It bounds what a poll costs whose caller may see few of them.
const CHANGES_DEPTH: usize = 200;
/// How long the answer waits for details. It allows a round trip between continents; a job whose owner hangs is shown without them.
const DETAIL_TIME_MAX: Duration = Duration::from_millis(600);

/// Which jobs need you, since when and why
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct Overview {
    /// Show the peak lag of each job during the last hour instead
    #[arg(long, conflicts_with = "series")]
    #[serde(default)]
    pub lags: bool,
    /// Show this job's lag and speed during the last hour instead
    #[arg(long, value_parser = job_name, value_name = "JOB")]
    #[serde(rename = "job")]
    pub series: Option<JobName>,
}

impl PeerCommand for Overview {
    type Answer = OverviewAnswer;

    const ROUTES: &'static [Route] = &[
        Route::get("/v1/jobs/{job}/series"),
        Route::get("/v1/lags").flag("lags").lenient(),
        Route::get("/v1/overview").lenient(),
    ];

    fn access(&self) -> Access<'_> {
        Access::to_view(Role::Viewer, self.series.as_ref().map_or(AccessScope::Jobs, AccessScope::Job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<OverviewAnswer, CommandError> {
        Ok(match &self.series {
            Some(job) => OverviewAnswer::Series(SeriesView::of(peer, job)?),
            None if self.lags => OverviewAnswer::Lags(LagsView::of(peer)),
            None => OverviewAnswer::Now(OverviewView::of(peer).await?),
        })
    }
}

/// Answer of `overview`. Its JSON is that of the view inside.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OverviewAnswer {
    /// Without a flag.
    Now(OverviewView),
    /// With `--lags`.
    Lags(LagsView),
    /// With `--series`.
    Series(SeriesView),
}

impl AnswerText for OverviewAnswer {
    fn text(&self, width: u16) -> String {
        match self {
            Self::Now(view) => view.text(width),
            Self::Lags(view) => view.text(width),
            Self::Series(view) => view.text(width),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OverviewView {
    /// The peer's wall clock, in milliseconds since 1970.
    now_ms: u64,
    caller: CallerView,
    #[serde(flatten)]
    peers: MembersView,
    /// The caller's jobs, the most urgent first.
    jobs: Vec<JobOverview>,
    /// The caller's incidents that are open and not muted, the most urgent first.
    alerts: Vec<Incident>,
    /// How many more are open, but muted.
    #[serde(default)]
    muted_alerts: usize,
    /// The newest first.
    changes: Vec<AuditEntry>,
}

impl OverviewView {
    async fn of(peer: &PeerHandle) -> Result<Self, CommandError> {
        let (table, view) = (peer.jobs().view(), peer.view());
        let context = peer.health_context();
        let (muted, alerts) = muted_and_firing(table.incidents(), &table.alert_policy(), peer);
        let mut jobs = Vec::new();
        for record in table.records() {
            if record.is_alive() && peer.caller().covers(&record.name) {
                jobs.push(JobOverview::of(&view.summary(record), &context, peer));
                // A thousand jobs must not keep this thread from moving rows.
                tokio::task::coop::consume_budget().await;
            }
        }
        jobs.sort_by_key(|job| {
            let health = &job.line.health;
            (health.attention, health.situation, Reverse(health.since_ms))
        });
        let notable = jobs
            .iter_mut()
            .filter(|job| job.needs_operator() || job.line.health.situation <= JobSituation::Paused);
        join_all(notable.take(DETAILED_MAX).map(|job| job.ask_for_detail(peer))).await;
        Ok(Self {
            now_ms: peer.wall_ms(),
            caller: CallerView {
                name: peer.caller().name().to_owned(),
                role: peer.caller().role(),
                jobs: Some(peer.caller().jobs().clone()).filter(|jobs| !jobs.is_everything()),
            },
            peers: Members.run(peer).await?,
            jobs,
            alerts,
            muted_alerts: muted.len(),
            changes: last_changes(peer).await?,
        })
    }
}

fn muted_and_firing(
    incidents: impl Iterator<Item = Incident>,
    policy: &AlertPolicy,
    peer: &PeerHandle,
) -> (Vec<Incident>, Vec<Incident>) {
    let mut open =
        Vec::from_iter(incidents.filter(|incident| incident.is_open() && incident.subject.is_within(peer.caller().jobs())));
    open.sort_by_key(|incident| incident.rule.priority());
    open.into_iter()
        .partition(|incident| policy.is_muted(&incident.subject, incident.rule, peer.wall_ms()))
}

/// Unlike `audit` this asks no other peer: their entries arrive within a second or two.
async fn last_changes(peer: &PeerHandle) -> Result<Vec<AuditEntry>, CommandError> {
    let caller = peer.caller().clone();
    let is_wanted = move |entry: &AuditEntry| entry.refused.is_empty() && entry.is_for(&caller);
    let entries = peer.access().audit.newest((CHANGES_MAX, CHANGES_DEPTH), is_wanted).await;
    let entries = entries.map_err(|error| CommandError::new(CommandErrorKind::NotReady, error.fault()))?;
    Ok(entries.into_iter().rev().collect())
}

/// Who asks, so that the page offers only what would be allowed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct CallerView {
    name: String,
    role: Option<Role>,
    /// `None` if the caller is not kept to some jobs.
    jobs: Option<JobPattern>,
}

/// A line of `jobs`, and what the page needs besides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct JobOverview {
    #[serde(flatten)]
    line: JobLine,
    /// Milliseconds by which the lag has recently grown per second.
    lag_trend: Option<i64>,
    /// The datacenters in which the source task and the sink task run or ran last; `None` if they never ran.
    sites: Option<(String, String)>,
    /// Who paused or stopped it; `None` if no operator did.
    held_by: Option<String>,
    /// What `resume` and `restart` take as `expect_holds`.
    holds_digest: String,
    /// Whether it was switched, and so never runs again.
    is_retired: bool,
    /// The error at which it ended; `None` if it has not.
    cause: Option<ErrorReport>,
    /// `None` if its owner was not asked, or did not answer in time.
    detail: Option<JobDetail>,
}

impl JobOverview {
    fn of(seen: &JobSummary<'_>, context: &HealthContext, peer: &PeerHandle) -> Self {
        let record = seen.record;
        let cause = FailureView::of(record).map(|FailureView { mut error, .. }| {
            error.edit_text(|text| with_names(seen.roster, text));
            error
        });
        let site = |id: &NodeId| find(seen.roster, id).map(|member| member.datacenter.clone());
        let manual = record
            .holds
            .values()
            .rfind(|hold| hold.kind.is_manual() && hold.cause.is_none());
        Self {
            line: JobLine::of(seen, peer.timelines().judge(seen, context), context.wall_ms()),
            lag_trend: peer.timelines().of(record).lag_trend(),
            sites: record
                .claim
                .as_ref()
                .and_then(|claim| site(claim.source.as_ref()?).zip(site(&claim.owner))),
            held_by: manual.map(|hold| hold.author.clone()),
            holds_digest: record.holds_digest(),
            is_retired: Cutover::has_retired(record),
            cause,
            detail: None,
        }
    }

    async fn ask_for_detail(&mut self, peer: &PeerHandle) {
        let job = JobName(self.line.name.clone());
        // The command fails only if the job was purged a moment ago.
        if let Ok(Ok(status)) = timeout(DETAIL_TIME_MAX, Status { job }.run(peer)).await {
            // Status also knows of the binlog. If the situation has changed meanwhile, the rest of the line would not match it.
            if status.health.situation == self.line.health.situation {
                self.line.health = status.health.clone();
            }
            self.detail = Some(JobDetail::from(status));
        }
    }

    fn needs_operator(&self) -> bool {
        self.line.health.attention != Attention::Ok
    }
}

/// The part of `status` that explains a situation. The fields have the names that they have there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct JobDetail {
    headline: Redactable,
    reason: Option<Redactable>,
    /// Only the newest one.
    errors: Vec<ErrorReport>,
    sink: SinkView,
    /// Without the list of tables.
    copy: CopyView,
    stages: Option<JobStages>,
    /// `None` unless the source may soon purge what the job needs.
    binlog: Option<BinlogReport>,
}

impl From<StatusView> for JobDetail {
    fn from(status: StatusView) -> Self {
        Self {
            headline: status.headline,
            reason: status.reason,
            errors: status.errors.into_iter().take(1).collect(),
            sink: status.sink,
            copy: CopyView {
                tables_detail: Vec::new(),
                ..status.copy
            },
            stages: status.stages,
            binlog: status.binlog.filter(|_| status.health.purge_in_ms.is_some()),
        }
    }
}

impl AnswerText for OverviewView {
    fn text(&self, width: u16) -> String {
        let (all, unhealthy) = (self.jobs.len(), self.jobs.iter().filter(|job| job.needs_operator()).count());
        let mut text = format!("Jobs that need you: {unhealthy} of {all}.\n");
        for member in self
            .peers
            .members
            .iter()
            .filter(|member| member.state == MemberStanding::Dead)
        {
            let _ = writeln!(text, "Peer {} does not answer.", member.name);
        }
        for detail in self.jobs.iter().filter_map(|job| job.detail.as_ref()) {
            let slowest = detail.stages.and_then(|stages| stages.slowest);
            let slowest = slowest.map(|stage| format!(" The bottleneck is {}.", stage.text()));
            let words = format!("{}{}", detail.headline, slowest.unwrap_or_default());
            let _ = writeln!(text, "\n{}", wrapped(&words, usize::from(width)).join("\n"));
        }
        let others = self
            .jobs
            .iter()
            .filter(|job| job.needs_operator() && job.detail.is_none())
            .count();
        if others > 0 {
            let _ = writeln!(text, "\n`peer jobs` lists the other {others}.");
        }
        let (open, muted) = (self.alerts.len() + self.muted_alerts, self.muted_alerts);
        if open > 0 {
            let _ = writeln!(
                text,
                "\nOpen alerts: {open}, of which muted: {muted}. `peer alerts` lists them."
            );
        }
        text
    }
}
