//! Keeps the objects of each job with `objects = true` current on its target. It runs on the peer of the job's sink
//! (docs/algorithms/objects.md#jobs).

use std::collections::HashMap;
use std::time::Duration;

use peer_cluster::cutover::{Cutover, StandbyReport};
use peer_cluster::job_table::{JobRecord, Register};
use peer_flow::timer::ticker;
use peer_mysql::cutover::takeover::{install_objects, load_objects, read_objects, store_objects};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::JobId;
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::{InstallStage, ItemOutcome, ObjectSet, SealKey};
use peer_replication::stream::TransactionSet;
use peer_schema::printable::shortened;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::actors::cutover::readiness::streaming_status;
use crate::actors::handle::PeerHandle;
use crate::actors::requests::remote_server::{RemoteServer, is_transient};
use crate::actors::supervisor::spawn_for_job;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the sink's position is polled while it is behind the objects that were read.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(200);
/// Interval of the reconciliations without a signal, which find unlogged changes, changes on the target and new counters.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// Delay before a reconciliation is repeated that has left an obstacle.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// Keeps the job's record small.
const OBSTACLE_CHARS_MAX: usize = 600;

pub(crate) async fn run(peer: PeerHandle, stop: CancellationToken) {
    let mut running: HashMap<(JobId, u64), AbortOnDropHandle<()>> = HashMap::new();
    let mut polls = ticker(POLL_INTERVAL);
    while stop.run_until_cancelled(polls.tick()).await.is_some() {
        let mut before = std::mem::take(&mut running);
        for job in peer.me().verify_feeds().jobs() {
            let Some(record) = peer.record(&job.name).filter(|record| keeps_objects(record, &job)) else {
                continue;
            };
            let key = (job.clone(), record.version());
            let start = || {
                Some(spawn_for_job(
                    "standby",
                    job.name.clone(),
                    keep(peer.clone(), job.clone(), record.job_spec()?),
                ))
            };
            let task = before.remove(&key).filter(|task| !task.is_finished()).or_else(start);
            running.extend(task.map(|task| (key, task)));
        }
    }
}

/// Reads the job's document, because this runs every second for every job.
fn keeps_objects(record: &JobRecord, job: &JobId) -> bool {
    record.incarnation == job.incarnation
        && record
            .newest_spec()
            .is_some_and(|(_, entry)| entry.spec["sink"]["objects"] == true)
}

/// Returns the keys of the stored versions that a takeover may still need.
pub(super) fn keys_in_use(record: &JobRecord) -> Vec<SealKey> {
    let of_cutovers = Cutover::all(record).filter_map(|cutover| cutover.objects_key);
    of_cutovers
        .chain(StandbyReport::of(record).and_then(|report| report.key))
        .collect()
}

/// # Errors
/// The objects of this key are missing on the target, or were changed.
pub(crate) async fn require_stored(target: &mut RemoteServer<'_>, job: &JobId, key: &SealKey) -> Result<(), Diagnostic> {
    load_objects(target, job, key).await.map(drop)
}

async fn keep(peer: PeerHandle, job: JobId, spec: JobSpec) {
    let mut keeper = ObjectKeeper {
        peer: &peer,
        job: &job,
        spec: &spec,
        stored: None,
    };
    let mut handled = None;
    let mut due = Instant::now();
    loop {
        let signal = keeper.signal().await;
        if signal.is_some() && (signal != handled || Instant::now() >= due) {
            handled = signal;
            let began = Instant::now();
            let is_ready = Box::pin(keeper.reconcile()).await;
            due = Instant::now() + if is_ready { REFRESH_INTERVAL } else { RETRY_DELAY };
            // A source that runs statements all the time is read at most half of the time.
            sleep(began.elapsed().min(RETRY_DELAY)).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

struct ObjectKeeper<'a> {
    peer: &'a PeerHandle,
    job: &'a JobId,
    spec: &'a JobSpec,
    /// The objects that this task has stored last, with their key.
    stored: Option<(ObjectSet, SealKey)>,
}

impl ObjectKeeper<'_> {
    /// Returns a value that changes when the source task reads a statement; `None` unless the job is streaming.
    async fn signal(&self) -> Option<u64> {
        let source = streaming_status(self.peer, &self.job.name).await?.source?;
        let report = self.peer.reports().ask(&self.job.name, &source).await?;
        Some(report.source?.statement_read_us)
    }

    /// Publishes a new report, and returns whether the target could take over.
    async fn reconcile(&mut self) -> bool {
        let Some(record) = self.peer.record(&self.job.name) else {
            return false;
        };
        let before = StandbyReport::of(&record).unwrap_or_default();
        let mut report = before.clone();
        let outcome = self.update(&record, &mut report).await;
        if let Err(fault) = &outcome {
            warn!(job = %self.job, error = %fault, "cannot reconcile the views, stored programs and accounts");
            // The job's own status reports a server that is down.
            if !is_transient(fault) {
                report.obstacle = Some(format!("{} {}", fault.code, fault.one_line()));
                report.is_stale = true;
            }
        }
        report.obstacle = report.obstacle.map(|text| shortened(&text, OBSTACLE_CHARS_MAX));
        let is_ready = outcome.is_ok() && report.obstacle.is_none();
        if report == before {
            return is_ready;
        }
        report.revision = before.revision.saturating_add(1);
        let published = self
            .peer
            .jobs()
            .publish(&self.job.name, report.write(self.job.incarnation))
            .await;
        is_ready && published.is_ok()
    }

    async fn update(&mut self, record: &JobRecord, report: &mut StandbyReport) -> Result<(), Diagnostic> {
        let read_at = self.peer.now_rfc3339();
        let mut source = RemoteServer::new(self.peer, self.spec, Task::Source);
        let (mut objects, reply) = read_objects(&mut source, self.spec.keeps_accounts()).await?;
        objects.confine_to_standby(self.spec);
        // The objects must not get ahead of the tables that they use.
        loop {
            let sink = streaming_status(self.peer, &self.job.name).await;
            let applied = sink.and_then(|sink| TransactionSet::parse(&sink.applied).ok());
            if applied.is_some_and(|applied| reply.position_like(&applied).is_subset_of(&applied)) {
                break;
            }
            sleep(CATCH_UP_INTERVAL).await;
        }
        let mut target = RemoteServer::new(self.peer, self.spec, Task::Sink);
        let key = match self.stored.take().filter(|(stored, _)| *stored == objects) {
            Some((_, key)) if require_stored(&mut target, self.job, &key).await.is_ok() => key,
            _ => store_objects(&mut target, self.job, &objects, &self.peer.new_id(), &keys_in_use(record)).await?,
        };
        report.key = Some(key.clone());
        report.read_at = read_at;
        let (objects, _) = self.stored.insert((objects, key));
        let installed = install_objects(&mut target, self.job, objects, InstallStage::Standby, false).await?;
        for item in &installed.created {
            info!(job = %self.job, object = %item, "created an object on the target");
        }
        report.current = installed.inventory.summary(ItemOutcome::Verified);
        report.stored = installed.inventory.summary(ItemOutcome::Pending);
        report.excluded = installed.inventory.summary(ItemOutcome::Excluded);
        report.obstacle = installed.inventory.failures();
        report.is_stale = false;
        Ok(())
    }
}
