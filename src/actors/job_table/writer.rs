//! The only thread that changes the job table. It applies the rules in `peer_cluster::job_table`, writes to `store`, and publishes a new
//! snapshot.
//!
//! `JobTable` sends it changes through a bounded queue. A change is acknowledged and published only once it is on disk; queued
//! changes are written together. The writer generates no random numbers, so a request that creates a job must supply the job's
//! instance id.
//!
//! Alert incidents are the only changes that are published even if the disk write fails, because a full disk must not silence the
//! alerts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use peer_cluster::alert::Incident;
use peer_cluster::cutover::Cutover;
use peer_cluster::job_table::merge::merge;
use peer_cluster::job_table::operations::{self, Actor, OperationError, WriteResult};
use peer_cluster::job_table::{Cause, Claim, HoldKind, JobRecord, Move, Register, RegisterWrite};
use peer_cluster::mirror::mirror;
use peer_flow::disk::StoreError;
use peer_mysql::connector::group_primaries::GroupPrimaries;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{ClusterId, JobInstanceId, JobName};
use peer_replication::job::{ChosenPeer, Setting, Task};
use peer_replication::stream::TransactionId;
use peer_schema::sql::name::TableName;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info};

use crate::actors::job_table::background_write::{BackgroundWrite, BackgroundWrites};
use crate::actors::job_table::broadcast::ChangedJob;
use crate::actors::job_table::view::TableView;
use crate::store::database::Store;

/// Retry interval for background writes after a disk error.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub enum JobTableChange {
    /// Creates a job. If the job exists with a different spec, `update` allows the spec to become its next version.
    Submit {
        spec: serde_json::Value,
        instance: JobInstanceId,
        update: bool,
        expect_version: Option<u64>,
    },
    Set(Vec<Setting>),
    /// Creates a new version with the spec of the given earlier version.
    Revert(u64),
    /// Creates a new version that requests a resync of these tables.
    Resync(Vec<TableName>),
    /// Creates a new version that sets or clears the operator's preferred peer for a task.
    Prefer(Task, Option<ChosenPeer>),
    Register(RegisterWrite),
    /// Applies the inner change only if the job's holds are unchanged, meaning that [`JobRecord::holds_digest`] still equals the
    /// given digest.
    IfHolds(String, Box<Self>),
    Hold(HoldKind, String),
    /// Stops the job after its cut-over, with this reason.
    Retire(String),
    /// Applies the inner change and `Retire` in one write, so that a new job cannot start in between.
    ThenRetire(Box<Self>, String),
    /// Stops the job, and hides it from Nomad's API.
    Hide,
    /// Mirrors the record of a job in another cluster. The instance id is used only if the job is new to this cluster.
    Mirror(Box<JobRecord>, ClusterId, JobInstanceId),
    /// Sets the `failed` hold with a reason, unless the run that failed has since been stopped or superseded.
    Fail(Redactable, Box<Cause>),
    /// Records that this peer gave up the sink so that another peer can try to run it.
    Moved(Box<Move>),
    /// Removes the holds that operators have set.
    Release,
    /// Increments the restart counter and removes the `failed` hold.
    Restart,
    /// Requests that one source transaction be skipped, with the reason.
    Skip(TransactionId, String),
    /// Purges the job, which ends its current incarnation.
    Purge,
    /// Restores a record from a snapshot, unless a record with that name already exists.
    Restore(Box<JobRecord>),
    /// Updates this peer's claim after it acquired the fence, chose a source peer or released the job.
    Claim(Box<Claim>),
}

