//! `pause`, `stop`, `resume` and `restart`: control whether a job runs.
//!
//! A job runs when it has no holds. `pause` and `stop` add a hold, and `resume` removes the holds that operators added.

use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::health::Desired;
use peer_cluster::job_table::operations::OperationError;
use peer_cluster::job_table::{HoldKind, JobRecord};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::document::to_document;
use peer_replication::job::kafka::topic::is_topic_name;
use peer_replication::job::{Setting, SinkSpec};
use peer_replication::ownership::FenceRow;
use peer_replication::scope::LOST_PROGRESS;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::target_commands::{adopt_in_target, fence_target, read_fence};
use crate::commands::PeerCommand;
use crate::commands::arguments::job_name;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, table_error};
use crate::commands::http_request::Route;
use crate::commands::job::submit::{check_references, next_version};
use crate::commands::job_change::{ChangeView, change_job, live_job, refuse_after_switch};
use crate::commands::target::{TargetView, endpoint, parse_stored_spec, target_error};

/// Pause a job temporarily, until it is resumed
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
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let hold = JobTableChange::Hold(HoldKind::Pause, String::new());
        change_job(peer, &self.job, hold, "pause", Some(Desired::Pause)).await
    }
}

/// Resume a paused or stopped job where it left off
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resume {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// Accept, for good, that the consumers of this Kafka topic may miss deletes
    #[arg(long, value_name = "TOPIC")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_missing_deletes: Option<String>,
    #[arg(skip)]
    #[serde(skip_serializing)]
    expect_holds: Option<String>,
}

impl PeerCommand for Resume {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/resume").query()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let record = live_job(peer, &self.job)?;
        refuse_after_switch(&record)?;
        // Check the holds before adopting a mirrored job. Adoption fences out the job's owner in the other cluster, so refusing
        // the command afterwards would leave the job running in neither cluster.
        if self.expect_holds.as_ref().is_some_and(|seen| *seen != record.holds_digest()) {
            return Err(table_error(&self.job, OperationError::HoldsChanged.into()));
        }
        if let Some(topic) = self.accept_missing_deletes {
            accept_missing_deletes(peer, &record, topic).await?;
        }
        let target = adopt_mirrored(peer, &record).await?;
        let change = require_holds(self.expect_holds, JobTableChange::Release);
        let resumed = change_job(peer, &self.job, change, "resume", Some(Desired::Run)).await?;
        Ok(ChangeView { target, ..resumed })
    }
}

impl Resume {
    pub(crate) fn new(job: JobName) -> Self {
        Self {
            job,
            accept_missing_deletes: None,
            expect_holds: None,
        }
    }
}

/// Adds the topic to `missing_deletes` in a new version of the job.
async fn accept_missing_deletes(peer: &PeerHandle, record: &JobRecord, topic: String) -> Result<(), CommandError> {
    const OPTION: &str = "--accept-missing-deletes";
    let mut spec = parse_stored_spec(record)?;
    let SinkSpec::Kafka(sink) = &mut spec.sink.kind else {
        return Err(CommandError::usage(
            OPTION,
            "a job with a MySQL target",
            "a Kafka job",
            "omit the option",
        ));
    };
    if !is_topic_name(&topic) || !sink.records.topic_prefixes().iter().any(|prefix| topic.starts_with(prefix)) {
        let fix = "copy the command from `peer status`";
        return Err(CommandError::usage(
            OPTION,
            &format!("{topic:?}"),
            "one of the job's topics",
            fix,
        ));
    }
    if sink.missing_deletes.contains(&topic) {
        return Ok(());
    }
    sink.missing_deletes.push(topic);
    let setting = Setting::new("sink.missing_deletes", sink.missing_deletes.clone().into());
    check_references(peer, &to_document(&spec))?;
    next_version(peer, &record.name, JobTableChange::Set(vec![setting]))
        .await
        .map(drop)
}

