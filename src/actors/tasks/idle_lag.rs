//! Reports the lag of jobs that are not running in `/metrics`. For such a job, the lag is the age of the target's data.
//!
//! `tasks` updates it each second. A running sink reports its own lag (`peer_flow::sink::series`). For any other job, the peer that
//! last ran its sink computes the lag from the job table, so that an alert on the lag still fires.

use std::collections::BTreeMap;

use peer_cluster::job_table::JobRecord;
use peer_flow::metrics::{APPLIER_LAG, GaugeGuard};
use peer_flow::sink::task_label;
use peer_replication::ids::{JobName, NodeId};

/// One gauge for each job that is not running and last ran here.
#[derive(Default)]
pub(crate) struct IdleLagGauges(BTreeMap<JobName, GaugeGuard>);

impl IdleLagGauges {
    /// Updates the lag gauge of each job that is not running, as of `now_ms`. Drops a job's gauge if the job is running, was
    /// purged, or belongs to another peer. `runs` returns whether a job's sink runs on this peer.
    pub(crate) fn update<'a>(
        &mut self,
        records: impl Iterator<Item = &'a JobRecord>,
        me: &NodeId,
        now_ms: u64,
        runs: impl Fn(&JobName) -> bool,
    ) {
        let mut standing = BTreeMap::new();
        for record in records {
            let Some(lag_ms) = idle_lag_ms(record, me, now_ms).filter(|_| !runs(&record.name)) else {
                continue;
            };
            let known = self.0.remove(&record.name);
            let gauge = known.unwrap_or_else(|| APPLIER_LAG.with_label(&task_label(&record.name)));
            gauge.set(lag_ms as f64 / 1000.0);
            standing.insert(record.name.clone(), gauge);
        }
        self.0 = standing;
    }
}

/// Returns the lag of a job that is not running. `None` if another peer ran the job last, if the job is done or purged, or if its
/// lag was never known.
fn idle_lag_ms(record: &JobRecord, me: &NodeId, now_ms: u64) -> Option<u64> {
    record.claim.as_ref().filter(|claim| claim.owner == *me)?;
    Some(record.last_progress()?.lag_ms(now_ms))
}

#[cfg(test)]
mod tests {
    use peer_cluster::job_table::{Claim, LastProgress};
    use peer_flow::metrics::Metrics;
    use peer_replication::ids::Incarnation;

    use super::*;

    #[test]
    fn stopped_job_lag_grows_on_last_owner() {
        let me = NodeId("me".into());
        let last = LastProgress {
            at_ms: 1_000,
            lag_ms: 500,
            ..LastProgress::default()
        };
        let record = |owner: &str| JobRecord {
            name: JobName("orders".into()),
            incarnation: Incarnation(1),
            claim: Some(Claim {
                owner: NodeId(owner.into()),
                last: Some(Box::new(last.clone())),
                ..Claim::default()
            }),
            ..JobRecord::default()
        };
        let (recorder, rendered) = Metrics::detached();
        metrics::with_local_recorder(&recorder, || {
            let mut lags = IdleLagGauges::default();
            let mut shown = |owner: &str, now_ms, runs: bool| {
                lags.update([record(owner)].iter(), &me, now_ms, |_| runs);
                let text = rendered.render();
                let line = text.lines().find(|line| line.starts_with("peer_applier_lag_seconds{"));
                line.and_then(|line| line.rsplit(' ').next()).unwrap_or("absent").to_owned()
            };
            assert_eq!(shown("me", 61_000, false), "60.5");
            assert_eq!(shown("me", 121_000, false), "120.5");
            assert_eq!(shown("me", 121_000, true), "NaN", "its sink sets it from now on");
            assert_eq!(shown("other", 121_000, false), "NaN");
        });
    }
}
