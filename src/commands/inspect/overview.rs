//! `status` without a job: which jobs need an operator, since when, why, and what to do. The web page polls it.
//!
//! The health of all jobs is derived from the job table and gossip. Details are requested only for the few most urgent jobs, so a
//! thousand jobs cost no more requests than twenty.

use std::cmp::Reverse;
use std::fmt::Write;
use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools;
use peer_cluster::access::{AuditEntry, Role};
use peer_cluster::alert::{AlertPolicy, Incident};
use peer_cluster::cutover::Cutover;
use peer_cluster::health::evaluation::{Attention, HealthContext, JobSituation};
use peer_cluster::health::{JobStages, JobSummary};
use peer_cluster::membership::member::find;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{JobName, NodeId};
use peer_replication::job::ErrorReport;
use peer_replication::stream::retention::BinlogReport;
use peer_replication::text::JobPattern;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::actors::handle::PeerHandle;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::inspect::jobs::JobLine;
use crate::commands::inspect::members::{MemberStatus, Members, MembersView};
use crate::commands::inspect::series::{LagsView, SeriesView};
use crate::commands::inspect::status::problem::Problem;
use crate::commands::inspect::status::{CopyView, FailureView, SinkView, Status, StatusView};
use crate::commands::inspect::status_text::write_headline;
use crate::commands::text::write_wrapped;
use crate::commands::{PeerCommand, ResponseText};

/// Maximum number of jobs whose owners are asked for details: as many as fit on a screen.
const DETAILED_MAX: usize = 16;
/// Maximum number of recent changes per answer. `audit` shows older changes.
const CHANGES_MAX: usize = 30;
/// How many of each peer's newest audit entries are searched for recent changes. Without this limit, a caller who may see only a
/// few entries would cause a search of the whole log on every poll.
const CHANGES_DEPTH: usize = 200;
/// How long to wait for details from a job's owner. The time allows for a round trip between continents. If the owner does not
/// respond, the job is shown without details.
const DETAIL_TIMEOUT: Duration = Duration::from_millis(600);

/// Show which jobs need attention, and why
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Overview {
    /// Show the peak lag of each job during the last hour instead
    #[serde(default)]
    pub lags: bool,
    /// Show this job's lag and speed during the last hour instead
    #[serde(rename = "job")]
    pub series: Option<JobName>,
}

impl PeerCommand for Overview {
    type Answer = OverviewResponse;

    const ROUTES: &'static [Route] = &[
        Route::get("/v1/jobs/{job}/series"),
        Route::get("/v1/lags").flag("lags").lenient(),
        Route::get("/v1/overview").lenient(),
    ];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, self.series.as_ref().map_or(AccessScope::Jobs, AccessScope::Job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<OverviewResponse, CommandError> {
        Ok(match &self.series {
            Some(job) => OverviewResponse::Series(SeriesView::new(peer, job)?),
            None if self.lags => OverviewResponse::Lags(LagsView::new(peer)),
            None => OverviewResponse::Now(OverviewView::new(peer).await?),
        })
    }
}

/// Answer of `status` without a job. It serializes as the inner view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OverviewResponse {
    /// Without a flag.
    Now(OverviewView),
    /// With `--lags`.
    Lags(LagsView),
    /// With `--series`.
    Series(SeriesView),
}

impl ResponseText for OverviewResponse {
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
    /// The jobs that the caller may see, the most urgent first.
    jobs: Vec<JobOverview>,
    /// The open, unmuted incidents that the caller may see, the most urgent first.
    alerts: Vec<Incident>,
    /// Number of open incidents that are muted, and therefore not in `alerts`.
    #[serde(default)]
    muted_alerts: usize,
    /// Recent changes from the audit log, newest first.
    changes: Vec<AuditEntry>,
}

