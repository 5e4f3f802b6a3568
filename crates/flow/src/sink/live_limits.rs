//! The settings that may change while a sink runs: the limits of a group, the conflict policy and the job's tables.
//!
//! `actors::sink::subscription` creates them from the watch channel of the job's spec, and the sink reads them before each group.

use std::sync::Arc;

use peer_replication::apply::{ConflictPolicy, GroupLimits};
use peer_replication::job::{ApplySpec, JobSpec};
use peer_replication::scope::JobScope;
use tokio::sync::watch;

#[derive(Clone, Debug)]
pub struct LiveLimits {
    live: watch::Receiver<Arc<JobSpec>>,
    bytes_max: u64,
}

impl LiveLimits {
    /// Creates the limits from the job's `[apply]` section. `bytes_max` is the largest group that fits in the flow's memory.
    pub fn new(live: watch::Receiver<Arc<JobSpec>>, bytes_max: u64) -> Self {
        Self { live, bytes_max }
    }

    pub fn conflict_policy(&self) -> ConflictPolicy {
        self.live.borrow().conflict_policy()
    }

    /// Whether the job's current scope differs from `scope`.
    pub(crate) fn has_other_scope(&self, scope: &JobScope) -> bool {
        self.live.borrow().scope() != *scope
    }

    /// Returns the current `[apply]` settings.
    pub fn apply(&self) -> ApplySpec {
        self.live.borrow().apply.clone()
    }

    /// Returns the memory budget, in bytes, for the rows of all transactions in flight on the target. SQL statements are not
    /// counted.
    pub fn in_flight_bytes(&self) -> u64 {
        self.bytes_max.saturating_mul(3)
    }

    pub fn group_limits(&self) -> GroupLimits {
        let apply = &self.live.borrow().apply;
        GroupLimits {
            transactions: apply.group_transactions,
            bytes: apply.group_bytes.min(self.bytes_max),
        }
    }
}
