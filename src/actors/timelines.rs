//! The last hour of all jobs, in this peer's memory.
//!
//! Every peer samples what gossip tells it anyway. So a chart needs no request to another peer, and has no gap when a job moves or its
//! owner dies. A peer that restarts begins with empty timelines.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::actors::job_table::table::JobTable;
use crate::actors::peer_context::PeerContext;
use crate::core::ids::JobId;
use crate::core::job::record::{HoldKind, JobRecord};
use crate::core::job::task_report::TaskBrief;
use crate::core::job::timeline::{JobSample, STEP, Timeline};

/// One timeline for each living job. Clones share them.
#[derive(Clone, Default)]
pub struct Timelines(Arc<Mutex<BTreeMap<JobId, Timeline>>>);

impl Timelines {
    /// Returns a job's timeline, which is empty before its first sample.
    #[must_use]
    pub fn of(&self, record: &JobRecord) -> Timeline {
        self.lock().get(&id_of(record)).cloned().unwrap_or_default()
    }

    /// Samples all jobs at the beginning of each step, until `stop`.
    pub async fn run(self, me: PeerContext, jobs: JobTable, stop: CancellationToken) {
        let rest_of_step = || STEP - Duration::from_millis((me.clock().now().as_millis() % STEP.as_millis()) as u64);
        while stop.run_until_cancelled(sleep(rest_of_step())).await.is_some() {
            self.record(&me, &jobs);
        }
    }

    fn record(&self, me: &PeerContext, jobs: &JobTable) {
        let briefs = me.view().newest_briefs();
        let (now, wall_ms) = (me.clock().now(), me.wall_ms());
        let mut timelines = self.lock();
        let mut before = std::mem::take(&mut *timelines);
        for record in jobs.view().records().filter(|record| record.is_alive()) {
            let job = id_of(record);
            let mut timeline = before.remove(&job).unwrap_or_default();
            timeline.record(now, sample(record, briefs.get(&job), wall_ms));
            timelines.insert(job, timeline);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, Timeline>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn id_of(record: &JobRecord) -> JobId {
    JobId {
        name: record.name.clone(),
        incarnation: record.incarnation,
    }
}

/// Returns one sample. The lag of a job that is not running keeps growing from the value at which its sink ended.
fn sample(record: &JobRecord, brief: Option<&TaskBrief>, wall_ms: u64) -> JobSample {
    if record.holds.values().any(|hold| hold.kind == HoldKind::Done) {
        return JobSample::default();
    }
    let standing = || Some(record.claim.as_ref()?.last.as_ref()?.lag_ms(wall_ms));
    JobSample {
        lag_ms: brief.and_then(|brief| brief.lag_ms).or_else(standing),
        rows_per_s: brief.map(|brief| brief.rows_per_s),
        is_stalled: record.holds.is_empty() && brief.is_none_or(|brief| brief.error.is_some()),
    }
}
