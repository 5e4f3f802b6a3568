//! Types that describe a job's fence: a request to acquire it, its current state on the target, and the result of fencing out
//! an owner.
//!
//! These plain values are passed between `peer_flow::sink`, which every kind of sink implements, and the code that starts,
//! monitors or ends a job's owner. The rules for epochs are specified in docs/algorithms/fenced-commit.md.

use std::time::Duration;

use crate::diagnostic::{Action, Diagnostic, ErrorCode};
use crate::ids::{ClusterId, Epoch, Generation, JobId, JobInstanceId, JobName, NodeId, SourceEpoch};

/// The fence has a newer epoch than the one that a task held, so another peer owns the job. Nothing was committed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "this peer no longer owns the job: it holds epoch {held}, but {}",
    found.map_or("the job was purged".to_owned(), |epoch| format!("the current epoch is {epoch}"))
)]
pub struct LostFence {
    pub held: Epoch,
    /// `None` if the fence is gone because the job was purged.
    pub found: Option<Epoch>,
}

impl LostFence {
    pub fn diagnostic(&self) -> Diagnostic {
        Diagnostic::stating(
            ErrorCode::FenceLost,
            "target",
            self.to_string(),
            Action::nothing("Another peer owns the task."),
        )
    }
}

#[derive(Clone, Debug)]
pub struct AcquireRequest {
    pub job: JobId,
    pub cluster_id: ClusterId,
    pub instance: JobInstanceId,
    /// The requesting peer.
    pub owner: NodeId,
    pub owner_name: String,
    pub generation: Generation,
    /// The highest epoch that the peer has seen in any claim.
    pub epoch_seen: Epoch,
    /// The grace period for a new owner. If another peer acquired the fence less than this long ago, with an epoch that the
    /// requester has not seen, that peer won the race and keeps the fence.
    pub protection: Duration,
}

/// The current state of a job's fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceRow {
    pub cluster_id: ClusterId,
    /// The job instance that created the fence.
    pub instance: JobInstanceId,
    pub epoch: Epoch,
    /// The peer that owns the fence; `None` if the fence was released.
    pub owner: Option<NodeId>,
    pub owner_name: String,
    pub generation: Generation,
    /// The epoch of the newest source task.
    pub src_epoch: SourceEpoch,
    /// The peer that runs the source task; `None` if no peer has been chosen yet.
    pub source: Option<NodeId>,
    /// When this epoch began, in UTC according to the target's clock.
    pub since: String,
    /// How long ago the owner last committed or sent a heartbeat, by the target's clock.
    pub quiet: Option<Duration>,
}

impl FenceRow {
    /// The `owner_name` of a fence that a cut-over has closed permanently. Peer names cannot contain a space.
    pub const RETIRED: &str = "peer switch";

    /// Wraps a sentence from [`Self::foreign_progress`]. Leaving the target to the other job loses nothing.
    pub fn foreign_progress_diagnostic(sentence: &str) -> Diagnostic {
        let fix = Action::job_command("purge", &["--yes"])
            .note("This leaves the target to the other job; only a job that is submitted with --adopt takes it over.");
        Diagnostic::stating(ErrorCode::ForeignProgress, "target", sentence, fix)
    }

    /// Returns how much longer the owner counts as alive because of its last write; `None` if there is no such owner.
    pub fn owner_alive_for(&self) -> Option<Duration> {
        /// Heartbeats are written every 2 s and read every second.
        const QUIET_MAX: Duration = Duration::from_secs(4);
        QUIET_MAX
            .checked_sub(self.quiet?)
            .filter(|left| self.owner.is_some() && !left.is_zero())
    }

    /// Whether the owner was fenced out by `stop --fence`. The fence then has no owner, and `owner_name` records where the
    /// command was issued.
    pub fn is_fenced_out(&self) -> bool {
        self.owner.is_none() && !self.owner_name.is_empty()
    }

    /// Returns the error message for a job that finds a fence on its target that the job did not create.
    pub fn foreign_progress(&self, job: &JobName, cluster_id: &ClusterId) -> String {
        let of_whom = if self.cluster_id == *cluster_id {
            "another job with this name"
        } else {
            "another cluster"
        };
        let owner = match self.owner {
            Some(_) => format!("whose peer `{}` acquired it", self.owner_name),
            None => "which last acquired it".to_owned(),
        };
        format!(
            "the progress of job `{job}` on the target belongs to {of_whom}, {owner} at {} UTC",
            self.since
        )
    }
}

/// The result of forcibly fencing out a job's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictedOwner {
    pub before: FenceRow,
    /// The fence's new epoch, which no peer holds.
    pub epoch: Epoch,
    pub target_uuid: String,
}
