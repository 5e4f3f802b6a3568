//! The target as the job's owner uses it: the owner acquires it, writes to it in source order, and releases it.
//!
//! `applier` gives it the items of a stream. It coordinates the writer and the
//! commit queue. The writer commits one transaction at a time, and only while the queue has nothing in flight. After an error
//! with `is_connection_gone`, or a cancelled call, the `Target` must not be used again. The job is then acquired again, and
//! progress shows what was committed.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use peer_replication::apply::Group;
use peer_replication::ids::Seq;
use peer_replication::ownership::AcquireRequest;
use peer_replication::planner::DdlRequest;
use peer_replication::stream::{Chunk, CopyPlan, CopyRow, Ddl, ListEdit, Origin, Progress, ScopeChange};
use peer_schema::row::Change;
use peer_schema::table::{SchemaId, SourceTable};
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::sink::committed_progress::CommittedProgress;
use crate::sink::committer::Committer;
use crate::sink::conflicts::resolver::{ConflictResolver, ConflictState};
use crate::sink::ddl::online_changes::{OnlineChangeState, OnlineChanges};
use crate::sink::ddl::pending_indexes::{IndexBuild, PendingIndexes};
use crate::sink::ddl::{copy_events, schema_change, table_set};
use crate::sink::owner::Owner;
use crate::sink::start_over::WriteHalt;
use crate::sink::table_manager::TableManager;
use crate::sink::target_server::TargetSpec;
use crate::sink::target_tables::TargetTables;
use crate::sink::writer::TransactionWriter;
use crate::sink::writer::multipart_transaction::{MultipartState, MultipartTransaction};
use crate::sink::writer::{CommitQueue, Work};

#[derive(Debug)]
pub struct Target {
    committer: Committer,
    tables: TargetTables,
    conflicts: ConflictState,
    queue: CommitQueue,
    large: MultipartState,
    indexes: PendingIndexes,
    online: OnlineChangeState,
    tables_created: Arc<AtomicUsize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TargetEvent {
    /// `completed` has something to return.
    Completed,
    /// `build_pending_indexes` has something to do.
    IndexDue,
}

impl Target {
    /// Takes the job over: issues a new epoch, kills older sessions, and reads progress.
    pub async fn acquire(spec: &TargetSpec, request: AcquireRequest) -> Result<Self, Error> {
        let mut owner = Owner::acquire(spec, &request).await?;
        let opening = async {
            let progress = CommittedProgress::read(&mut owner).await?;
            owner.set_source(&progress.get().source_uuid);
            let mut tables = TargetTables::new(owner.meta().protected(&mut *owner.control().await?).await?, spec.sink());
            tables.register_all(&mut owner, &progress.get().tables).await?;
            tables.follow_progress(progress.get());
            Ok((progress, tables))
        };
        match opening.await {
            Ok((progress, tables)) => Ok(Self {
                committer: Committer::new(owner, progress),
                tables,
                conflicts: ConflictState::new(spec.sink().reverse_job.is_some()),
                queue: CommitQueue::default(),
                large: MultipartState::default(),
                indexes: PendingIndexes::default(),
                online: OnlineChangeState::default(),
                tables_created: Arc::default(),
            }),
            Err(error) => {
                // Release the fence, or the next owner would conclude that this owner crashed.
                drop(owner.release(None).await);
                Err(error)
            }
        }
    }

    /// The committer may write only while the queue is empty.
    pub fn committer(&mut self) -> &mut Committer {
        &mut self.committer
    }

    pub(super) fn committer_ref(&self) -> &Committer {
        &self.committer
    }

    pub fn tables(&mut self) -> &mut TargetTables {
        &mut self.tables
    }

    pub fn table_manager(&mut self) -> TableManager<'_> {
        TableManager::new(&mut self.committer, &mut self.tables)
    }

