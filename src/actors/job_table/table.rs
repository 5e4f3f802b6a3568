//! This peer's job table. All reads and writes go through [`JobTable`].
//!
//! ```text
//! commands, tasks, placement, other peers ──▶ JobTable ──▶ writer (a thread) ──▶ disk ──▶ snapshot ──▶ everybody
//!                                                                                  └────▶ broadcast ─▶ other peers
//! ```
//!
//! A durable write takes milliseconds, so changes wait for the writer in a bounded queue. `peer_cluster::job_table` defines which
//! changes are allowed.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use futures_util::future::BoxFuture;
use peer_cluster::job_table::{JobRecord, RegisterWrite};
use peer_cluster::record_admission;
use peer_mysql::connector::group_primaries::GroupPrimaries;
use peer_replication::ids::{JobName, NodeId};
use peer_upgrade::job_record::is_outdated;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::actors::job_table::background_write::{BackgroundWrite, BackgroundWrites};
use crate::actors::job_table::broadcast::ChangedJob;
use crate::actors::job_table::view::TableView;
use crate::actors::job_table::writer::{ChangeResult, JobTableChange, JobTableError, JobTableRequest, JobTableWriter};
use crate::actors::ports::Clock;
use crate::gossip::table_sync::{BadRecord, SharedJobTable};
use crate::store::database::Store;

/// Capacity of the writer's queue. When it is full, operators' commands fail with a request to retry. Background writes
/// (`BackgroundWrites`) bypass the queue. The limit also bounds memory, because a request from another peer contains no more
/// records than one table exchange transfers.
const QUEUED_REQUESTS_MAX: usize = 256;
/// Capacity of the queue of changed jobs to push to other peers. If it is full, the table exchange delivers the changes within
/// seconds.
const CHANGED_MAX: usize = 1024;
/// How long a durable change may take before the caller is asked to try again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a command waits for other peers to accept a record. Slower peers get the record from the table exchange.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for persisting the records of one table exchange. After a timeout, the exchange is repeated.
const MERGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which `close` retries while the queue is full. Each queued request takes about a millisecond.
const CLOSE_RETRY: Duration = Duration::from_millis(10);

pub struct JobTableArgs {
    pub node: NodeId,
    /// This peer's name, which is recorded as the author of changes.
    pub name: String,
    pub store: Arc<Store>,
    /// The records loaded from disk at startup.
    pub records: Vec<JobRecord>,
    /// Receives the database groups whenever the table changes.
    pub primaries: GroupPrimaries,
    pub clock: Clock,
}

/// The job table. Clones share it.
#[derive(Clone)]
pub struct JobTable {
    view: watch::Receiver<Arc<TableView>>,
    requests: SyncSender<JobTableRequest>,
    background: BackgroundWrites,
    /// A weak sender, so that the broadcast task stops with the writer even if readers still hold the table.
    changed: mpsc::WeakSender<ChangedJob>,
    primaries: GroupPrimaries,
    author: String,
    clock: Clock,
}

impl JobTable {
    /// Starts the writer. Returns the table, and the queue of changed jobs that `broadcast::run` pushes to other peers.
    ///
    /// # Errors
    /// The writer thread could not be spawned.
    pub fn start(args: JobTableArgs) -> io::Result<(Self, mpsc::Receiver<ChangedJob>)> {
        let (view, seen) = watch::channel(Arc::new(TableView::new(args.records)));
        args.primaries.publish(seen.borrow().primaries());
        let (requests, queue) = sync_channel(QUEUED_REQUESTS_MAX);
        let (changed, to_push) = mpsc::channel(CHANGED_MAX);
        let table = Self {
            view: seen,
            requests,
            background: BackgroundWrites::default(),
            changed: changed.downgrade(),
            primaries: args.primaries.clone(),
            author: args.name,
            clock: args.clock,
        };
        let writer = JobTableWriter {
            actor: format!("{}.{:08x}", args.node, rand::random::<u32>()),
            store: args.store,
            primaries: args.primaries,
            view,
            changed,
            background: table.background.clone(),
        };
        std::thread::Builder::new()
            .name("job-table".into())
            .spawn(move || writer.run(&queue))?;
        Ok((table, to_push))
    }

    pub(crate) fn primaries(&self) -> &GroupPrimaries {
        &self.primaries
    }

    /// Returns a handle to the same table that records `author` as the author of its changes.
    #[must_use]
    pub(in crate::actors) fn written_by(&self, author: String) -> Self {
        Self { author, ..self.clone() }
    }

    /// Returns the table as it is on disk now.
    pub fn view(&self) -> Arc<TableView> {
        self.view.borrow().clone()
    }