#[derive(Debug, thiserror::Error)]
pub enum JobTableError {
    /// The change violates a rule in `peer_cluster::job_table`.
    #[error(transparent)]
    Refused(#[from] OperationError),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The writer's queue is full, the write timed out, or the writer has stopped. The caller should retry.
    #[error("the job table is busy")]
    Busy,
}

/// The result of a change: the current record, and whether the change modified it.
pub(crate) type ChangeResult = Result<(Arc<JobRecord>, bool), JobTableError>;

pub(crate) enum JobTableRequest {
    /// A change to one job. The reply is sent once the change is durable.
    Change {
        name: JobName,
        change: JobTableChange,
        /// The name recorded as the author of the change.
        author: String,
        /// Wall-clock time of the change in RFC 3339 UTC, for display only.
        at: String,
        reply: oneshot::Sender<ChangeResult>,
    },
    /// Merges records received from another peer.
    Merge {
        /// The number of records is bounded by what one table exchange transfers.
        records: Vec<JobRecord>,
        /// Notified once the records are durable. Dropped if the disk write fails.
        reply: oneshot::Sender<()>,
    },
    WriteBackground,
    /// Stops the writer after all earlier requests are processed, and then notifies the sender.
    Close(oneshot::Sender<()>),
}

/// Maximum number of requests in one disk write. A write takes a few milliseconds regardless of its size, so batching saves time.
/// However, each additional request delays the reply to the first by about a millisecond.
const REQUESTS_PER_BATCH: usize = 64;

pub(crate) struct JobTableWriter {
    /// The id that identifies this peer in the version identifiers ("dots") of its changes.
    pub actor: String,
    pub store: Arc<Store>,
    pub primaries: GroupPrimaries,
    /// Publishes a new snapshot after each durable write.
    pub view: watch::Sender<Arc<TableView>>,
    /// Queue of jobs changed by background writes, to be pushed to other peers. If it is full, the table exchange delivers the
    /// changes instead.
    pub changed: mpsc::Sender<ChangedJob>,
    /// This peer's pending background writes, which are applied before each batch of requests.
    pub background: BackgroundWrites,
}

/// A batch of requests that is written to disk atomically.
struct Batch {
    view: Arc<TableView>,
    changed: BTreeSet<JobName>,
    to_push: Vec<ChangedJob>,
}

/// The reply to one request, sent once its batch is on disk.
enum Reply {
    Change(oneshot::Sender<ChangeResult>, ChangeResult),
    Merge(oneshot::Sender<()>),
    Close(oneshot::Sender<()>),
}

impl Reply {
    // Send errors are ignored: a caller that stopped waiting does not affect the outcome of the write.
    fn send(self, written: &Result<(), StoreError>) {
        match (self, written) {
            (Self::Change(reply, changed), Ok(())) => drop(reply.send(changed)),
            (Self::Change(reply, _), Err(error)) => drop(reply.send(Err(error.clone().into()))),
            (Self::Merge(reply), Ok(())) | (Self::Close(reply), _) => drop(reply.send(())),
            (Self::Merge(_), Err(_)) => {}
        }
    }
}

impl JobTableWriter {
    /// Processes requests until `Close` arrives or the queue is closed.
    pub(crate) fn run(self, requests: &Receiver<JobTableRequest>) {
        let mut is_open = true;
        while is_open && let Some(first) = self.next(requests) {
            let mut batch = vec![first];
            batch.extend(requests.try_iter().take(REQUESTS_PER_BATCH - 1));
            is_open = !batch.iter().any(|order| matches!(order, JobTableRequest::Close(_)));
            self.write_batch(batch);
        }
    }

