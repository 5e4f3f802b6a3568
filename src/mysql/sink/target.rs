//! The target as its owner writes it: taken over, written in the order of the source, released.
//!
//! This is the MySQL implementation of `flow::sink`; `applier` gives it the items of a stream. It coordinates the parts: the
//! writer commits one transaction at a time, and only while the queue has nothing in flight. After an error with
//! `is_connection_gone`, or a cancelled call, the value must not be used again. The job is then acquired anew, and progress shows
//! what was committed.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use tokio_util::sync::CancellationToken;

use crate::core::apply::conflict::ConflictPolicy;
use crate::core::apply::group::Group;
use crate::core::check::finding::Finding;
use crate::core::ids::{Epoch, JobId, NodeId, Seq, SourceEpoch};
use crate::core::job::skip::Skips;
use crate::core::job::spec::{JobSpec, MysqlSink};
use crate::core::ownership::fence::{AcquireRequest, FenceRow};
use crate::core::scope::job_scope::JobScope;
use crate::core::scope::wanted::Wanted;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::stream::item::{Chunk, CopyPlan};
use crate::core::stream::position::Position;
use crate::core::stream::progress::{CopyRow, Progress};
use crate::core::stream::schema_change::{Ddl, DdlOutcome};
use crate::core::stream::scope_change::ScopeChange;
use crate::core::table::schema::{SchemaId, TableName, TableSchema};
use crate::flow::error::FlowError;
use crate::flow::sink::meter::SinkMeter;
use crate::flow::sink::{ApplyJob, ItemReceiver, Sink, SinkReporter, StreamEnd};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::sink::applier::Applier;
use crate::mysql::sink::ddl::pending_indexes::{IndexBuild, PendingIndexes, drop_plain_indexes};
use crate::mysql::sink::ddl::run::{self, DdlRun};
use crate::mysql::sink::ddl::scope_run;
use crate::mysql::sink::lock_waits;
use crate::mysql::sink::ownership::store::Ownership;
use crate::mysql::sink::preflight;
use crate::mysql::sink::target_reachability;
use crate::mysql::sink::writer::TransactionWriter;
use crate::mysql::sink::writer::commit_queue::{CommitQueue, CompletedWork, Work};
use crate::mysql::sink::writer::multipart_transaction::MultipartTransaction;

/// A target this task owns.
#[derive(Debug)]
pub struct Target {
    writer: TransactionWriter,
    queue: CommitQueue,
    large: MultipartTransaction,
    indexes: PendingIndexes,
}

/// What can happen in the target while the applier waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetEvent {
    /// `completed` has something to return.
    Completed,
    /// `build_pending_indexes` has something to do.
    IndexDue,
}

impl Target {
    /// Takes the job over: newest epoch, older sessions ended, progress read.
    pub async fn acquire(spec: &MysqlSink, request: AcquireRequest) -> Result<Self, Error> {
        Ok(Self {
            writer: TransactionWriter::acquire(spec, &request).await?,
            queue: CommitQueue::default(),
            large: MultipartTransaction::default(),
            indexes: PendingIndexes::default(),
        })
    }

