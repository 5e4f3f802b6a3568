//! Keeps the objects of each job with `objects = true` current on its target. It runs on the peer of the job's sink
//! (docs/algorithms/objects.md#jobs).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use peer_cluster::cutover::{Cutover, StandbyReport};
use peer_cluster::job_table::{JobRecord, Register};
use peer_flow::timer::ticker;
use peer_mysql::cutover::takeover::{install_objects, load_objects, read_objects, store_objects};
use peer_replication::cutover::ServerReply;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::JobId;
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::{DefinerLimit, InstallReport, InstallStage, ObjectSet, SealKey, format_items};
use peer_replication::stream::TransactionSet;
use peer_schema::printable::shortened;
use tokio::time::{Instant, sleep, timeout};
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
/// How long changed objects may wait for the job's backlog before the stored ones are reported as stale.
const BACKLOG_PATIENCE: Duration = Duration::from_secs(30);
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
        has_failed: false,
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
    /// Whether the last reconciliation ended with an error.
    has_failed: bool,
}

impl ObjectKeeper<'_> {
    /// Returns a value that changes when the source task reads a statement; `None` unless the job is streaming.
    async fn signal(&self) -> Option<u64> {
        let source = streaming_status(self.peer, &self.job.name).await?.source?;
        let report = self.peer.reports().ask(&self.job.name, &source).await?;
        Some(report.source?.statement_read_us)
    }

    /// Returns whether the target could take over.
    async fn reconcile(&mut self) -> bool {
        let stored = self.store().await;
        let is_stale = stored.is_err();
        let outcome = match stored {
            Ok(objects) => self.install(&objects).await,
            Err(fault) => Err(fault),
        };
        let is_repeated = std::mem::replace(&mut self.has_failed, outcome.is_err());
        let fault = match outcome {
            Ok(is_ready) => return is_ready,
            Err(fault) => fault,
        };
        warn!(job = %self.job, error = %fault, "cannot reconcile the views, stored programs and accounts");
        // A single failure is usually a brief lock wait, and the job's own status reports a server that is down.
        if is_repeated && !is_transient(&fault) {
            self.publish(|report| {
                report.obstacle = Some(format!("{} {}", fault.code, fault.one_line()));
                report.is_stale = is_stale;
            })
            .await;
        }
        false
    }

    /// Reads the source's objects and stores them on the target. A takeover can use them from then on.
    async fn store(&self) -> Result<ObjectSet, Diagnostic> {
        let read_at = self.peer.now_rfc3339();
        let mut source = RemoteServer::new(self.peer, self.spec, Task::Source);
        let (mut objects, reply) = read_objects(&mut source, self.spec.keeps_accounts()).await?;
        objects.confine_to_standby(self.spec);
        let mut target = RemoteServer::new(self.peer, self.spec, Task::Sink);
        let record = self.peer.record(&self.job.name);
        let stored = match record.as_deref().and_then(StandbyReport::of).and_then(|report| report.key) {
            Some(key) => load_objects(&mut target, self.job, &key).await.ok().zip(Some(key)),
            None => None,
        };
        let has_same_definitions = stored
            .as_ref()
            .is_some_and(|(stored, _)| stored.has_same_definitions(&objects));
        if timeout(BACKLOG_PATIENCE, self.await_position(&reply)).await.is_err() {
            // The target may apply a deployment's changes to the tables long before it reaches this position.
            if !has_same_definitions {
                self.publish(|report| {
                    report.obstacle =
                        Some("the source has newer objects, which are stored once the job has caught up".to_owned());
                    report.is_stale = true;
                })
                .await;
            }
            self.await_position(&reply).await;
        }
        let key = match stored.filter(|(stored, _)| *stored == objects) {
            Some((_, key)) => key,
            None => {
                let kept = self.peer.record(&self.job.name).map(|record| keys_in_use(&record));
                store_objects(
                    &mut target,
                    self.job,
                    &objects,
                    &self.peer.new_id(),
                    &kept.unwrap_or_default(),
                )
                .await?
            }
        };
        self.publish(|report| {
            report.key = Some(key);
            report.read_at = read_at;
            if std::mem::take(&mut report.is_stale) {
                report.obstacle = None;
            }
            if !has_same_definitions {
                report.count(&objects.inventory());
            }
        })
        .await;
        Ok(objects)
    }

    /// Waits until the target has the source's position, so that no object gets ahead of the tables that it uses.
    async fn await_position(&self, source: &ServerReply) {
        loop {
            let sink = streaming_status(self.peer, &self.job.name).await;
            let applied = sink.and_then(|sink| TransactionSet::parse(&sink.applied).ok());
            if applied.is_some_and(|applied| source.position_like(&applied).is_subset_of(&applied)) {
                return;
            }
            sleep(CATCH_UP_INTERVAL).await;
        }
    }

    /// Creates what the job's account may create. Returns whether the target could take over.
    async fn install(&self, objects: &ObjectSet) -> Result<bool, Diagnostic> {
        // A switch installs the objects itself, and may have read them later.
        let is_switching = |record: Arc<JobRecord>| Cutover::current(&record).is_some_and(|cutover| cutover.phase.is_running());
        if self.peer.record(&self.job.name).is_some_and(is_switching) {
            return Ok(false);
        }
        let mut target = RemoteServer::new(self.peer, self.spec, Task::Sink);
        let installed = install_objects(
            &mut target,
            self.job,
            objects,
            InstallStage::Standby,
            DefinerLimit::AsOnSource,
        )
        .await?;
        for item in &installed.created {
            info!(job = %self.job, object = %item, "created an object on the target");
        }
        for item in &installed.dropped {
            info!(job = %self.job, object = %item, "dropped an object on the target");
        }
        let is_published = self
            .publish(|report| {
                report.count(&installed.inventory);
                report.obstacle = installed.inventory.failures();
                report.caveats = caveats(objects, &installed);
            })
            .await;
        Ok(is_published && !installed.inventory.has_failed())
    }

    /// Changes the job's report, and returns whether the job table has the result.
    async fn publish(&self, change: impl FnOnce(&mut StandbyReport)) -> bool {
        let Some(record) = self.peer.record(&self.job.name) else {
            return false;
        };
        let before = StandbyReport::of(&record).unwrap_or_default();
        let mut report = before.clone();
        change(&mut report);
        report.obstacle = report.obstacle.map(|text| shortened(&text, OBSTACLE_CHARS_MAX));
        if report == before {
            return true;
        }
        report.revision = before.revision.saturating_add(1);
        let write = report.write(self.job.incarnation);
        self.peer.jobs().publish(&self.job.name, write).await.is_ok()
    }
}

fn caveats(objects: &ObjectSet, installed: &InstallReport) -> Vec<String> {
    let mut caveats = Vec::new();
    if objects.has_unconfined_definer() {
        caveats.push("a promotion may need --allow-stronger-definers".to_owned());
    }
    if !installed.other_passwords.is_empty() {
        let accounts = format_items(&installed.other_passwords);
        caveats.push(format!("another password hash on the target: {accounts}"));
    }
    if !installed.obsolete.is_empty() {
        caveats.push(format!("only on the target: {}", format_items(&installed.obsolete)));
    }
    caveats
}
