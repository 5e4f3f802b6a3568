//! Monitors the binlog that each job still needs, even while the job is not running. This module measures how long the source
//! will keep that binlog, and writes the relay logs.
//!
//! The peer that last ran a job's source task does the monitoring. It learns the target's position from that task, so monitoring
//! works even if no peer at the target's site is reachable.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_cluster::cutover::Cutover;
use peer_cluster::job_table::{HoldKind, JobRecord};
use peer_cluster::placement::ranking::rank;
use peer_flow::error::FlowError;
use peer_flow::metrics::BINLOG_TIME_LEFT;
use peer_flow::timer::aligned_ticker;
use peer_mysql::connector::credentials;
use peer_mysql::error::Error;
use peer_mysql::source::binlog::{ReaderOptions, extent};
use peer_mysql::stages::{DUMP_HEARTBEAT, relay};
use peer_mysql::topology::ServerSet;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{JobId, NodeId};
use peer_replication::job::document::ignores_binlog;
use peer_replication::job::{SourceSpec, Task};
use peer_replication::secret::SecretUse;
use peer_replication::stream::retention::BinlogReport;
use peer_replication::stream::{BEHIND_MS, TransactionSet};
use peer_schema::stable_hash::hash64;
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::actors::cluster_view::ClusterView;
use crate::actors::handle::PeerHandle;
use crate::actors::supervisor::spawn_for_job;

/// Interval at which the jobs are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the source of a lagging job is queried for its binlog retention.
const MEASURE_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before reconnecting after a lost connection.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Delay before retrying a rejected login. It is long because servers may lock an account after repeated wrong passwords.
const REFUSED_DELAY: Duration = Duration::from_secs(600);

/// Returns the peer that monitors a job's binlog, or `None` if the job does not need the binlog.
pub(crate) fn watcher(record: &JobRecord, view: &ClusterView) -> Option<NodeId> {
    source_peer(record, view).filter(|_| needs_binlog(record))
}

/// Returns the peer that last ran a job's source task. If that peer is down, returns the highest-ranked peer that is eligible to
/// run the task.
pub(crate) fn source_peer(record: &JobRecord, view: &ClusterView) -> Option<NodeId> {
    let claim = record.claim.as_ref()?;
    // The sink's peer is not considered, because the binlog must also be watched while the target's site is cut off.
    let best = || {
        let (peer, _) = rank(&record.job_spec()?, Task::Source, &view.roster)
            .eligible
            .into_iter()
            .next()?;
        Some(peer)
    };
    claim.source.clone().filter(|source| view.is_live(source)).or_else(best)
}

fn needs_binlog(record: &JobRecord) -> bool {
    let is_ignored = record.newest_spec().is_some_and(|(_, entry)| ignores_binlog(&entry.spec));
    record.is_alive()
        && !is_ignored
        && !Cutover::is_retired(record)
        && record.holds.values().all(|hold| hold.kind != HoldKind::Done)
}

/// Returns the lag that a job's sink publishes, or `None` if no sink is running.
fn published_lag_ms(record: &JobRecord, view: &ClusterView) -> Option<u64> {
    view.sinks(&record.name).find_map(|(_, brief)| brief.lag_ms)
}

pub(crate) async fn run(peer: PeerHandle, stop: CancellationToken) {
    let mut watched: BTreeMap<JobId, (SourceSpec, AbortOnDropHandle<()>)> = BTreeMap::new();
    while stop.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
        let view = peer.view();
        let mut before = std::mem::take(&mut watched);
        let mut recorded = peer.me().relays().jobs();
        for record in peer
            .jobs()
            .view()
            .records()
            .filter(|record| record.claim.is_some() && needs_binlog(record))
        {
            let job = record.job_id();
            // If this peer has a relay log for the job, keep it even if another peer now monitors the job. It is needed until the
            // job's sink has caught up and reports no error.
            let is_needed = || {
                recorded.contains(&job)
                    && !view
                        .sinks(&job.name)
                        .any(|(_, brief)| brief.error.is_none() && brief.lag_ms == Some(0))
            };
            let is_own = watcher(record, &view).as_ref() == Some(peer.node()) || is_needed();
            let Some(source) = is_own.then(|| record.job_spec()).flatten().map(|spec| spec.source) else {
                continue;
            };
            recorded.retain(|other| *other != job || source.relay_bytes.is_none());
            let start = || {
                (
                    source.clone(),
                    spawn_for_job(
                        "binlog-watch",
                        job.name.clone(),
                        WatchedJob::run(peer.clone(), job.clone(), source.clone()),
                    ),
                )
            };
            let task = before
                .remove(&job)
                .filter(|(known, task)| *known == source && !task.is_finished())
                .unwrap_or_else(start);
            watched.insert(job, task);
        }
        drop(before);
        for job in recorded {
            if let Err(error) = block_in_place(|| peer.me().relays().log_of(&job).destroy()) {
                warn!(%job, %error, "cannot delete a relay log that is no longer needed");
            }
        }
    }
}

