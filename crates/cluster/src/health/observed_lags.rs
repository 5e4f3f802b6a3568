//! Estimates the lag of jobs whose sink has died (docs/algorithms/lag.md#takeover). Each peer remembers what it last heard from a
//! live sink.

use std::collections::BTreeMap;

use peer_replication::ids::{Epoch, JobId};

use crate::job_table::record::LastProgress;

/// For each job, the epoch of its last sink and the last time that its target was known to be up to date, in milliseconds since
/// 1970.
#[derive(Clone, Debug, Default)]
pub struct ObservedLags(BTreeMap<JobId, (Epoch, u64)>);

impl ObservedLags {
    pub fn observe(&mut self, job: JobId, epoch: Epoch, lag_ms: u64, now_ms: u64) {
        let known = self.0.entry(job).or_default();
        if epoch >= known.0 {
            *known = (epoch, now_ms.saturating_sub(lag_ms));
        }
    }

    pub fn retain(&mut self, exists: impl Fn(&JobId) -> bool) {
        self.0.retain(|job, _| exists(job));
    }

    /// Estimates the lag of a job that has no current measurement. `last` is the progress that a sink recorded at a clean
    /// shutdown. That record is more accurate than gossip, unless a later sink has run since.
    pub fn lag_ms(&self, job: &JobId, last: Option<&LastProgress>, now_ms: u64) -> Option<u64> {
        match self.0.get(job) {
            Some((epoch, current_at)) if last.is_none_or(|last| last.epoch < *epoch) => Some(now_ms.saturating_sub(*current_at)),
            _ => last.map(|last| last.lag_ms(now_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::ids::{Incarnation, JobName};

    use super::*;

    #[test]
    fn newer_sink_overrides_paused_progress() {
        let job = JobId {
            name: JobName("orders".into()),
            incarnation: Incarnation(1),
        };
        let paused = LastProgress {
            epoch: Epoch(1),
            at_ms: 1000,
            ..LastProgress::default()
        };
        let mut lags = ObservedLags::default();
        lags.observe(job.clone(), Epoch(1), 0, 2000);
        assert_eq!(lags.lag_ms(&job, Some(&paused), 10_000), Some(9000));
        lags.observe(job.clone(), Epoch(2), 0, 8000);
        assert_eq!(lags.lag_ms(&job, Some(&paused), 10_000), Some(2000));
    }
}