    /// The epoch this task writes with.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.writer.epoch()
    }

    /// The target server.
    #[must_use]
    pub fn server_uuid(&self) -> &str {
        self.writer.server_uuid()
    }

    /// What is committed.
    #[must_use]
    pub fn progress(&self) -> &Progress {
        self.writer.committed().get()
    }

    /// Conflicts of this incarnation so far.
    #[must_use]
    pub fn conflicts(&self) -> u64 {
        self.writer.committed().conflicts().last
    }

    /// The fence row as it is now.
    pub async fn fence(&mut self) -> Result<Option<FenceRow>, Error> {
        self.writer.owner().fence().await
    }

    /// Records the peer that is about to run the source task, and returns the number of that task.
    pub async fn record_source(&mut self, source: &NodeId) -> Result<SourceEpoch, Error> {
        self.writer.owner().record_source(source).await
    }

    /// Sets how rows are checked from now on, and what is done with those that do not fit.
    pub fn set_conflict_policy(&mut self, policy: ConflictPolicy) {
        self.writer.tables().set_policy(policy);
    }

    /// Sets the transactions that an operator skipped.
    pub fn set_skips(&mut self, skips: Skips) {
        self.writer.set_skips(skips);
    }

    /// An operator skipped this transaction.
    #[must_use]
    pub fn is_skipped(&self, gtid: &Gtid) -> bool {
        self.writer.committed().is_skipped(gtid)
    }

    /// Makes the tables, then commits where the source begins, the definitions (element n is table n) and what is to be copied.
    pub async fn start(
        &mut self,
        executed: &Position,
        source_uuid: &str,
        tables: Vec<TableSchema>,
        copy: &[CopyPlan],
        scope: JobScope,
    ) -> Result<Seq, Error> {
        let names: Vec<TableName> = tables.iter().map(|table| table.name.clone()).collect();
        let seq = self.writer.start(executed, source_uuid, tables, copy, scope).await?;
        drop_plain_indexes(&names, &mut self.writer).await?;
        Ok(seq)
    }

    /// How many tables `start` has looked at or made by now.
    #[must_use]
    pub fn tables_made(&self) -> Arc<AtomicUsize> {
        self.writer.tables_made()
    }

    /// Commits that the job replicates other tables from here on. Nothing may be in flight.
    pub(crate) async fn change_scope(&mut self, change: &ScopeChange) -> Result<Seq, Error> {
        scope_run::run(change, &mut self.writer).await
    }

    /// Empties or recreates the tables that need it before their copy. Nothing may be in flight. After `stop` the rest is left to
    /// the next owner, and nothing may be copied.
    pub(crate) async fn clear_tables(&mut self, stop: &CancellationToken) -> Result<(), Error> {
        scope_run::clear_tables(&mut self.writer, stop).await
    }

    /// Names a table for the groups that follow. Its definition is only kept in the target by `start`.
    pub async fn name_table(&mut self, id: SchemaId, table: &TableSchema) -> Result<(), Error> {
        self.writer.name_table(id, table).await
    }

    /// Raises the auto-increment counter of a table to `next`. Nothing may be in flight.
    pub async fn raise_counter(&mut self, table: &TableSchema, next: u64) -> Result<(), Error> {
        self.writer.raise_counter(table, next).await
    }

    /// Commits a group of whole transactions. Nothing may be in flight.
    pub async fn apply_group(&mut self, group: &Group) -> Result<Seq, Error> {
        self.queue.group_went_alone();
        self.writer.apply_group(group).await
    }

    /// Commits a chunk of the copy. Nothing may be in flight.
    pub async fn apply_chunk(&mut self, chunk: &Chunk) -> Result<Seq, Error> {
        self.queue.chunk_went_alone();
        self.writer.apply_chunk(chunk).await
    }

    /// Empties a table whose copy begins anew. Nothing may be in flight.
    pub async fn reset(&mut self, id: SchemaId) -> Result<Seq, Error> {
        self.writer.reset(id).await
    }

    /// Submitted work is not completed.
    #[must_use]
    pub fn is_in_flight(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Submitted chunks are not completed.
    #[must_use]
    pub fn has_chunks_in_flight(&self) -> bool {
        self.queue.has_chunks()
    }

    /// Returns whether groups may run in parallel: no commit needs individual handling, and the last ones did not fail.
    #[must_use]
    pub fn may_submit_groups(&self) -> bool {
        !self.queue.is_cautious() && !self.writer.committed().has_notes() && !self.writer.is_paired()
    }

    /// Follows the target's own changes behind those that the source has.
    pub(crate) async fn follow_local_writes(&mut self, job: &ApplyJob, acknowledged: &GtidSet) -> Result<(), Error> {
        self.writer.follow_local_writes(job, acknowledged).await
    }

    /// Returns a wait until they are known up to now; `None` if they are not followed.
    pub(crate) async fn reading_local_writes(&mut self) -> Result<Option<impl Future<Output = bool> + use<>>, Error> {
        self.writer.reading_local_writes().await
    }

    /// Returns whether a chunk may run in parallel, with the empty transactions `before` it. It may not after recent failures, or
    /// if one of those transactions was skipped or paused the job. Nor may a chunk that replaces old rows, because two such
    /// chunks would wait for each other's locks.
    #[must_use]
    pub fn may_submit_chunk(&self, chunk: &Chunk, before: Option<&Group>) -> bool {
        !self.queue.is_cautious_with_chunks()
            && !self.writer.committed().old_rows(chunk).are_met()
            && !before.is_some_and(|before| self.writer.committed().has_notes_on(&before.added))
    }

    /// Another group can be submitted now.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.queue.has_room()
    }

    /// Another chunk can be submitted now.
    #[must_use]
    pub fn has_room_for_chunk(&self) -> bool {
        self.queue.has_room_for_chunk()
    }

    /// Begins to execute a group that has something to write, or a chunk, beside what is in flight; it commits behind that.
    pub async fn submit(&mut self, work: Work, credit: u64) -> Result<(), Error> {
        self.queue.submit(work, credit, &mut self.writer).await
    }

    /// Waits for the next event; for ever if nothing is in flight and no index is due. Cancel safe.
    pub async fn event(&mut self) -> TargetEvent {
        let is_index_due = self.writer.committed().is_index_due();
        tokio::select! {
            () = self.queue.ended() => TargetEvent::Completed,
            () = self.indexes.due(is_index_due) => TargetEvent::IndexDue,
        }
    }

    /// Waits until `completed` has something to return; for ever when nothing is in flight. Cancel safe.
    pub async fn ended(&mut self) {
        self.queue.ended().await;
    }

    /// Returns what is committed now, in order. After a failure that is everything that was in flight.
    pub async fn completed(&mut self) -> Result<Vec<CompletedWork>, Error> {
        self.queue.completed(&mut self.writer).await
    }

    /// Opens the transaction of a large source transaction. Until `commit_large` or `abort_large` no other method may write.
    pub async fn begin_large(&mut self) -> Result<(), Error> {
        self.large.begin(&mut self.writer).await
    }

    /// Sends one part of it to the server, when the one before has completed. After an error nothing of the transaction is left.
    pub async fn submit_part(&mut self, part: Arc<Group>) -> Result<(), Error> {
        self.large.submit(part, &mut self.writer, &mut self.queue).await
    }

    /// Waits for the part that is in flight. After an error nothing of the transaction is left.
    pub async fn complete_part(&mut self) -> Result<(), Error> {
        self.large.complete(&mut self.writer).await
    }

    /// Applies its last part and commits.
    pub async fn commit_large(&mut self, last: Arc<Group>) -> Result<Seq, Error> {
        self.large.commit(last, &mut self.writer, &mut self.queue).await
    }

    /// Rolls it back.
    pub async fn abort_large(&mut self) -> Result<(), Error> {
        self.large.abort(&mut self.writer, &mut self.queue).await
    }

    /// Finds out which tables take row events.
    pub async fn find_row_event_tables(&mut self) -> Result<(), Error> {
        self.writer.find_row_event_tables().await
    }

    /// The tables of which minimal images are enough; `None` if that did not change.
    pub fn minimal_change(&mut self) -> Option<Vec<SchemaId>> {
        self.writer.tables().minimal_change()
    }

    /// Minimal images that came must come again as whole ones.
    #[must_use]
    pub fn needs_whole_images(&self) -> bool {
        self.writer.needs_whole_images()
    }

    /// Returns whether an index build is running during which nothing may be written.
    #[must_use]
    pub fn is_building_exclusively(&self) -> bool {
        self.indexes.is_exclusive()
    }

    /// Commits a finished index build and returns its table's copy row, or starts the next build. Nothing may be in flight.
    pub async fn build_pending_indexes(&mut self) -> Result<Option<CopyRow>, Error> {
        self.indexes.proceed(&mut self.writer).await
    }

    /// The build of indexes of these tables; `None` if they lack no more.
    pub(crate) async fn build_before(
        &mut self,
        is_needed: &(dyn Fn(&CopyRow) -> bool + Sync),
    ) -> Result<Option<IndexBuild>, Error> {
        self.indexes.build_before(is_needed, &mut self.writer).await
    }

    /// Commits that a table has its indexes.
    pub(crate) async fn commit_build(&mut self, build: IndexBuild) -> Result<Option<CopyRow>, Error> {
        build.commit(&mut self.writer).await
    }

    /// The schema change was on this target before it came to the source.
    pub(crate) fn is_returning(&self, ddl: &Ddl) -> bool {
        self.writer.is_returning(&ddl.origin)
    }

    /// Begins a schema change; `asks` as for `DdlRun::begin`.
    pub(crate) async fn begin_ddl(&mut self, ddl: &Ddl, asks: Option<u64>, wanted: &Wanted) -> Result<DdlRun, Error> {
        DdlRun::begin(ddl, asks, wanted, &mut self.writer).await
    }

    /// Commits that it is about to run.
    pub(crate) async fn record_ddl_intent(&mut self, run: &mut DdlRun) -> Result<(), Error> {
        run.record_intent(&mut self.writer).await
    }

    /// Commits that the target refused it, if it did.
    pub(crate) async fn record_ddl_refusal(&mut self, run: &DdlRun) -> Result<(), Error> {
        run.record_refusal(&mut self.writer).await
    }

    /// Commits that it is done.
    pub(crate) async fn commit_ddl(&mut self, run: DdlRun, outcome: &DdlOutcome) -> Result<Seq, Error> {
        run.commit(outcome, &mut self.writer).await
    }

    /// Commits that a schema change is skipped.
    pub(crate) async fn skip_ddl(&mut self, ddl: &Ddl, wanted: &Wanted) -> Result<Seq, Error> {
        run::skip(ddl, wanted, &mut self.writer).await
    }

    /// Drops triggers that somebody made on the job's tables, or fails because of them.
    pub async fn check_triggers(&mut self) -> Result<(), Error> {
        self.writer.check_triggers().await
    }

    /// Tells others that the owner is alive although it commits nothing.
    pub async fn send_heartbeat(&mut self) -> Result<(), Error> {
        self.writer.owner().send_heartbeat().await
    }

    /// Keeps the connections alive; at least each 10 s, a large transaction being open or not. Those in flight look after themselves, and
    /// those that were idle for a while are closed.
    pub async fn ping(&mut self) -> Result<(), Error> {
        if self.large.is_part_executed() {
            self.large.complete(&mut self.writer).await?;
        }
        self.large.ping().await?;
        self.writer.owner().control().ping().await?;
        self.writer.session().session().ping().await?;
        self.queue.close_idle(self.writer.owner()).await
    }

    /// Gives the job up so that another owner need not wait.
    pub async fn release(mut self) -> Result<(), Error> {
        let ending = self.indexes.end(self.writer.owner()).await;
        self.queue.close().await;
        self.writer.close().await.release(ending).await
    }

    /// Closes the connections and leaves the fence as it is.
    pub async fn close(self) {
        self.queue.close().await;
        self.writer.close().await.close().await;
    }
}

