//! The fence of a job as its target tells it: who asks for it, who has it, and what is left when somebody was fenced out.
//!
//! Plain values between `flow::sink`, which every kind of sink implements, and whoever starts, watches or ends a job's owner. The law of epochs
//! is written down in `fence_model`.

use std::time::Duration;

use crate::core::ids::{ClusterId, Epoch, Generation, JobId, JobInstanceId, JobName, NodeId, SourceEpoch};

/// The fence has a newer epoch than the one that a task held, so another peer owns the job. Nothing was committed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("epoch {held} of the fence is over, found {found:?}")]
pub struct LostFence {
    pub held: Epoch,
    /// `None` if the fence is gone because the job was purged.
    pub found: Option<Epoch>,
}

impl LostFence {
    pub const FIX: &str = "No action needed: another peer owns the task.";
}

#[derive(Clone, Debug)]
pub struct AcquireRequest {
    pub job: JobId,
    pub cluster_id: ClusterId,
    pub instance: JobInstanceId,
    /// The asking peer.
    pub owner: NodeId,
    pub owner_name: String,
    pub generation: Generation,
    /// The largest epoch it has seen in any claim.
    pub epoch_seen: Epoch,
    /// Another peer that took the fence less than this ago, with an epoch that was not seen, has won a race and keeps it.
    pub protection: Duration,
}

/// The fence of a job as it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceRow {
    pub cluster_id: ClusterId,
    /// Instance of the job that made it.
    pub instance: JobInstanceId,
    pub epoch: Epoch,
    /// Its owner; `None` if it was released.
    pub owner: Option<NodeId>,
    pub owner_name: String,
    pub generation: Generation,
    /// Number of the newest source task.
    pub src_epoch: SourceEpoch,
    /// Peer that runs it; `None` if none was chosen yet.
    pub source: Option<NodeId>,
    /// When this epoch began, the target's clock, UTC.
    pub since: String,
    /// How long ago the owner last committed or sent a heartbeat, by the target's clock.
    pub quiet: Option<Duration>,
}

impl FenceRow {
    /// `stop --fence` ended the owner: the row's name says where that was asked, and nobody owns it.
    pub fn is_shut(&self) -> bool {
        self.owner.is_none() && !self.owner_name.is_empty()
    }

    /// Returns what a job of this cluster is told that finds a fence which it has not made.
    pub fn foreign_progress(&self, job: &JobName, cluster_id: &ClusterId) -> String {
        let of_whom = if self.cluster_id == *cluster_id {
            "an earlier job of this name"
        } else {
            "another cluster"
        };
        let by = if self.owner_name.is_empty() {
            "nobody yet".to_owned()
        } else {
            format!("`{}`", self.owner_name)
        };
        format!(
            "the target holds progress of `{job}` made by {of_whom} (owner {by}) at {} UTC; `peer submit --adopt` resumes from it, \
             `peer purge --target` forgets it",
            self.since
        )
    }
}

/// An owner that was ended from outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedOwner {
    pub before: FenceRow,
    /// The epoch it has now, which belongs to nobody.
    pub epoch: Epoch,
    pub target_uuid: String,
}
