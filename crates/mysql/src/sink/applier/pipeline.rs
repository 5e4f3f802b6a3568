//! The work that has been received but is not committed yet: the open group, empty transactions, and the commits in flight.
//!
//! The pipeline commits that work in source order, and returns flow-control credit. `writer` reports the commits of groups, and the
//! pipeline all others.

use std::sync::Arc;

use peer_flow::byte_channel::SizedItem;
use peer_flow::error::FlowError;
use peer_flow::sink::{ApplyJob, ItemReceiver, ReceivedItem, Sink, SinkMeter, SinkReporter};
use peer_replication::apply::{ChangeTally, Group, Grouper};
use peer_replication::job::Risk;
use peer_replication::scope::DetachedKey;
use peer_replication::stream::{BinlogPosition, Chunk, CopyRow, Progress, TransactionSet, TxnPart};
use peer_schema::table::SchemaId;
use tokio_util::sync::CancellationToken;

use crate::sink::applier::maintenance::Maintenance;
use crate::sink::start_over::StreamHalt;
use crate::sink::target::{Target, TargetEvent};
use crate::sink::writer::empty_transactions::EmptyTransactions;
use crate::sink::writer::{CommitQueue, Work};

#[derive(Debug)]
pub(super) struct ApplyPipeline<'a> {
    target: &'a mut Target,
    job: &'a ApplyJob,
    report: &'a SinkReporter,
    grouper: Grouper,
    empty: EmptyTransactions,
    /// Flow-control credit not yet returned for items that were received but are neither applied nor in flight.
    credit: u64,
    maintenance: Maintenance,
}

/// What the applier must handle next.
#[expect(clippy::large_enum_variant, reason = "nearly every event is an item, and none is stored")]
pub(super) enum ApplyEvent {
    Stopped,
    Target(TargetEvent),
    /// `None` at the end of the stream.
    Item(Option<ReceivedItem>),
    MaintenanceDue,
}

impl<'a> ApplyPipeline<'a> {
    pub(super) fn new(target: &'a mut Target, job: &'a ApplyJob, report: &'a SinkReporter) -> Self {
        let mut grouper = Grouper::new(job.limits.group_limits());
        for (id, table) in (0..).map(SchemaId).zip(&target.progress().tables) {
            grouper.set_table(id, table.on_target());
        }
        target
            .queue_mut()
            .set_limits(&job.limits.apply(), job.limits.in_flight_bytes());
        if let Some(sink) = job.spec.sink.as_mysql() {
            target.tables().set_spec(sink);
        }
        target.tables().accept_other_values(job.spec.accepts(Risk::GeneratedValues));
        target.committer().set_skips(job.skips.clone());
        target.committer().set_meter(Arc::clone(report.meter()));
        target.conflict_state().set_resolve_request(job.resolve_request.clone());
        target.conflict_state().set_reverse_position(None);
        Self {
            target,
            job,
            report,
            grouper,
            empty: EmptyTransactions::default(),
            credit: 0,
            maintenance: Maintenance::default(),
        }
    }