    pub(crate) fn resolver(&mut self) -> ConflictResolver<'_> {
        ConflictResolver::new(&mut self.committer, &mut self.tables, &mut self.conflicts)
    }

    pub(super) fn conflict_state(&mut self) -> &mut ConflictState {
        &mut self.conflicts
    }

    pub(super) fn online_changes(&mut self) -> OnlineChanges<'_> {
        OnlineChanges::new(&mut self.online, &mut self.committer, &mut self.tables, self.queue.pool_mut())
    }

    /// Whether `OnlineChanges::advance` may have something to do.
    pub(super) fn has_online_work(&self) -> bool {
        self.online.may_have_work(self.committer.committed().get())
    }

    /// Records changes that the stream has delivered, before they are written.
    pub(super) fn record_received(&mut self, changes: &[Change]) {
        self.online.record(changes, self.committer.committed().get());
    }

    fn writer(&mut self) -> TransactionWriter<'_> {
        self.queue.pool_mut().lend_if_limited(&mut self.committer);
        TransactionWriter::new(&mut self.committer, &mut self.tables, &mut self.conflicts)
    }

    /// Returns the number of tables of a new job that exist so far.
    pub(crate) fn tables_created(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.tables_created)
    }

    /// Returns whether the job has a loop guard and a change with this origin has already passed through the target.
    pub(crate) fn is_looped_back(&self, origin: &Origin) -> bool {
        let owner = self.committer.owner_ref();
        owner.has_loop_guard() && origin.contains(owner.server_uuid())
    }

    /// Empties or recreates the tables whose copy requires it. Nothing may be in flight.
    pub(super) async fn clear_tables(&mut self, stop: &CancellationToken) -> Result<(), Error> {
        copy_events::clear_tables(&mut self.committer, &mut self.tables, stop).await
    }

    /// Commits a change to the set of replicated tables. Nothing may be in flight.
    pub(super) async fn change_scope(&mut self, change: &ScopeChange, restarts: u64) -> Result<Seq, Error> {
        self.online_changes().remove_all().await?;
        table_set::update(change, restarts, &mut self.committer, &mut self.tables).await
    }

    pub fn queue(&self) -> &CommitQueue {
        &self.queue
    }

    pub fn queue_mut(&mut self) -> &mut CommitQueue {
        &mut self.queue
    }

    /// Returns the handle for applying a source transaction that is too large for one group.
    pub fn large(&mut self) -> MultipartTransaction<'_> {
        let writer = TransactionWriter::new(&mut self.committer, &mut self.tables, &mut self.conflicts);
        MultipartTransaction::new(&mut self.large, writer)
    }

    /// Creates the tables, then commits `first`, the job's first progress, with a copy row for each table of `copy`.
    pub async fn start(&mut self, first: Progress, copy: &[CopyPlan]) -> Result<Seq, Error> {
        table_set::start(
            first,
            copy,
            &mut self.committer,
            &mut self.tables,
            Arc::clone(&self.tables_created),
        )
        .await
    }

    /// Makes a table's copy begin again. Nothing may be in flight.
    pub async fn restart_copy(&mut self, id: SchemaId) -> Result<Seq, Error> {
        copy_events::restart(id, &mut self.committer, &self.tables).await
    }

    /// Replaces the table at this position with its complete staging table. Nothing may be in flight.
    pub(super) async fn end_staging(&mut self, position: usize) -> Result<(), Error> {
        self.close_spare_connections().await?;
        self.online_changes().interrupt_counts().await?;
        copy_events::end_staging(position, &mut self.committer, &self.tables).await
    }

    /// See `schema_change::run`.
    pub(super) async fn change_schema(&mut self, ddl: &Ddl, request: &DdlRequest) -> Result<(Seq, ListEdit<SourceTable>), Error> {
        let settings = self.tables.settings(self.committer.owner());
        schema_change::run(ddl, request, settings, &mut self.committer).await
    }

    /// Commits a group of whole transactions. Nothing may be in flight.
    pub async fn apply_group(&mut self, group: &Group) -> Result<Seq, WriteHalt> {
        self.queue.count_serial_group();
        self.writer().apply_group(group).await
    }

    /// Commits a chunk of the copy. Nothing may be in flight.
    pub async fn apply_chunk(&mut self, chunk: &Chunk) -> Result<Seq, WriteHalt> {
        self.queue.count_serial_chunk();
        self.writer().apply_chunk(chunk).await
    }

    /// Returns whether groups may run in parallel. They may not after recent parallel commits failed, while an upcoming commit
    /// must write skip or conflict records, or if the job has a `reverse_job`.
    pub fn may_submit_groups(&self) -> bool {
        !self.queue.groups_are_serial() && !self.committer.committed().has_pending_records() && !self.conflicts.is_paired()
    }

    /// Returns whether a chunk may run in parallel, together with the empty transactions `before` it. False after recent
    /// failures, or if one of those transactions was skipped or paused the job.
    pub(crate) fn may_submit_chunk(&self, before: Option<&Group>) -> bool {
        !self.queue.chunks_are_serial() && !before.is_some_and(|before| self.committer.committed().has_records_for(&before.added))
    }

    /// Starts executing a non-empty group or a chunk concurrently with the work in flight. It commits after that work.
    pub async fn submit(&mut self, work: Work) -> Result<(), Error> {
        let mut writer = TransactionWriter::new(&mut self.committer, &mut self.tables, &mut self.conflicts);
        self.queue.submit(work, &mut writer).await
    }

    /// See [`CommitQueue::reserve_connection`].
    pub(super) async fn reserve_connection(&mut self) -> Result<bool, Error> {
        self.queue.reserve_connection(self.committer.owner()).await
    }

    pub(super) async fn close_spare_connections(&mut self) -> Result<(), Error> {
        self.queue.pool_mut().close_spare(self.committer.owner()).await
    }

    /// Waits for the next event. Never returns if nothing is in flight and no index build is due. Cancel-safe.
    pub(crate) async fn event(&mut self) -> TargetEvent {
        let is_index_due = self.committer.committed().is_index_due();
        tokio::select! {
            () = self.queue.ended() => TargetEvent::Completed,
            () = self.indexes.due(is_index_due) => TargetEvent::IndexDue,
        }
    }

    /// Returns the work that has been committed, in order. After a failure, all work in flight is reapplied serially and
    /// returned.
    pub async fn completed(&mut self) -> Result<Vec<Work>, WriteHalt> {
        let mut writer = TransactionWriter::new(&mut self.committer, &mut self.tables, &mut self.conflicts);
        self.queue.completed(&mut writer).await
    }

    /// Returns whether the next item must wait, either because the queue is full of chunks or because an index build requires
    /// writes to be suspended.
    pub(super) fn is_busy(&self) -> bool {
        (self.queue.has_chunks() && !self.queue.has_room()) || self.indexes.is_exclusive()
    }

    /// Commits a finished index build and returns its table's copy row, or starts the next build. Nothing may be in flight.
    pub(crate) async fn build_pending_indexes(&mut self) -> Result<Option<CopyRow>, Error> {
        self.indexes.proceed(&mut self.committer).await
    }

    /// Returns the next index build for these tables; `None` if they have all their indexes.
    pub(crate) async fn build_before(
        &mut self,
        is_needed: &(dyn Fn(&CopyRow) -> bool + Sync),
    ) -> Result<Option<IndexBuild>, Error> {
        self.indexes.build_before(is_needed, &mut self.committer).await
    }

    /// Closes the connections that have been idle for a while, and checks that the job is still owned. Call it at least every 5 s,
    /// even while a large transaction is open. `is_between` means that nothing is in flight and no transaction is open.
    pub async fn maintain(&mut self, is_between: bool) -> Result<(), WriteHalt> {
        self.committer.check_tenure()?;
        self.online.wake();
        self.large().collect_finished().await?;
        if is_between {
            self.committer.close_idle().await?;
        }
        Ok(self.queue.pool_mut().close_idle(self.committer.owner()).await?)
    }

    pub(super) async fn release_fence(mut self) -> Result<(), Error> {
        // If this fails, a count continues to its end, which does no harm.
        drop(self.online_changes().stop().await);
        let ending = self.indexes.end(self.committer.owner()).await;
        self.queue.close().await;
        self.committer.close().await.release(ending).await
    }

    pub(super) async fn disconnect(self) {
        self.queue.close().await;
        self.committer.close().await;
    }
}
