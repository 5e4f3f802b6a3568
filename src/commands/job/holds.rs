//! `pause`, `stop`, `resume` and `restart`: whether a job runs.
//!
//! A job runs when nothing holds it. `pause` and `stop` put a hold on it, `resume` removes those that operators put.

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::target_commands::shut_target;
use crate::commands::PeerCommand;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::{ChangeView, change_job, living_job, refuse_after_switch};
use crate::commands::target::{TargetView, endpoint, not_done, readable_spec};
use crate::core::access::role::Role;
use crate::core::health::summary::Desired;
use crate::core::ids::JobName;
use crate::core::job::record::HoldKind;

/// Interrupt a job for a while; resume goes on
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct Pause {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
}

impl PeerCommand for Pause {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/pause")];

    fn access(&self) -> Access<'_> {
        Access::to_change(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let hold = JobTableChange::Hold(HoldKind::Pause, String::new());
        change_job(peer, &self.job, hold, "pause", Some(Desired::Pause)).await
    }
}

/// Let a paused or stopped job go on where it was
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resume {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    #[arg(skip)]
    #[serde(skip_serializing)]
    expect_holds: Option<String>,
}

impl PeerCommand for Resume {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/resume").query()];

    fn access(&self) -> Access<'_> {
        Access::to_change(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        refuse_after_switch(&*living_job(peer, &self.job)?)?;
        let change = if_holds(self.expect_holds, JobTableChange::Release);
        change_job(peer, &self.job, change, "resume", Some(Desired::Run)).await
    }
}

/// Start a job's tasks anew, a failed job's too
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restart {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    #[arg(skip)]
    #[serde(skip_serializing)]
    expect_holds: Option<String>,
}

impl PeerCommand for Restart {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/restart").query()];

    fn access(&self) -> Access<'_> {
        Access::to_change(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let change = if_holds(self.expect_holds, JobTableChange::Restart);
        change_job(peer, &self.job, change, "restart", None).await
    }
}

/// Makes a change depend on the holds that an HTTP client saw when its user decided. Lifting a later hold could consent to a DROP, or
/// undo a colleague's stop.
fn if_holds(expected: Option<String>, change: JobTableChange) -> JobTableChange {
    match expected {
        Some(seen) => JobTableChange::IfHolds(seen, Box::new(change)),
        None => change,
    }
}

/// Take a job out of use until resume
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer stop orders --fence")]
#[serde(deny_unknown_fields)]
pub struct Stop {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// End its owner in the target from the asked peer: it commits nothing more, also when the stop does not reach it
    #[arg(long)]
    #[serde(default)]
    pub fence: bool,
}

impl PeerCommand for Stop {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/stop").query()];

    fn access(&self) -> Access<'_> {
        Access::to_change(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let stop = hold_until_resume(peer, &self.job, "").await?;
        if self.fence {
            end_owner(peer, &self.job, stop).await
        } else {
            Ok(stop)
        }
    }
}

/// Puts the hold of `stop` on a job.
pub(super) async fn hold_until_resume(peer: &PeerHandle, job: &JobName, reason: &str) -> Result<ChangeView, CommandError> {
    let hold = JobTableChange::Hold(HoldKind::Stop, reason.to_owned());
    change_job(peer, job, hold, "stop", Some(Desired::Stop)).await
}

/// Ends the owner of a job in the target. The job is held before, so that no other peer becomes its owner.
async fn end_owner(peer: &PeerHandle, job: &JobName, stop: ChangeView) -> Result<ChangeView, CommandError> {
    let record = living_job(peer, job)?;
    let sink = readable_spec(&record)?.sink.kind;
    let left = "the job is held, but its owner was not ended";
    let ended = shut_target(peer, &record, &sink).await;
    let ended = ended.map_err(|error| not_done(job, &sink, left, ("stop", "--fence"), error))?;
    let target = TargetView {
        endpoint: endpoint(&sink),
        ended_owner: ended.as_ref().and_then(|ended| {
            let row = &ended.before;
            row.owner.as_ref().map(|_| row.owner_name.clone())
        }),
        ended_epoch: ended.map(|ended| ended.before.epoch.0),
        forgot: false,
    };
    Ok(ChangeView {
        target: Some(target),
        ..stop
    })
}