    /// Subscribes to the table's snapshots. The channel closes when the writer stops.
    pub fn watch(&self) -> watch::Receiver<Arc<TableView>> {
        self.view.clone()
    }

    /// Applies one change, and returns once it is durable on this peer.
    ///
    /// # Errors
    /// The change is not allowed, the disk write failed, or the write timed out.
    pub async fn change(&self, name: &JobName, change: JobTableChange) -> ChangeResult {
        let (reply, changed) = oneshot::channel();
        let order = JobTableRequest::Change {
            name: name.clone(),
            change,
            author: self.author.clone(),
            at: self.clock.now_rfc3339(),
            reply,
        };
        self.requests.try_send(order).map_err(|_| JobTableError::Busy)?;
        match timeout(CHANGE_TIMEOUT, changed).await {
            Ok(Ok(changed)) => changed,
            _ => Err(JobTableError::Busy),
        }
    }

    /// Merges records received from another peer. Returns whether they were written to disk, or `None` if the writer's queue is
    /// full.
    pub(crate) async fn merge_records(&self, records: Vec<JobRecord>) -> Option<bool> {
        let (reply, merged) = oneshot::channel();
        self.requests.try_send(JobTableRequest::Merge { records, reply }).ok()?;
        Some(matches!(timeout(MERGE_TIMEOUT, merged).await, Ok(Ok(()))))
    }

    /// Writes a register and pushes it to every live peer. Returns the number of peers that have it, including this peer.
    ///
    /// # Errors
    /// The same as for [`JobTable::change`].
    pub async fn publish(&self, name: &JobName, write: RegisterWrite) -> Result<usize, JobTableError> {
        let (record, _) = self.change(name, JobTableChange::Register(write)).await?;
        Ok(self.broadcast(&record).await)
    }

    /// Queues a write and returns immediately. The write is retried until it succeeds or the process exits.
    pub fn write_in_background(&self, name: &JobName, write: BackgroundWrite) {
        self.background.add(name.clone(), write);
        // Wake the writer. A full queue is harmless, because the writer checks for background writes before each batch.
        let _ = self.requests.try_send(JobTableRequest::WriteBackground);
    }

    /// Pushes a changed job to every live peer. Returns the number of peers that have it, including this peer.
    pub async fn broadcast(&self, record: &JobRecord) -> usize {
        let (reply, count) = oneshot::channel();
        let changed = ChangedJob {
            name: record.name.clone(),
            reply: Some(reply),
        };
        let pushed = async {
            self.changed.upgrade()?.send(changed).await.ok()?;
            count.await.ok()
        };
        // Peers that do not respond in time are not counted. They get the record from the table exchange.
        timeout(BROADCAST_TIMEOUT, pushed).await.ok().flatten().unwrap_or(1)
    }

    /// Stops the writer once all earlier changes are on disk. The table remains readable.
    pub async fn close(&self) {
        let (reply, closed) = oneshot::channel();
        let mut order = JobTableRequest::Close(reply);
        while let Err(TrySendError::Full(refused)) = self.requests.try_send(order) {
            order = refused;
            sleep(CLOSE_RETRY).await;
        }
        // An error means that the writer has ended already.
        let _ = closed.await;
    }

    /// Waits until the writer has stopped, after which the table no longer changes.
    pub async fn ended(&self) {
        // The predicate never matches, so this returns only when the writer drops its sender.
        let _ = self.view.clone().wait_for(|_| false).await;
    }
}

/// Exposes the job table to the table exchange. A record that this peer cannot parse is rejected with a reason and is not stored;
/// the sending peer keeps its copy.
impl SharedJobTable for JobTable {
    fn root_hash(&self) -> String {
        self.view().root_hash().to_owned()
    }

    fn hashes(&self) -> Vec<(JobName, String)> {
        let view = self.view();
        view.hashes().map(|(name, hash)| (name.clone(), hash.to_owned())).collect()
    }

    fn records(&self, names: &[JobName]) -> Vec<Vec<u8>> {
        let view = self.view();
        names.iter().filter_map(|name| view.record_bytes(name)).collect()
    }

    fn merge(&self, records: Vec<Vec<u8>>) -> BoxFuture<'_, Vec<BadRecord>> {
        Box::pin(async move {
            let refused = |reason: String| BadRecord { name: None, reason };
            let mut good = Vec::new();
            let mut bad = Vec::new();
            for bytes in &records {
                match record_admission::admit(bytes, self.clock.wall_ms().saturating_mul(1000)) {
                    Ok(record) if is_outdated(&record) => bad.push(refused(format!("job {} has an older format", record.name))),
                    Ok(record) => good.push(record),
                    Err(reason) => bad.push(refused(reason)),
                }
            }
            // If the queue is full (`None`), the tables still differ, so the next exchange sends the records again.
            if self.merge_records(good).await == Some(false) {
                bad.push(refused("timed out merging the record into the job table".to_owned()));
            }
            bad
        })
    }
}

