//! `jobs`: one line per job.

use std::fmt::Write;

use crate::commands::inspect::explain::title;
use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::health::evaluation::{ComparisonState, JobHealth};
use peer_cluster::health::{Desired, JobPhase, JobSummary};
use peer_cluster::job_table::merge::EffectiveState;
use peer_cluster::job_table::{TaskBrief, VerifyBrief};
use peer_replication::diagnostic::ErrorCode;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::redactable;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::text::{UNKNOWN, duration_ms, or_unknown, rate, table};
use crate::commands::{PeerCommand, ResponseText};

/// List the jobs, one per line
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct Jobs;

impl PeerCommand for Jobs {
    type Answer = JobsView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/jobs").lenient()];

    fn access(&self) -> Access<'_> {
        Access::read(Role::Viewer, AccessScope::Jobs)
    }

    async fn run(self, peer: &PeerHandle) -> Result<JobsView, CommandError> {
        let table = peer.jobs().view();
        let view = peer.view();
        let living = table.visible_to(peer.caller());
        let context = peer.health_context();
        let line = |job: JobSummary<'_>| JobLine::new(&job, peer.timelines().job_health(&job, &context), context.wall_ms());
        Ok(JobsView {
            jobs: living.map(|record| line(view.summary(record))).collect(),
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JobsView {
    /// All jobs, sorted by name.
    pub jobs: Vec<JobLine>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JobLine {
    pub name: String,
    pub state: JobPhase,
    pub desired: Desired,
    pub incarnation: u64,
    pub version: u64,
    pub source: OwnerView,
    pub sink: OwnerView,
    /// How far behind the target is; grows while the job is not running.
    pub lag_ms: Option<u64>,
    /// Recent rate of rows written; `None` if the job is not running.
    pub rows_per_s: Option<f64>,
    /// The most recent error, starting with its code.
    pub error: Option<Redactable>,
    /// The result of the continuous comparison; absent if the job has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifyBrief>,
    #[serde(flatten)]
    pub health: JobHealth,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerView {
    /// Name of the peer that runs the task; `None` if no peer runs it.
    pub peer: Option<String>,
}

impl JobLine {
    pub(crate) fn new(seen: &JobSummary<'_>, health: JobHealth, now_ms: u64) -> Self {
        let brief = seen.running();
        let held = match &seen.effective {
            EffectiveState::Held(held) if !held.reason.is_empty() => Some(cause(seen).unwrap_or_else(|| held.reason.clone())),
            _ => None,
        };
        Self {
            name: seen.record.name.0.clone(),
            state: seen.phase,
            desired: seen.desired(),
            incarnation: seen.record.incarnation.0,
            version: seen.record.version(),
            source: OwnerView {
                peer: seen.source_peer(),
            },
            sink: OwnerView { peer: seen.sink_peer() },
            lag_ms: seen.lag_ms(now_ms),
            rows_per_s: brief.map(|brief| brief.rows_per_s as f64),
            error: held.or_else(|| brief?.error.clone()).or_else(|| site_warning(brief?)),
            verify: brief.and_then(|brief| brief.verify.clone()),
            health,
        }
    }
}

/// Why the job paused itself or failed.
fn cause(seen: &JobSummary<'_>) -> Option<Redactable> {
    let error = seen.fatal_error()?;
    let code = error.code();
    Some(redactable!("{code} {}", error.diagnostics.primary().sentence()))
}

fn site_warning(brief: &TaskBrief) -> Option<Redactable> {
    let code = brief
        .site_warning
        .or(brief.is_source_stopped.then_some(ErrorCode::SourceReplicaStopped))
        .or(brief.has_inherited_rows.then_some(ErrorCode::RowsInherited))?;
    Some(format!("{code} {}", title(code).unwrap_or_default()).into())
}

impl ResponseText for JobsView {
    /// Renders one line per job, followed by the jobs' errors.
    fn text(&self, width: u16) -> String {
        if self.jobs.is_empty() {
            return "no jobs; create one with `peer submit job.toml`\n".to_owned();
        }
        let mut text = table(
            &["JOB", "STATE", "SOURCE -> SINK", "LAG", "RATE"],
            self.jobs.iter().map(row),
            width,
        );
        for job in &self.jobs {
            if let Some(error) = &job.error {
                let _ = writeln!(text, "{}: {error}", job.name);
            } else if job.state == JobPhase::Starting && job.sink.peer.is_none() {
                let _ = writeln!(text, "{0}: no peer runs it yet; `peer status {0}` shows why", job.name);
            }
            let finding = match (
                job.health.comparison,
                job.verify.as_ref().map_or(0, |verify| verify.differences),
            ) {
                (Some(ComparisonState::Differs), 0) => "source and target differ".to_owned(),
                (Some(ComparisonState::Differs), rows) => format!("{rows} rows differ between source and target"),
                (Some(ComparisonState::Incomplete), _) => "some tables could not be compared".to_owned(),
                (Some(ComparisonState::Pending) | None, _) => continue,
            };
            let _ = writeln!(text, "{0}: {finding}, see `peer verify {0}`", job.name);
        }
        text
    }
}

fn row(job: &JobLine) -> Vec<String> {
    vec![
        job.name.clone(),
        job.state.as_str().to_owned(),
        format!(
            "{} -> {}",
            or_unknown(job.source.peer.as_deref()),
            or_unknown(job.sink.peer.as_deref())
        ),
        job.lag_ms.map_or_else(|| UNKNOWN.to_owned(), duration_ms),
        job.rows_per_s.map_or_else(|| UNKNOWN.to_owned(), rate),
    ]
}