    fn write_batch(&self, requests: Vec<JobTableRequest>) {
        let mut batch = Batch {
            view: self.view.borrow().clone(),
            changed: BTreeSet::new(),
            to_push: Vec::new(),
        };
        // Take the background writes only after dequeuing the requests. A background write is added before its wake-up request is
        // queued, so this order cannot miss a write.
        let background = self.background.take();
        self.write_background(&background, &mut batch);
        let answers: Vec<Reply> = requests
            .into_iter()
            .filter_map(|order| self.execute(order, &mut batch))
            .collect();
        let written = self.write(&batch);
        match &written {
            Ok(()) if !batch.changed.is_empty() => {
                // Publish the primaries of the database groups before the snapshot, so that a task started by this change
                // connects to the new primary.
                self.primaries.publish(batch.view.primaries());
                Arc::make_mut(&mut batch.view).set_stale(false);
                self.view.send_replace(batch.view);
            }
            Ok(()) => {}
            Err(error) => {
                error!(rows = batch.changed.len(), %error, "cannot write the job table");
                self.view.send_if_modified(|shown| batch.keep_incidents(Arc::make_mut(shown)));
            }
        }
        background
            .into_iter()
            .filter(|_| written.is_err())
            .for_each(|(name, write)| self.background.requeue(name, write));
        for answer in answers {
            answer.send(&written);
        }
        for changed in batch.to_push.into_iter().take_while(|_| written.is_ok()) {
            if self.changed.try_send(changed).is_err() {
                info!("push queue is full; the next table exchange will deliver the change");
            }
        }
    }

    /// Waits for the next request, or returns `None` if the queue is closed. If background writes are pending and no request
    /// arrives within `RETRY`, returns a request to retry those writes.
    fn next(&self, requests: &Receiver<JobTableRequest>) -> Option<JobTableRequest> {
        if self.background.is_empty() {
            return requests.recv().ok();
        }
        match requests.recv_timeout(RETRY) {
            Err(RecvTimeoutError::Timeout) => Some(JobTableRequest::WriteBackground),
            order => order.ok(),
        }
    }

    fn write_background(&self, writes: &[(JobName, BackgroundWrite)], batch: &mut Batch) {
        for (name, write) in writes {
            let (change, author, at) = match write.clone() {
                BackgroundWrite::Claim(claim) => (JobTableChange::Claim(claim), String::new(), String::new()),
                BackgroundWrite::Moved(made) => (JobTableChange::Moved(made), String::new(), String::new()),
                BackgroundWrite::Failed {
                    reason,
                    cause,
                    author,
                    at,
                } => (JobTableChange::Fail(reason, cause), author, at),
            };
            match self.change(name, change, author, at, batch) {
                Ok((_, is_changed)) if is_changed => batch.to_push.push(ChangedJob {
                    name: name.clone(),
                    reply: None,
                }),
                // The write changed nothing, or the job no longer exists.
                Ok(_) | Err(_) => {}
            }
        }
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        let changed = batch.changed.iter().filter_map(|name| batch.view.get(name));
        let rows: Vec<(&JobName, &JobRecord)> = changed.map(|record| (&record.name, &**record)).collect();
        if rows.is_empty() {
            return Ok(());
        }
        self.store.put_jobs(&rows)
    }

    fn execute(&self, order: JobTableRequest, batch: &mut Batch) -> Option<Reply> {
        match order {
            JobTableRequest::Change {
                name,
                change,
                author,
                at,
                reply,
            } => {
                let changed = self.change(&name, change, author, at, batch);
                Some(Reply::Change(reply, changed))
            }
            JobTableRequest::Merge { records, reply } => {
                batch.merge(records);
                Some(Reply::Merge(reply))
            }
            JobTableRequest::WriteBackground => None,
            JobTableRequest::Close(reply) => Some(Reply::Close(reply)),
        }
    }

    fn change(&self, name: &JobName, change: JobTableChange, author: String, at: String, batch: &mut Batch) -> ChangeResult {
        let old = batch.view.get(name).cloned();
        let new = self.apply(old.as_deref(), name, change, author, at)?;
        let Some(new) = new.filter(|new| old.as_deref() != Some(new)) else {
            return Ok((old.ok_or(OperationError::Absent)?, false));
        };
        Ok((batch.put(new), true))
    }