fn is_transient(error: &Error) -> bool {
    error.is_connection_gone() || error.disposition().is_transient()
}

struct WatchedJob {
    peer: PeerHandle,
    job: JobId,
    source: SourceSpec,
    /// The transactions that the target is known to have; `None` if nothing is known.
    durable: watch::Sender<Option<TransactionSet>>,
    report: watch::Sender<BinlogReport>,
}

impl WatchedJob {
    async fn run(peer: PeerHandle, job: JobId, source: SourceSpec) {
        let oldest = source.relay_bytes.and_then(|_| {
            // The job's source task reports a log that cannot be read, and nothing is recorded into one.
            block_in_place(|| peer.me().relays().log_of(&job).segments())
                .ok()?
                .into_iter()
                .next()
        });
        let durable = watch::Sender::new(oldest.map(|segment| segment.from));
        let report = peer.reports().binlog_report(&job.name);
        let watched = Self {
            peer,
            job,
            source,
            durable,
            report,
        };
        tokio::join!(watched.follow(), watched.record());
    }

    /// Tracks the job's position and, while the job lags, measures how long the source will keep the binlog that the job needs.
    async fn follow(&self) {
        let mut served_at = None;
        let mut measure_at = Instant::now();
        let mut holds = BTreeMap::new();
        let time_left = BINLOG_TIME_LEFT.with_label(&format!("{}/source", self.job.name));
        let mut ticks = aligned_ticker(POLL_INTERVAL);
        ticks.tick().await;
        while let Some(record) = self.peer.record(&self.job.name) {
            let last = record.claim.as_ref().and_then(|claim| claim.last.as_ref());
            let ended_at = last
                .and_then(|last| TransactionSet::parse(&last.applied).ok())
                .unwrap_or_default();
            let served = self
                .peer
                .reports()
                .ask(&self.job.name, self.peer.node())
                .await
                .and_then(|report| report.source);
            if let Some(served) = served.filter(|served| served.durable.seq > 0) {
                served_at = Some(Instant::now());
                self.durable
                    .send_replace(TransactionSet::parse(&served.durable.executed).ok());
            } else if self.durable.borrow().is_none() && !ended_at.is_empty() {
                self.durable.send_replace(Some(ended_at.clone()));
            }
            let standing_ms = last
                .filter(|_| !record.holds.is_empty() || served_at.is_none())
                .map(|last| last.lag_ms(self.peer.wall_ms()));
            let lag_ms = published_lag_ms(&record, &self.peer.view())
                .or(standing_ms)
                .or(served_at.map(|at| at.elapsed().as_secs() * 1000));
            let is_recorded = self.source.relay_bytes.is_some() && self.report.borrow().relay_fault.is_none();
            if lag_ms.is_some_and(|ms| ms < BEHIND_MS) || is_recorded {
                measure_at = Instant::now();
                self.report.send_modify(|report| report.set_time_left(None));
            } else if let Some(lag_ms) = lag_ms
                && (Instant::now() >= measure_at || holds != record.holds)
            {
                // A change in the job's holds triggers a measurement immediately, because the job may have just failed on a
                // purged binlog.
                holds.clone_from(&record.holds);
                let is_refused = self
                    .measure(ended_at, lag_ms)
                    .await
                    .is_err_and(|error| !error.is_connection_gone());
                measure_at = Instant::now() + if is_refused { REFUSED_DELAY } else { MEASURE_INTERVAL };
            }
            let relay_bytes = self.source.relay_bytes.map(|limit| {
                (
                    block_in_place(|| self.peer.me().relays().log_of(&self.job).disk_bytes()),
                    limit,
                )
            });
            self.report.send_modify(|report| report.relay_bytes = relay_bytes);
            time_left.set(self.report.borrow().time_left_s());
            ticks.tick().await;
        }
    }

