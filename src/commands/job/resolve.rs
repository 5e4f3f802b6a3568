//! `resolve`: resolves the conflict that paused a job, without changing the job's policy.

use clap::{Args, ValueEnum};
use peer_cluster::access::Role;
use peer_cluster::job_table::Register;
use peer_replication::apply::{ConflictKind, OnConflict};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::ResolveRequest;
use peer_replication::stream::TransactionId;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::commands::PeerCommand;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::inspect::conflicts::inspect_target;
use crate::commands::job_change::{ChangeView, change_job, live_job};

const HELP: &str = "\
Example: peer resolve orders --keep source

The decision covers the conflicts of the one transaction that `peer conflicts`
shows as paused. The job resumes, and pauses again at the next conflict.";

/// Resolve the conflict that paused a job
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
#[serde(deny_unknown_fields)]
pub struct ResolveConflict {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// The side whose rows are kept
    #[arg(long, value_name = "SIDE")]
    pub keep: KeptSide,
    /// Refuse unless the job is paused at this transaction
    #[arg(long)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeptSide {
    Source,
    Target,
}

impl PeerCommand for ResolveConflict {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/resolve").json()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let record = live_job(peer, &self.job)?;
        let conflicts = inspect_target(peer, &record).await?.list.conflicts;
        let is_meant = |gtid: &String| self.gtid.as_ref().is_none_or(|wanted| wanted == gtid);
        let paused = conflicts
            .iter()
            .find(|conflict| conflict.decision == OnConflict::Pause.decision() && is_meant(&conflict.gtid));
        let Some(gtid) = paused.and_then(|conflict| TransactionId::parse(&conflict.gtid).ok()) else {
            let fix = format!(
                "see `peer conflicts {}`. If the conflict occurred while a table was being copied, correct the target and run \
                 `peer resume`",
                self.job
            );
            let found = "the job is not paused by a conflict in a transaction, or it is paused at a different transaction";
            return Err(CommandError::exists(Diagnostic::new(
                ErrorCode::TransactionAlreadyApplied,
                format!("job {}", self.job),
                found,
                "",
                fix,
            )));
        };
        if conflicts
            .iter()
            .any(|conflict| conflict.gtid == gtid.to_string() && conflict.kind == ConflictKind::Concurrent.as_str())
        {
            let found = "both sites changed the row, and each of the two jobs resolves the conflict only on its own target";
            let fix = "set matching policies for both jobs (docs/guides/two-way.md)";
            return Err(CommandError::exists(Diagnostic::new(
                ErrorCode::RowConflict,
                format!("job {}", self.job),
                found,
                "",
                fix,
            )));
        }
        let order = ResolveRequest {
            number: ResolveRequest::of(&record).map_or(1, |last| last.number.saturating_add(1)),
            gtid,
            policy: match self.keep {
                KeptSide::Source => OnConflict::SourceWins,
                KeptSide::Target => OnConflict::TargetWins,
            },
            author: peer.caller().name().to_owned(),
        };
        change_job(
            peer,
            &self.job,
            JobTableChange::Register(order.write(record.incarnation)),
            "resolve",
            None,
        )
        .await?;
        change_job(peer, &self.job, JobTableChange::Restart, "resolve", None).await
    }
}
