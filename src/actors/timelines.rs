//! The last day's history of all jobs, in this peer's memory.
//!
//! Every peer samples the data that it already receives by gossip. A chart therefore needs no request to another peer, and has no
//! gap when a job moves or its owner dies. The timelines are empty after a restart.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use peer_cluster::health::JobSummary;
use peer_cluster::health::evaluation::{HealthContext, JobHealth, evaluate, sample};
use peer_cluster::health::timeline::{STEP, Timeline};
use peer_cluster::job_table::JobRecord;
use peer_replication::ids::JobId;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::actors::job_table::table::JobTable;
use crate::actors::peer_context::PeerContext;

/// One timeline for each job that has not been purged. Clones share the same state.
#[derive(Clone, Default)]
pub struct Timelines(Arc<Mutex<BTreeMap<JobId, Timeline>>>);

impl Timelines {
    /// Returns a job's timeline, which is empty before its first sample.
    pub fn get(&self, record: &JobRecord) -> Timeline {
        self.0.lock().get(&record.job_id()).cloned().unwrap_or_default()
    }

    pub fn job_health(&self, job: &JobSummary<'_>, context: &HealthContext) -> JobHealth {
        let timelines = self.0.lock();
        evaluate(
            job,
            timelines.get(&job.record.job_id()).unwrap_or(&Timeline::default()),
            context,
        )
    }

    /// Samples all jobs at the start of each `STEP` interval, until `stop` is cancelled.
    pub async fn run(self, me: PeerContext, jobs: JobTable, stop: CancellationToken) {
        let rest_of_step = || STEP - Duration::from_millis((me.clock().now().as_millis() % STEP.as_millis()) as u64);
        while stop.run_until_cancelled(sleep(rest_of_step())).await.is_some() {
            self.record(&me, &jobs).await;
        }
    }

    async fn record(&self, me: &PeerContext, jobs: &JobTable) {
        let table = jobs.view();
        let view = me.view();
        let now = me.clock().now();
        let mut samples = Vec::new();
        for record in table.records() {
            if record.is_alive() {
                samples.push((record.job_id(), sample(&view.summary(record), me.wall_ms())));
                // Yield to the runtime, so that sampling many jobs does not starve replication on this thread.
                tokio::task::coop::consume_budget().await;
            }
        }
        let mut timelines = self.0.lock();
        let mut before = std::mem::take(&mut *timelines);
        for (job, sample) in samples {
            let mut timeline = before.remove(&job).unwrap_or_default();
            timeline.record(now, sample);
            timelines.insert(job, timeline);
        }
    }
}