    async fn measure(&self, mut applied: TransactionSet, lag_ms: u64) -> Result<(), Error> {
        let Some(durable) = self.durable.borrow().clone() else {
            return Ok(());
        };
        applied.union(&durable);
        let connector = self.peer.me().connector();
        credentials::permit_use(&connector.database(&self.source.endpoint), SecretUse::Read)?;
        let extent = extent::read(&ServerSet::source(connector, &self.source).choose().await?, &applied).await?;
        let kept = relay::coverage(&self.peer.me().relays().log_of(&self.job), &extent.server_uuid, &applied)?;
        let was_warned = self.report.borrow().warning_ms(lag_ms).is_some();
        self.report
            .send_modify(|report| report.set_time_left(extent.time_left_ms(&kept, lag_ms)));
        if let Some(time_left_ms) = self.report.borrow().warning_ms(lag_ms).filter(|_| !was_warned) {
            warn!(job = %self.job, time_left_ms, "the source may soon purge binary logs that the job still needs");
        }
        Ok(())
    }

    /// Writes the source's binlog to the relay log, segment by segment. Does nothing if the job has no relay log.
    async fn record(&self) {
        let Some(bytes_max) = self.source.relay_bytes else { return };
        let mut durable = self.durable.subscribe();
        while let Some(from) = durable.wait_for(Option::is_some).await.ok().and_then(|from| from.clone()) {
            let mut recording = std::pin::pin!(self.record_segment(bytes_max, from.clone()));
            let recorded = match timeout(2 * RETRY_DELAY, &mut recording).await {
                Ok(recorded) => recorded,
                Err(_) => {
                    self.set_fault(None);
                    recording.await
                }
            };
            let (fault, pause) = match recorded {
                Ok(true) => {
                    self.set_fault(None);
                    continue;
                }
                Ok(false) => ("the relay log is full".into(), REFUSED_DELAY),
                Err(error) if error.database_error().is_some_and(is_transient) => (error.message(), Duration::ZERO),
                Err(error) => (error.message(), REFUSED_DELAY),
            };
            self.set_fault(Some(fault));
            sleep(RETRY_DELAY).await;
            // Retry early if the job advances, because progress frees space in the relay log and shows that the login works.
            drop(timeout(pause, durable.wait_for(|now| now.as_ref() != Some(&from))).await);
        }
    }

    async fn record_segment(&self, bytes_max: u64, from: TransactionSet) -> Result<bool, FlowError> {
        let me = self.peer.me();
        credentials::permit_use(&me.connector().database(&self.source.endpoint), SecretUse::Read)?;
        let server = ServerSet::source(me.connector(), &self.source).choose().await?;
        let log = me.relays().log_of(&self.job);
        // Two peers may briefly write a relay log for the same job. Each needs its own replica id, because the source drops a
        // connection when a second one uses the same id.
        let options = ReaderOptions::for_job(
            me.cluster_id(),
            &self.job,
            hash64(&[me.node().0.as_bytes()]),
            from,
            DUMP_HEARTBEAT,
        );
        tokio::select! {
            recorded = relay::record(&log, bytes_max, me.sources(), &server, options) => recorded,
            reason = me.sources().superseded(&self.source, &server) => Err(reason.into()),
        }
    }

    fn set_fault(&self, fault: Option<Redactable>) {
        if let Some(reason) = fault.as_ref().filter(|_| self.report.borrow().relay_fault != fault) {
            warn!(job = %self.job, %reason, "the relay log has stopped following the source");
        }
        self.report.send_modify(|report| report.relay_fault = fault);
    }
}
