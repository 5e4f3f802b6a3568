//! `move`: moves a task of a job to a named peer.
//!
//! That peer is then preferred, but the task is not pinned: if the peer fails or is drained, the task moves like any other.

use std::time::Duration;

use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::{EffectiveState, effective};
use peer_cluster::placement::JobRankings;
use peer_cluster::placement::ranking::Outcome;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::{JobName, NodeId};
use peer_replication::job::{ChosenPeer, SinkSpec, Task};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::requests::check::reach_target_through;
use crate::actors::requests::remote_server::RemoteServer;
use crate::commands::arguments::{job_name, peer_name};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job::submit::next_version;
use crate::commands::job_change::live_job;
use crate::commands::target::parse_stored_spec;
use crate::commands::{CHECKED_ANSWER_TIMEOUT, PeerCommand, ResponseText};

/// Maximum duration of a handover. Stopping the task may take 5 s, and the takeover another 5 s.
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Move a job's sink or source task to another peer
///
/// That peer is preferred until the next `submit --update`. If it fails or is drained, the task moves to another peer.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer move orders --sink bj-2")]
#[serde(deny_unknown_fields)]
pub struct MoveTask {
    /// Name of the job
    #[arg(value_parser = job_name)]
    job: JobName,
    /// The peer that should write to the target
    #[arg(long, value_parser = peer_name, value_name = "PEER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    sink: Option<String>,
    /// The peer that should read the source
    #[arg(long, value_parser = peer_name, value_name = "PEER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
}

impl PeerCommand for MoveTask {
    type Answer = MoveView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs/{job}/move").json()];
    const TIMEOUT: Duration = CHECKED_ANSWER_TIMEOUT;

    fn access(&self) -> Access<'_> {
        Access::write(Role::Operator, AccessScope::Job(&self.job))
    }

    async fn run(self, peer: &PeerHandle) -> Result<MoveView, CommandError> {
        let (task, to) = match (self.sink, self.source) {
            (Some(name), None) => (Task::Sink, peer_name(&name)?),
            (None, Some(name)) => (Task::Source, peer_name(&name)?),
            _ => {
                return Err(CommandError::usage(
                    "`move`",
                    "both flags or neither",
                    "--sink or --source",
                    "peer move JOB --sink PEER",
                ));
            }
        };
        let view = MoveView {
            name: self.job,
            task,
            peer: to,
        };
        let peer = peer.clone();
        let node = view.check(&peer).await?;
        // Run the move in a separate task, so that it completes even if the caller disconnects. During the move, all other peers
        // are excluded from placement, and an interrupted move would leave them excluded.
        tokio::spawn(async move { view.hand_over(&peer, &node).await.map(|()| view) })
            .await
            .expect("a move does not panic, and nobody cancels it")
    }
}

/// Answer of `move`: the job, the task, and the peer that now runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveView {
    name: JobName,
    task: Task,
    peer: String,
}

impl MoveView {
    /// Checks that the destination peer is eligible for the task and can reach its database. Returns that peer's id.
    async fn check(&self, own: &PeerHandle) -> Result<NodeId, CommandError> {
        let record = live_job(own, &self.name)?;
        if !matches!(effective(&record), EffectiveState::Run(_)) {
            return Err(self.refusal(
                "the job is not running",
                "see `peer status`; a task can be moved only while its job is running",
            ));
        }
        let mut spec = parse_stored_spec(&record)?;
        (spec.source.preferences.chosen, spec.sink.preferences.chosen) = (None, None);
        let placed = JobRankings::new(
            &spec,
            &own.view().roster,
            runner(&record, Task::Sink),
            runner(&record, Task::Source),
        );
        let verdicts = if self.task == Task::Sink {
            placed.sink.verdicts
        } else {
            placed.source.verdicts
        };
        let named = verdicts
            .into_iter()
            .filter(|verdict| verdict.name == self.peer)
            .min_by_key(|verdict| verdict.verdict == Outcome::Dead);
        let verdict = named.ok_or_else(|| CommandError::unknown_peer(&self.peer))?;
        if verdict.verdict != Outcome::Eligible {
            return Err(self.refusal(
                format!("the peer is {}: {}", verdict.verdict.as_str(), verdict.rule),
                "choose a peer that `peer plan` shows as eligible",
            ));
        }
        let reached = match (self.task, &spec.sink.kind) {
            (Task::Sink, SinkSpec::Kafka(_)) => reach_target_through(own.me(), &verdict.peer, &spec).await,
            (Task::Sink, SinkSpec::Mysql(_)) | (Task::Source, _) => RemoteServer::new(own, &spec, self.task)
                .inspect_through(&verdict.peer)
                .await
                .map(drop),
        };
        reached
            .map(|()| verdict.peer)
            .map_err(|fault| self.refusal(&fault.found, fault.fix))
    }

    async fn hand_over(&self, own: &PeerHandle, node: &NodeId) -> Result<(), CommandError> {
        let chosen = |is_moving| ChosenPeer {
            name: self.peer.clone(),
            is_moving,
        };
        let has_arrived = || live_job(own, &self.name).is_ok_and(|record| runner(&record, self.task) == Some(node));
        if !has_arrived() {
            next_version(own, &self.name, JobTableChange::Prefer(self.task, Some(chosen(true)))).await?;
        }
        let deadline = Instant::now() + MOVE_TIMEOUT;
        while !has_arrived() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let preferred = has_arrived().then(|| chosen(false));
        next_version(own, &self.name, JobTableChange::Prefer(self.task, preferred.clone())).await?;
        preferred.map(drop).ok_or_else(|| {
            self.refusal(
                "the peer did not start the task in time, so the move was reverted",
                "see `peer status`, and the log of that peer",
            )
        })
    }

    fn refusal(&self, found: impl Into<Redactable>, fix: impl Into<Action>) -> CommandError {
        let object = format!("peer {} for the {} task of job {}", self.peer, self.task.as_str(), self.name);
        CommandError::exists(Diagnostic::new(
            ErrorCode::TaskNotMoved,
            object,
            found,
            "a running job, and a peer that is eligible for the task and can reach its database",
            fix,
        ))
    }
}

/// Returns the peer that runs a task; `None` if none does.
fn runner(record: &JobRecord, task: Task) -> Option<&NodeId> {
    let claim = record.claim.as_ref().filter(|claim| !claim.is_released)?;
    claim.peer_of(task)
}

impl ResponseText for MoveView {
    fn text(&self, _: u16) -> String {
        format!("The {} task of {} runs on {}.\n", self.task.as_str(), self.name, self.peer)
    }
}
