//! The settings that may change while a sink runs: the limits of a group, the conflict policy and the job's tables.
//!
//! `flow::sink::subscription` creates them from the watch channel of the job's spec, and the sink reads them before each group.

use std::sync::Arc;

use tokio::sync::watch;

use crate::core::apply::conflict::ConflictPolicy;
use crate::core::apply::group::GroupLimits;
use crate::core::job::spec::JobSpec;
use crate::core::scope::job_scope::JobScope;

#[derive(Clone, Debug)]
pub struct LiveLimits {
    live: watch::Receiver<Arc<JobSpec>>,
    bytes_max: u64,
}

impl LiveLimits {
    /// Limits of `[apply]`; `bytes_max` is what the flow's memory has room for.
    pub fn new(live: watch::Receiver<Arc<JobSpec>>, bytes_max: u64) -> Self {
        Self { live, bytes_max }
    }

    pub fn conflict_policy(&self) -> ConflictPolicy {
        self.live.borrow().conflict_policy()
    }

    /// The job asks for other tables than this scope has.
    pub fn has_other_scope(&self, scope: &JobScope) -> bool {
        self.live.borrow().scope() != *scope
    }

    pub fn now(&self) -> GroupLimits {
        let apply = &self.live.borrow().apply;
        GroupLimits {
            transactions: apply.group_transactions,
            bytes: apply.group_bytes.min(self.bytes_max),
        }
    }
}