impl Sink for Target {
    type Spec = MysqlSink;
    type Ownership = Ownership;

    fn ownership(spec: &MysqlSink) -> Ownership {
        Ownership::of(spec)
    }

    async fn examine(spec: &MysqlSink, job: &JobSpec) -> Result<Vec<Finding>, FlowError> {
        let mut session = Session::connect(&spec.endpoint).await?;
        let findings = preflight::examine_target(&mut session, job, spec).await;
        session.close().await;
        Ok(findings?)
    }

    async fn unreachable(spec: &MysqlSink) -> FlowError {
        target_reachability::lost(&spec.endpoint).await.into()
    }

    async fn watch_locks(spec: &MysqlSink, job: &JobId, meter: &SinkMeter) -> Infallible {
        lock_waits::watch(spec, job, meter).await
    }

    async fn acquire(spec: &MysqlSink, request: AcquireRequest) -> Result<Self, FlowError> {
        Ok(Self::acquire(spec, request).await?)
    }

    fn epoch(&self) -> Epoch {
        self.epoch()
    }

    fn server_id(&self) -> &str {
        self.server_uuid()
    }

    fn progress(&self) -> &Progress {
        self.progress()
    }

    fn conflicts(&self) -> u64 {
        self.conflicts()
    }

    fn deaths_before(&self) -> u32 {
        self.writer.deaths_before()
    }

    async fn record_source(&mut self, source: &NodeId) -> Result<SourceEpoch, FlowError> {
        Ok(self.record_source(source).await?)
    }

    async fn apply(
        &mut self,
        job: &ApplyJob,
        items: ItemReceiver,
        report: &SinkReporter,
        stop: &CancellationToken,
    ) -> Result<StreamEnd, FlowError> {
        let were_needed = self.needs_whole_images();
        let ended = Applier::new(self, job, report).run(items, stop).await;
        self.writer.end_local_writes();
        match ended {
            Err(error) if self.needs_whole_images() && !were_needed => {
                report.meter().large(None);
                Ok(StreamEnd::WholeImagesNeeded(error))
            }
            ended => ended,
        }
    }

    /// Without a source nothing is in flight. Pending indexes are still built, because users who lost the source may need the
    /// target.
    async fn idle(&mut self, meter: &SinkMeter) -> Result<(), FlowError> {
        if let Some(row) = self.build_pending_indexes().await? {
            meter.copied(&row);
        }
        Ok(self.ping().await?)
    }

    async fn release(self) -> Result<(), FlowError> {
        Ok(self.release().await?)
    }

    async fn close(self) {
        self.close().await;
    }
}