impl OverviewView {
    async fn new(peer: &PeerHandle) -> Result<Self, CommandError> {
        let table = peer.jobs().view();
        let view = peer.view();
        let context = peer.health_context();
        let (muted, alerts) = muted_and_firing(table.incidents(), &table.alert_policy(), peer);
        let mut jobs = Vec::new();
        for record in table.visible_to(peer.caller()) {
            jobs.push(JobOverview::new(&view.summary(record), &context, peer));
            // Yield regularly, so that listing a thousand jobs does not block replication on this thread.
            tokio::task::coop::consume_budget().await;
        }
        jobs.sort_by_key(|job| {
            let health = &job.line.health;
            (health.attention, health.situation, Reverse(health.since_ms))
        });
        let notable = jobs
            .iter_mut()
            .filter(|job| job.needs_operator() || job.line.health.situation <= JobSituation::Paused);
        join_all(notable.take(DETAILED_MAX).map(|job| job.fetch_detail(peer))).await;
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
    let mut open: Vec<_> = incidents
        .filter(|incident| incident.is_open() && incident.subject.is_within(peer.caller().jobs()))
        .collect();
    open.sort_by_key(|incident| incident.rule.priority());
    open.into_iter()
        .partition(|incident| policy.is_muted(&incident.subject, incident.rule, peer.wall_ms()))
}

/// Returns recent changes from the local audit log.
/// Unlike `audit`, it does not query other peers, whose entries arrive within a second or two anyway.
async fn last_changes(peer: &PeerHandle) -> Result<Vec<AuditEntry>, CommandError> {
    let caller = peer.caller().clone();
    let is_wanted = move |entry: &AuditEntry| entry.is_user_change() && entry.is_visible_to(&caller);
    let entries = peer.access().audit.newest((CHANGES_MAX, CHANGES_DEPTH), is_wanted).await;
    let entries = entries.map_err(|error| CommandError::new(CommandErrorKind::NotReady, error.diagnostic()))?;
    Ok(entries.into_iter().rev().collect())
}

/// The caller's identity and permissions, so that the web page offers only permitted actions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct CallerView {
    name: String,
    role: Option<Role>,
    /// The jobs that the caller is limited to; `None` if there is no limit.
    jobs: Option<JobPattern>,
}

/// A line of `jobs`, with the additional fields that the web page needs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct JobOverview {
    #[serde(flatten)]
    line: JobLine,
    /// The recent growth rate of the lag, in milliseconds per second.
    lag_trend: Option<i64>,
    /// The datacenters of the source task and of the sink task. For a task that is not running, this is where it last ran. `None`
    /// if the tasks have never run.
    sites: Option<(String, String)>,
    /// The operator who paused or stopped the job; `None` if no operator did.
    held_by: Option<String>,
    /// The value to pass as `expect_holds` to `resume` and `restart`.
    holds_digest: String,
    /// Whether the job was cut over by a switch, and therefore never runs again.
    is_retired: bool,
    /// The error that ended the job; `None` if no error did.
    cause: Option<ErrorReport>,
    /// `None` if the job's owner was not asked, or did not answer in time.
    detail: Option<JobDetail>,
}

impl JobOverview {
    fn new(seen: &JobSummary<'_>, context: &HealthContext, peer: &PeerHandle) -> Self {
        let record = seen.record;
        let cause = FailureView::new(seen).map(|failure| failure.error);
        let site = |id: &NodeId| find(seen.roster, id).map(|member| member.datacenter.clone());
        let manual = record
            .holds
            .values()
            .rfind(|hold| hold.kind.is_manual() && hold.cause.is_none());
        Self {
            line: JobLine::new(seen, peer.timelines().job_health(seen, context), context.wall_ms()),
            lag_trend: peer.timelines().get(record).lag_trend(),
            sites: record
                .claim
                .as_ref()
                .and_then(|claim| site(claim.source.as_ref()?).zip(site(&claim.owner))),
            held_by: manual.map(|hold| hold.author.clone()),
            holds_digest: record.holds_digest(),
            is_retired: Cutover::is_retired(record),
            cause,
            detail: None,
        }
    }