    fn apply(
        &self,
        old: Option<&JobRecord>,
        name: &JobName,
        change: JobTableChange,
        author: String,
        at: String,
    ) -> Result<Option<JobRecord>, JobTableError> {
        let known = || old.ok_or(OperationError::Absent);
        let mut actor = Actor {
            id: self.actor.clone(),
            next: 1,
            author,
            at,
        };
        let written = match change {
            JobTableChange::Submit {
                spec,
                instance,
                update,
                expect_version,
            } => match old.filter(|record| record.is_alive() && update) {
                Some(record) => operations::edit(record, spec, expect_version, &mut actor)?,
                None => operations::submit(old, name, spec, instance, &mut actor)?,
            },
            JobTableChange::Set(settings) => operations::set(known()?, &settings, &mut actor)?,
            JobTableChange::Revert(version) => operations::revert(known()?, version, &mut actor)?,
            JobTableChange::Resync(tables) => operations::resync(known()?, &tables, &mut actor)?,
            JobTableChange::Hold(kind, reason) => WriteResult::Changed(operations::hold(known()?, kind, &reason, &mut actor)?),
            JobTableChange::Retire(reason) => WriteResult::Changed(operations::retire(known()?, &reason, &mut actor)?),
            JobTableChange::Fail(reason, cause) => operations::fail(known()?, reason, *cause, &mut actor)?,
            JobTableChange::Prefer(task, chosen) => operations::prefer(known()?, task, chosen, &mut actor)?,
            JobTableChange::Release => WriteResult::Changed(operations::release(known()?, &mut actor)?),
            JobTableChange::Restart => WriteResult::Changed(operations::restart(known()?, &mut actor)?),
            JobTableChange::Skip(gtid, reason) => operations::skip(known()?, &gtid, &reason, &mut actor)?,
            JobTableChange::Purge => WriteResult::Changed(operations::purge(&Cutover::abandon_stuck(known()?), &mut actor)?),
            JobTableChange::Hide => WriteResult::Changed(operations::hide(known()?, &mut actor)?),
            JobTableChange::Mirror(original, cluster, instance) => {
                return Ok(mirror(&original, cluster, old, instance, &mut actor));
            }
            JobTableChange::Restore(saved) => return Ok(operations::restore(*saved, old, &mut actor)),
            JobTableChange::Claim(claim) => WriteResult::Changed(operations::claim(known()?, *claim)),
            JobTableChange::Moved(made) => WriteResult::Changed(operations::record_move(known()?, *made)),
            JobTableChange::Register(write) => WriteResult::Changed(write.apply(name, old).ok_or(OperationError::Absent)?),
            JobTableChange::ThenRetire(change, reason) => {
                let Some(changed) = self.apply(old, name, *change, actor.author.clone(), actor.at.clone())? else {
                    return Ok(None);
                };
                WriteResult::Changed(operations::retire(&changed, &reason, &mut actor)?)
            }
            JobTableChange::IfHolds(seen, _) if seen != known()?.holds_digest() => {
                return Err(OperationError::HoldsChanged.into());
            }
            JobTableChange::IfHolds(_, change) => return self.apply(old, name, *change, actor.author, actor.at),
        };
        Ok(match written {
            WriteResult::Unchanged => None,
            WriteResult::Changed(record) => Some(record),
        })
    }
}

impl Batch {
    /// After a failed disk write, marks the published table `shown` as stale and copies this batch's alert incident records into
    /// it. Returns whether `shown` changed.
    fn keep_incidents(&self, shown: &mut TableView) -> bool {
        let mut is_changed = !shown.is_stale();
        shown.set_stale(true);
        let records = self.changed.iter().filter_map(|name| self.view.get(name));
        for record in records.filter(|record| Incident::of(record).is_some()) {
            shown.insert(JobRecord::clone(record));
            is_changed = true;
        }
        is_changed
    }

    fn merge(&mut self, records: Vec<JobRecord>) {
        for theirs in records {
            let joined = match self.view.get(&theirs.name) {
                None => Some(theirs),
                Some(mine) => Some(merge(mine, &theirs)).filter(|joined| joined != &**mine),
            };
            if let Some(joined) = joined {
                self.put(joined);
            }
        }
    }