/// Takes over a mirrored job's position on the target, which fences out the job's owner in the other cluster. Returns `None` if
/// the job is not mirrored.
async fn adopt_mirrored(peer: &PeerHandle, record: &JobRecord) -> Result<Option<TargetView>, CommandError> {
    let Some(from) = record.mirrored_from() else { return Ok(None) };
    let spec = parse_stored_spec(record)?;
    let may_recover = spec.resyncs.get(LOST_PROGRESS) == Some(&record.claimed_epoch().0);
    let sink = spec.sink.kind;
    let failed = |error| target_error(&record.name, &sink, "the job is still stopped", ("resume", ""), error);
    let obstacle = match read_fence(peer.me().connector(), &record.job_id(), &sink)
        .await
        .map_err(failed)?
    {
        Some(fence) if fence.owner_name == FenceRow::RETIRED || from.is_switching && fence.instance != *record.instance() => {
            Some((
                "the other cluster has started a switch of this job, so its target may now be the primary",
                "check which server accepts writes. If the source still accepts writes, submit the output of `peer show` with \
                 --adopt, and resume the job again",
            ))
        }
        None if from.has_begun && !may_recover => Some((
            "the job has run in the other cluster, but its target has no position for it",
            "check that the target is still the same server. To make it equal to the source, run `peer resync` for the job, and \
             resume the job again",
        )),
        _ => None,
    };
    if let Some((found, fix)) = obstacle {
        return Err(CommandError::exists(Diagnostic::new(
            ErrorCode::TargetCommandFailed,
            format!("job {}", record.name),
            found,
            "",
            fix,
        )));
    }
    let ended = adopt_in_target(peer, record.job_id(), record.instance().clone(), &sink)
        .await
        .map_err(failed)?;
    Ok(ended.map(|ended| TargetView {
        endpoint: endpoint(&sink),
        ended_owner: ended.before.owner.as_ref().map(|_| ended.before.owner_name.clone()),
        ended_epoch: Some(ended.before.epoch.0),
        forgot: false,
    }))
}

/// Restart a job's tasks, or retry a failed job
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

impl Restart {
    pub(crate) fn new(job: JobName) -> Self {
        Self { job, expect_holds: None }
    }
}

impl PeerCommand for Restart {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/restart").query()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let change = require_holds(self.expect_holds, JobTableChange::Restart);
        change_job(peer, &self.job, change, "restart", None).await
    }
}

/// Makes a change apply only if the job's holds are still those that the HTTP client last saw. Otherwise the change could remove
/// a hold that the user has never seen, such as another operator's stop, or a pause that awaits approval of a `DROP`.
fn require_holds(expected: Option<String>, change: JobTableChange) -> JobTableChange {
    match expected {
        Some(seen) => JobTableChange::IfHolds(seen, Box::new(change)),
        None => change,
    }
}

/// Take a job out of service until it is resumed
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer stop orders --fence")]
#[serde(deny_unknown_fields)]
pub struct Stop {
    /// Name of the job
    #[arg(value_parser = job_name)]
    pub job: JobName,
    /// Also fence the job's owner on the target, so that it cannot commit even if the stop command does not reach it
    #[arg(long)]
    #[serde(default)]
    pub fence: bool,
    /// Nomad's API no longer lists the job.
    #[arg(skip)]
    #[serde(skip)]
    pub hide: bool,
}

impl PeerCommand for Stop {
    type Answer = ChangeView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/stop").query()];

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<ChangeView, CommandError> {
        let stop = if self.hide {
            change_job(peer, &self.job, JobTableChange::Hide, "stop", Some(Desired::Stop)).await?
        } else {
            hold_until_resume(peer, &self.job, "").await?
        };
        if self.fence {
            fence_owner(peer, &self.job, stop).await
        } else {
            Ok(stop)
        }
    }
}

/// Adds a stop hold to the job.
pub(super) async fn hold_until_resume(peer: &PeerHandle, job: &JobName, reason: &str) -> Result<ChangeView, CommandError> {
    let hold = JobTableChange::Hold(HoldKind::Stop, reason.to_owned());
    change_job(peer, job, hold, "stop", Some(Desired::Stop)).await
}

/// Fences the job's owner on the target. The job must already have a hold, so that no other peer becomes its owner.
async fn fence_owner(peer: &PeerHandle, job: &JobName, stop: ChangeView) -> Result<ChangeView, CommandError> {
    let record = live_job(peer, job)?;
    let sink = parse_stored_spec(&record)?.sink.kind;
    let left = "the job is held, but its owner was not fenced";
    let ended = fence_target(peer, &record, &sink).await;
    let ended = ended.map_err(|error| target_error(job, &sink, left, ("stop", "--fence"), error))?;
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