    async fn fetch_detail(&mut self, peer: &PeerHandle) {
        let job = JobName(self.line.name.clone());
        // Errors are ignored, because `status` fails only if the job has just been purged.
        if let Ok(Ok(status)) = timeout(DETAIL_TIMEOUT, Status { job }.run(peer)).await {
            // Prefer the health from `status`, which also considers binlog retention. Do so only if both report the same
            // situation, because the health would otherwise contradict the job's other fields.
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

/// The part of `status` that explains a job's situation. The field names match those of `status`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct JobDetail {
    headline: Redactable,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Problem>,
    reason: Option<Redactable>,
    /// Only the most recent error.
    errors: Vec<ErrorReport>,
    sink: SinkView,
    /// The copy's progress, without the list of tables.
    copy: CopyView,
    stages: Option<JobStages>,
    /// Set only if the source may soon purge binary logs that the job needs.
    binlog: Option<BinlogReport>,
}

impl From<StatusView> for JobDetail {
    fn from(status: StatusView) -> Self {
        Self {
            headline: status.headline,
            problem: status.problem,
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

/// A job's name and its details.
type NamedDetail<'a> = (&'a str, &'a JobDetail);

/// Groups the jobs that have the same error with the same server, and otherwise keeps their order.
fn by_cause<'a>(jobs: impl Iterator<Item = NamedDetail<'a>>) -> Vec<Vec<NamedDetail<'a>>> {
    let cause = |(_, detail): NamedDetail<'a>| {
        let problem = detail.problem.as_ref()?;
        problem.code.zip(problem.server.as_ref())
    };
    let mut groups: Vec<Vec<NamedDetail<'a>>> = Vec::new();
    for job in jobs {
        match groups
            .iter_mut()
            .find(|group| cause(job).is_some() && cause(job) == cause(group[0]))
        {
            Some(group) => group.push(job),
            None => groups.push(vec![job]),
        }
    }
    groups
}

fn write_group(text: &mut String, group: &[NamedDetail<'_>], width: u16) {
    let (_, first) = group[0];
    let Some(shared) = first.problem.as_ref().filter(|_| group.len() > 1) else {
        return write_headline(text, &first.headline, first.problem.as_ref(), width);
    };
    let server = shared.server.as_deref().unwrap_or_default();
    write_headline(
        text,
        &format!("{} jobs have the same problem with {server}: {}.", group.len(), shared.cause),
        None,
        width,
    );
    write_wrapped(text, "jobs", &group.iter().map(|(name, _)| name).join(", "), width);
    shared.write_detail(text, width);
    // An action that names its job is needed for each of them.
    let problems = group.iter().filter_map(|(_, detail)| detail.problem.as_ref());
    for problem in problems.dedup_by(|one, other| one.fix.also_does(&other.fix)) {
        problem.write_fix(text, width);
    }
}

impl ResponseText for OverviewView {
    fn text(&self, width: u16) -> String {
        let all = self.jobs.len();
        let unhealthy = self.jobs.iter().filter(|job| job.needs_operator()).count();
        let mut text = format!("Jobs that need attention: {unhealthy} of {all}.\n");
        for member in self.peers.members.iter().filter(|member| member.state == MemberStatus::Dead) {
            let _ = writeln!(text, "Peer {} does not answer.", member.name);
        }
        text.push_str(&self.peers.seed_warnings(width));
        let detailed = self
            .jobs
            .iter()
            .filter_map(|job| Some((job.line.name.as_str(), job.detail.as_ref()?)));
        for group in by_cause(detailed) {
            text.push('\n');
            write_group(&mut text, &group, width);
        }
        let others = self
            .jobs
            .iter()
            .filter(|job| job.needs_operator() && job.detail.is_none())
            .count();
        if others > 0 {
            let _ = writeln!(text, "\n`peer jobs` lists the other {others}.");
        }
        let open = self.alerts.len() + self.muted_alerts;
        let muted = self.muted_alerts;
        if open > 0 {
            let _ = writeln!(
                text,
                "\nOpen alerts: {open}, of which muted: {muted}. `peer alerts` lists them."
            );
        }
        text
    }
}