    fn put(&mut self, record: JobRecord) -> Arc<JobRecord> {
        let name = record.name.clone();
        // Copy on write: only the batch's first change clones the table.
        let view = Arc::make_mut(&mut self.view);
        view.insert(record);
        let record = Arc::clone(view.get(&name).expect("it was just put there"));
        self.changed.insert(name);
        record
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use peer_cluster::alert::{AlertRule, AlertSubject};
    use peer_replication::ids::{Incarnation, NodeId};
    use serde_json::json;

    use super::*;

    fn order(name: &str, change: JobTableChange) -> (JobTableRequest, oneshot::Receiver<ChangeResult>) {
        let (reply, answer) = oneshot::channel();
        let order = JobTableRequest::Change {
            name: JobName(name.into()),
            change,
            author: "me".into(),
            at: "2026-01-01T00:00:00Z".into(),
            reply,
        };
        (order, answer)
    }

    fn submit(name: &str) -> JobTableChange {
        JobTableChange::Submit {
            spec: json!({"name": name}),
            instance: JobInstanceId(name.into()),
            update: false,
            expect_version: None,
        }
    }

    #[test]
    fn queued_changes_share_one_write() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = Arc::new(Store::open(folder.path(), || NodeId("me".into())).expect("opens"));
        let (view, mut shown) = watch::channel(Arc::new(TableView::default()));
        let (changed, mut pushed) = mpsc::channel(8);
        let writer = JobTableWriter {
            primaries: GroupPrimaries::default(),
            actor: "me".into(),
            store: Arc::clone(&store),
            view,
            changed,
            background: BackgroundWrites::default(),
        };
        let mut asked: Vec<_> = (0..10)
            .map(|n| format!("job-{n}"))
            .map(|name| order(&name, submit(&name)))
            .collect();
        asked.push(order("job-3", JobTableChange::Hold(HoldKind::Stop, String::new())));
        asked.push(order("job-3", submit("job-3")));
        asked.push(order("nobody", JobTableChange::Release));
        let (requests, answers): (Vec<_>, Vec<_>) = asked.into_iter().unzip();
        let (sender, queue) = sync_channel(64);
        requests
            .into_iter()
            .for_each(|order| sender.try_send(order).expect("there is room"));
        drop(sender);
        writer.run(&queue);

        let changed: Vec<Option<bool>> = answers
            .into_iter()
            .map(|mut answer| answer.try_recv().expect("answered").ok().map(|(_, is)| is))
            .collect();
        let expected: Vec<Option<bool>> = [vec![Some(true); 11], vec![Some(false), None]].concat();
        assert_eq!(changed, expected, "each sees what those before it did");
        let records = store.load_jobs::<JobRecord>().expect("readable");
        assert_eq!(records.len(), 10);
        assert_eq!(records[3].holds.len(), 1);
        assert_eq!(
            shown.borrow_and_update().root_hash(),
            TableView::new(records).root_hash(),
            "shown is what is on the disk"
        );
        assert!(pushed.try_recv().is_err(), "whoever asked also pushes it");
    }

    #[test]
    fn failed_write_publishes_only_incidents() {
        let incident = Incident::open(AlertSubject::Cluster, AlertRule::Test, String::new(), None, 1);
        let mut batch = Batch {
            view: Arc::default(),
            changed: BTreeSet::new(),
            to_push: Vec::new(),
        };
        let mut shown = TableView::default();
        batch.put(JobRecord::default());
        assert!(batch.keep_incidents(&mut shown) && shown.is_stale());
        assert!(!batch.keep_incidents(&mut shown), "a retry wakes nobody");
        batch.put(incident.write(Incarnation(0)).apply(&incident.record_name(), None).unwrap());
        assert!(batch.keep_incidents(&mut shown));
        assert_eq!(
            shown.records().map(|record| Incident::of(record)).collect::<Vec<_>>(),
            [Some(incident)]
        );
    }
}
