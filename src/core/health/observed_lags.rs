//! The lag of jobs whose sink has died (docs/algorithms/lag.md#takeover). Each peer remembers what it last heard from a live sink.

use std::collections::BTreeMap;

use crate::core::ids::JobId;
use crate::core::job::record::LastProgress;

/// For each job, the wall time up to which its target was last known to be current, in milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct ObservedLags(BTreeMap<JobId, u64>);

impl ObservedLags {
    pub fn observe(&mut self, job: JobId, lag_ms: u64, now_ms: u64) {
        self.0.insert(job, now_ms.saturating_sub(lag_ms));
    }

    pub fn retain(&mut self, exists: impl Fn(&JobId) -> bool) {
        self.0.retain(|job, _| exists(job));
    }

    /// Returns the lag of a job without a measurement. `last` is what a sink recorded when it ended in good order, which is more
    /// exact than gossip.
    pub fn lag_ms(&self, job: &JobId, last: Option<&LastProgress>, now_ms: u64) -> Option<u64> {
        let observed = || Some(now_ms.saturating_sub(*self.0.get(job)?));
        last.map(|last| last.lag_ms(now_ms)).or_else(observed)
    }
}
