//! `purge`: deletes a job and its progress, in the job table and on the target.

use clap::Args;
use peer_cluster::access::Role;
use peer_replication::ids::JobName;
use peer_replication::job::pair;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::job_overlap::paired_with;
use crate::actors::requests::target_commands::purge_target;
use crate::commands::PeerCommand;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::http_request::Route;
use crate::commands::job::holds::hold_until_resume;
use crate::commands::job_change::{ChangeView, change_job, live_job, refuse_during_switch};
use crate::commands::mask_changes::masked_job_refusal;
use crate::commands::target::{TargetView, endpoint, parse_stored_spec, target_error};

/// Delete a job and its progress; your tables are kept
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer purge orders --yes")]
#[serde(deny_unknown_fields)]
pub struct Purge {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// Do not ask for confirmation; required in the shell
    #[arg(long)]
    #[serde(skip)]
    pub yes: bool,
    /// Delete the job's progress on the target through the peer that receives this command, even if that peer never owned
    /// the job.
    /// Only the records in `peer_meta` are deleted; the tables that the job has written keep all their rows
    #[arg(long)]
    #[serde(default)]
    pub target: bool,
}

impl PeerCommand for Purge {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::delete("/v1/jobs/{job}").query()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        if self.yes {
            return Ok(());
        }
        Err(CommandError::usage(
            "`purge`",
            "`--yes` is required to confirm that the job and its progress will be deleted",
            "`purge JOB --yes`",
            "type `help purge` for its flags",
        ))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let record = live_job(peer, &self.job)?;
        refuse_during_switch(&record)?;
        if let Some(refusal) = record
            .job_spec()
            .and_then(|spec| masked_job_refusal(&spec, "purge", peer.caller()))
        {
            return Err(CommandError::new(CommandErrorKind::Forbidden, refusal));
        }
        if let Some(other) = paired_with(&peer.jobs().view(), &self.job).find(|other| other.holds.is_empty()) {
            return Err(CommandError::exists(pair::needed_by_reverse_error(&self.job, &other.name)));
        }
        if self.target {
            return purge_with_target(peer, &self.job).await;
        }
        change_job(peer, &self.job, JobTableChange::Purge, "purge", None).await
    }
}

/// Deletes the job's progress on the target first, and only then the job. If the target is unreachable, the job therefore still
/// exists and the command can be retried.
async fn purge_with_target(peer: &PeerHandle, job: &JobName) -> Result<ChangeView, CommandError> {
    hold_until_resume(peer, job, "purge --target").await?;
    let record = live_job(peer, job)?;
    let sink = parse_stored_spec(&record)?.sink.kind;
    let left = "the job is held, but was not purged";
    let forgot = purge_target(peer, &record, &sink).await;
    let forgot = forgot.map_err(|error| target_error(job, &sink, left, ("purge", "--target"), error.into()))?;
    let purged = change_job(peer, job, JobTableChange::Purge, "purge", None).await?;
    let target = TargetView {
        endpoint: endpoint(&sink),
        ended_epoch: None,
        ended_owner: None,
        forgot,
    };
    Ok(ChangeView {
        target: Some(target),
        ..purged
    })
}