    pub(super) fn job(&self) -> &'a ApplyJob {
        self.job
    }

    pub(super) fn report(&self) -> &'a SinkReporter {
        self.report
    }

    pub(super) fn meter(&self) -> &'a SinkMeter {
        self.report.meter()
    }

    pub(super) fn progress(&self) -> &Progress {
        self.target.progress()
    }

    pub(super) fn queue(&self) -> &CommitQueue {
        self.target.queue()
    }

    pub(super) fn target(&mut self) -> &mut Target {
        self.target
    }

    pub(super) fn grouper(&mut self) -> &mut Grouper {
        &mut self.grouper
    }

    pub(super) fn empty(&mut self) -> &mut EmptyTransactions {
        &mut self.empty
    }

    pub(super) fn maintenance(&mut self) -> &mut Maintenance {
        &mut self.maintenance
    }

    pub(super) fn add_credit(&mut self, credit: u64) {
        self.credit += credit;
    }

    pub(super) fn may_submit_chunk(&self) -> bool {
        self.target.may_submit_chunk(self.empty.group())
    }

    /// Waits for the next event. Items wait in their channel while the pipeline has no room for them.
    pub(super) async fn next_event(&mut self, items: &mut ItemReceiver, stop: &CancellationToken) -> ApplyEvent {
        let accepts_items = self.accepts_items();
        tokio::select! {
            biased;
            () = stop.cancelled() => ApplyEvent::Stopped,
            event = self.target.event() => ApplyEvent::Target(event),
            received = items.recv(), if accepts_items => ApplyEvent::Item(received.map(SizedItem::into_item)),
            () = self.maintenance.due() => ApplyEvent::MaintenanceDue,
        }
    }

    pub(super) async fn follow_local_writes(&mut self, acknowledged: &TransactionSet) -> Result<(), StreamHalt> {
        Ok(self.target.resolver().follow_local_writes(self.job, acknowledged).await?)
    }

    /// Returns whether to accept another item. Returns false if the group is full, if the maximum number of chunks is in flight,
    /// if an index build forbids writes, or if a copy-only job has finished its copy.
    fn accepts_items(&self) -> bool {
        let is_over = self.job.ends_with_copy(self.target.progress()) && self.target.progress().has_all_rows();
        !self.is_group_full() && !self.target.is_busy() && !is_over
    }

    /// Returns whether the group is full. Parallel groups may be larger than a group that runs alone, so that more changes to the
    /// same row can be combined.
    fn is_group_full(&self) -> bool {
        if self.target.may_submit_groups() {
            self.grouper.is_full_at(self.target.queue().group_weight())
        } else {
            self.grouper.is_full()
        }
    }

    pub(super) async fn find_row_event_tables(&mut self) -> Result<(), StreamHalt> {
        self.target.table_manager().find_row_event_tables().await?;
        self.accept_minimal_images();
        Ok(())
    }

    /// Loads the new definitions of the tables at these indexes, and forgets the tables that left the job.
    pub(super) async fn refresh_tables(&mut self, changed: &[usize]) -> Result<(), StreamHalt> {
        let tables = &self.target.progress().tables;
        self.grouper.truncate_tables(tables.len());
        for (id, table) in (0..)
            .map(SchemaId)
            .zip(tables)
            .filter(|(id, _)| changed.contains(&(id.0 as usize)))
        {
            self.grouper.set_table(id, table.on_target());
        }
        self.target.table_manager().refresh_tables(changed).await?;
        self.accept_minimal_images();
        Ok(())
    }

    /// Tells the source task which tables need only minimal row images, whenever that set of tables changes.
    fn accept_minimal_images(&mut self) {
        if let Some(minimal) = self.target.tables().minimal_change() {
            self.grouper.set_folded(&minimal);
            self.report.accept_minimal_images(minimal);
        }
    }

    /// Adopts the job's current conflict policy.
    pub(super) async fn refresh_policy(&mut self) -> Result<(), StreamHalt> {
        let were_needed = self.target.tables().needs_full_images();
        self.target.tables().set_policy(self.job.limits.conflict_policy());
        if self.target.tables().needs_full_images() && !were_needed {
            self.complete_all().await?;
            return Err(FlowError::Ended(
                "rows were arriving with minimal images, but the new conflict policy needs full images",
            )
            .into());
        }
        self.accept_minimal_images();
        Ok(())
    }

    /// Ends the current group if the transaction that begins with `first` cannot be added to that group.
    pub(super) async fn split_group_before(&mut self, first: &TxnPart) -> Result<(), StreamHalt> {
        if self.grouper.accepts(first) {
            return Ok(());
        }
        if self.target.may_submit_groups() && self.target.queue().has_room() {
            return self.submit().await;
        }
        self.commit_all().await
    }

    /// Commits or submits the group if it is full or no further item is waiting.
    pub(super) async fn submit_due(&mut self, items: &ItemReceiver) -> Result<(), StreamHalt> {
        if self.grouper.is_empty() {
            return Ok(());
        }
        let is_worth_submitting = self.grouper.is_full() || self.target.queue().speeds_up(self.grouper.changes());
        if !(self.is_group_full() || is_worth_submitting && items.is_empty()) {
            return if items.is_empty() && self.target.queue().is_empty() {
                self.commit().await
            } else {
                Ok(())
            };
        }
        if !self.target.may_submit_groups() {
            return self.commit_all().await;
        }
        if self.target.queue().has_room() {
            self.submit().await?;
        }
        Ok(())
    }

    /// Submits the group, which executes concurrently with the earlier groups.
    async fn submit(&mut self) -> Result<(), StreamHalt> {
        if let Some(group) = self.take_group() {
            self.submit_work(Work::Group(group)).await?;
        }
        Ok(())
    }

    /// Submits work to the commit queue. The flow-control credit is returned immediately, so that the source keeps sending. The
    /// queue has its own memory limit.
    pub(super) async fn submit_work(&mut self, work: Work) -> Result<(), StreamHalt> {
        let limits = &self.job.limits;
        self.target.queue_mut().set_limits(&limits.apply(), limits.in_flight_bytes());
        self.grant_credit();
        while !Box::pin(self.target.reserve_connection()).await? {
            self.complete_all().await?;
        }
        Ok(Box::pin(self.target.submit(work)).await?)
    }

    /// Commits the group. Nothing may be in flight.
    async fn commit(&mut self) -> Result<(), StreamHalt> {
        debug_assert!(!self.grouper.is_inside_transaction(), "half a transaction is never committed");
        if self.grouper.is_empty() {
            return Ok(());
        }
        if let Some(group) = self.take_group() {
            Box::pin(self.read_local_writes()).await?;
            Box::pin(self.target.apply_group(&group)).await?;
            self.maintenance.committed();
            self.grant_credit();
        }
        Ok(())
    }

    /// Waits until the target's local writes have been read from its binlog. The commit must catch up with that binlog again
    /// while it holds row locks, and reading ahead here keeps that second wait short.
    pub(super) async fn read_local_writes(&mut self) -> Result<(), StreamHalt> {
        if let Some(reading) = self.target.resolver().local_writes_caught_up().await? {
            self.with_heartbeats(reading).await?;
        }
        Ok(())
    }

    /// Takes the group, including the empty transactions before it; `None` if the group has no rows to write.
    fn take_group(&mut self) -> Option<Group> {
        let mut group = self.grouper.take();
        if group.is_progress_only() {
            self.defer_empty(group);
            return None;
        }
        self.empty.join(&mut group);
        Some(group)
    }

    /// Defers a group that has no rows to write until a later commit.
    pub(super) fn defer_empty(&mut self, group: Group) {
        let transactions = usize::try_from(group.transactions).unwrap_or(usize::MAX);
        self.report.meter().record_empty(transactions, &group.added);
        self.count_changes(&group.tally);
        self.empty.add(group);
        self.grant_credit();
    }

    /// Commits the progress of empty transactions. Nothing may be in flight.
    pub(super) async fn commit_empty(&mut self) -> Result<(), StreamHalt> {
        if let Some(group) = self.empty.take() {
            Box::pin(self.target.apply_group(&group)).await?;
            self.maintenance.committed();
            self.grant_credit();
        }
        Ok(())
    }

    /// Commits everything that has been received.
    pub(super) async fn commit_all(&mut self) -> Result<(), StreamHalt> {
        self.complete_all().await?;
        self.commit().await
    }

    /// Waits until all work in flight is committed.
    pub(super) async fn complete_all(&mut self) -> Result<(), StreamHalt> {
        while !self.target.queue().is_empty() {
            tokio::select! {
                () = self.target.queue_mut().ended() => self.completed().await?,
                () = self.maintenance.due() => self.maintain(false).await?,
            }
        }
        Ok(())
    }

    /// Handles the submitted groups and chunks that the target has finished committing.
    pub(super) async fn completed(&mut self) -> Result<(), StreamHalt> {
        for work in Box::pin(self.target.completed()).await? {
            match &work {
                Work::Group(_) => self.maintenance.committed(),
                Work::Chunks(chunks, _) => chunks.iter().for_each(|chunk| self.report_chunk(chunk)),
            }
            self.grant_credit();
        }
        Ok(())
    }

    /// Waits for `work`, which runs on a separate session and may take hours. Meanwhile, keeps the owner's other sessions alive
    /// and sends heartbeats.
    pub(super) async fn with_heartbeats<T>(&mut self, work: impl Future<Output = T>) -> Result<T, StreamHalt> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                () = self.maintenance.due() => self.maintain(false).await?,
            }
        }
    }

    /// Runs the periodic maintenance that is due. `is_between` means that nothing is in flight and no transaction is open.
    pub(super) async fn maintain(&mut self, is_between: bool) -> Result<(), StreamHalt> {
        if is_between && self.empty.are_due() {
            self.commit_empty().await?;
        }
        Ok(Box::pin(self.maintenance.run(self.target, self.job, self.report.meter(), is_between)).await?)
    }

    pub(super) fn grant_credit(&mut self) {
        self.report.grant_credit(std::mem::take(&mut self.credit));
    }

    pub(super) fn report_scope(&self) {
        self.report.meter().scope(self.target.progress().scope.as_deref());
        self.report
            .meter()
            .set_tables(&self.target.progress().tables, |table| table.contract().kind());
        let keys = DetachedKey::all(&self.target.progress().tables);
        self.report
            .meter()
            .set_table_warnings(keys.iter().map(DetachedKey::warning).collect());
    }

    pub(super) fn count_changes(&self, tally: &ChangeTally) {
        self.report.meter().count_changes(tally, &self.target.progress().tables);
    }

    /// Reports the commit of a large transaction with that many rows.
    pub(super) fn report_last_part(&mut self, last: &Group, rows: u64) {
        self.target.committer_ref().report().group(last, rows, self.grouper.tables());
        self.maintenance.committed();
    }

    pub(super) fn report_chunk(&mut self, chunk: &Chunk) {
        self.report_copy(chunk.table);
        self.report_commit(&TransactionSet::default(), 0, chunk.rows.len() as u64, None);
    }

    pub(super) fn report_copy(&self, id: SchemaId) {
        let progress = self.target.progress();
        let table = progress.tables.get(id.0 as usize);
        let row = table.and_then(|table| progress.copy.iter().find(|row| row.table == table.name));
        if let Some(row) = row {
            self.report.meter().copied(row);
        }
    }

    pub(super) fn report_indexed(&mut self, table: Option<CopyRow>) {
        if let Some(row) = table {
            self.report.meter().copied(&row);
            self.report_commit(&TransactionSet::default(), 0, 0, None);
        }
    }

    pub(super) fn report_commit(
        &mut self,
        added: &TransactionSet,
        transactions: usize,
        rows: u64,
        position: Option<&BinlogPosition>,
    ) {
        self.target
            .committer_ref()
            .report()
            .commit(added, transactions, rows, position);
        self.maintenance.committed();
    }
}