#[cfg(test)]
mod tests {
    use peer_cluster::job_table::merge::current_run;
    use peer_cluster::job_table::{Cause, Claim, Dot, HoldKind, SpecEntry};
    use peer_replication::diagnostic::ErrorCode;
    use peer_replication::ids::{Epoch, Incarnation};
    use peer_replication::job::ErrorReport;

    use super::*;

    fn name(number: usize) -> JobName {
        JobName(format!("job-{number}"))
    }

    fn failed(record: &JobRecord) -> BackgroundWrite {
        let error = ErrorReport::fatal(ErrorCode::Unsuitable, "no such table", "");
        let run = current_run(record).expect("a spec in force");
        BackgroundWrite::Failed {
            reason: "no such table".into(),
            cause: Box::new(Cause::new(run, 1, 0, &error)),
            author: "me".into(),
            at: "t".into(),
        }
    }

    fn record(number: usize) -> JobRecord {
        JobRecord {
            name: name(number),
            incarnation: Incarnation(1),
            spec: [(Dot::default(), SpecEntry::default())].into(),
            ..JobRecord::default()
        }
    }

    fn claim(epoch: u64) -> BackgroundWrite {
        BackgroundWrite::Claim(Box::new(Claim {
            incarnation: Incarnation(1),
            epoch: Epoch(epoch),
            ..Claim::default()
        }))
    }

    fn store(folder: &tempfile::TempDir) -> Arc<Store> {
        Arc::new(Store::open(folder.path(), || NodeId("me".into())).expect("a store"))
    }

    #[test]
    fn background_writes_bypass_full_queue() {
        let folder = tempfile::tempdir().expect("a folder");
        let jobs = QUEUED_REQUESTS_MAX * 2;
        let (view, seen) = watch::channel(Arc::new(TableView::new((0..jobs).map(record))));
        let (requests, queue) = sync_channel(QUEUED_REQUESTS_MAX);
        let (changed, _to_push) = mpsc::channel(1);
        let table = JobTable {
            primaries: GroupPrimaries::default(),
            view: seen.clone(),
            requests,
            background: BackgroundWrites::default(),
            changed: changed.downgrade(),
            author: "me".into(),
            clock: Clock::new(|| std::time::UNIX_EPOCH),
        };
        let writer = JobTableWriter {
            primaries: GroupPrimaries::default(),
            actor: "me".into(),
            store: store(&folder),
            view,
            changed,
            background: table.background.clone(),
        };
        for number in 0..jobs {
            table.write_in_background(&name(number), claim(1));
            table.write_in_background(&name(number), claim(2));
        }
        table.write_in_background(&name(7), failed(&record(7)));
        // Run the writer only now, with all requests already queued. Dropping the table closes the queue, so `run` returns.
        drop(table);
        writer.run(&queue);
        let table = seen.borrow().clone();
        let epochs = table.records().map(|record| record.claim.as_ref().map(|claim| claim.epoch));
        assert_eq!(epochs.filter(|epoch| *epoch == Some(Epoch(2))).count(), jobs);
        let held = table.get(&name(7)).expect("the job").holds.values().next().cloned();
        assert_eq!(held.map(|hold| hold.kind), Some(HoldKind::Failed));
    }

    #[tokio::test]
    async fn close_flushes_and_rejects_further_changes() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(&folder);
        let (table, mut to_push) = JobTable::start(JobTableArgs {
            node: NodeId("me".into()),
            name: "me".into(),
            store: Arc::clone(&store),
            records: vec![record(1)],
            primaries: GroupPrimaries::default(),
            clock: Clock::new(|| std::time::UNIX_EPOCH),
        })
        .expect("starts");
        table.write_in_background(&name(1), claim(3));
        table.close().await;
        table.ended().await;
        let written = store.load_jobs::<JobRecord>().expect("readable");
        assert_eq!(written[0].claim.as_ref().map(|claim| claim.epoch), Some(Epoch(3)));
        assert_eq!(to_push.recv().await.map(|changed| changed.name), Some(name(1)));
        assert!(to_push.recv().await.is_none(), "broadcasting ends with the writer");
        let late = table.change(&name(1), JobTableChange::Restart).await;
        assert!(matches!(late, Err(JobTableError::Busy)), "{late:?}");
        table.close().await;
    }
}
