//! Applies the items of one stream to the target, in their order.
//!
//! `target` creates one for each stream (`peer_flow::sink`). While the applier keeps up with the source, each transaction is committed
//! as soon as it arrives, without a timer. When the applier falls behind, waiting transactions are merged into groups. Both
//! groups and copy chunks execute in parallel and commit in order. A large transaction is applied in parts inside one target
//! transaction. Any other item waits until all earlier work is committed. Work that is uncommitted when the stream ends is
//! dropped, and the next stream sends it again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use peer_flow::byte_channel::SizedItem;
use peer_flow::error::FlowError;
use peer_flow::sink::meter::Committed;
use peer_flow::sink::{ApplyJob, ItemReceiver, ReceivedItem, Sink, SinkReporter, StreamEnd};
use peer_replication::apply::group::{Group, Grouper};
use peer_replication::ddl::policy::DdlAction;
use peer_replication::ddl::takeover::ApprovalReason;
use peer_replication::ids::Seq;
use peer_replication::job::skip::ddl_without_effect;
use peer_replication::job::status::LargeTransaction;
use peer_replication::redactable;
use peer_replication::stream::binlog_position::BinlogPosition;
use peer_replication::stream::item::{Chunk, CopyPlan, Item, TxnPart};
use peer_replication::stream::progress::{CopyRow, Progress};
use peer_replication::stream::progress_edit::{ListEdit, ProgressEdit, Resumption};
use peer_replication::stream::resync_step::{ResyncStep, StepContent};
use peer_replication::stream::schema_change::Ddl;
use peer_replication::stream::scope_change::ScopeChange;
use peer_replication::stream::transaction_set::TransactionSet;
use peer_schema::row::auto_increment;
use peer_schema::table::schema::{SchemaId, TableSchema};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::error::Error;
use crate::schema::inspect::TABLES_PER_BATCH;
use crate::sink::ddl::context::DdlMode;
use crate::sink::ddl::run::{DdlRequest, DdlRun};
use crate::sink::ddl::staging;
use crate::sink::maintenance::Maintenance;
use crate::sink::resync::comparer::Comparer;
use crate::sink::rows::chunk_rows;
use crate::sink::target::{Target, TargetEvent};
use crate::sink::writer::commit_queue::Work;
use crate::sink::writer::empty_transactions::EmptyTransactions;

/// Interval between progress reports while the tables of a new job are being created.
const REPORT_TABLES_INTERVAL: Duration = Duration::from_millis(500);
/// For a chunk up to this size, a commit of its own would cost more than its rows (an estimate).
const SMALL_CHUNK_BYTES: u64 = 32 << 10;
/// Maximum size of the small chunks that are committed together.
const BATCH_BYTES_MAX: u64 = 256 << 10;

#[derive(Debug)]
pub struct Applier<'a> {
    target: &'a mut Target,
    job: &'a ApplyJob,
    report: &'a SinkReporter,
    grouper: Grouper,
    /// The tables announced before the start of a new job; `None` if the target already has progress.
    first_tables: Option<Vec<TableSchema>>,
    empty: EmptyTransactions,
    /// Flow-control credit not yet returned for items that were received but are neither applied nor in flight.
    credit: u64,
    /// The table whose reset has interrupted a transaction. The next stream sends that transaction again.
    due_reset: Option<SchemaId>,
    maintenance: Maintenance,
    comparer: Comparer,
}

impl<'a> Applier<'a> {
    /// Creates an applier for a stream that starts at the target's progress.
    pub fn new(target: &'a mut Target, job: &'a ApplyJob, report: &'a SinkReporter) -> Self {
        let mut grouper = Grouper::new(job.limits.group_limits());
        for (id, table) in (0..).map(SchemaId).zip(&target.progress().tables) {
            grouper.set_table(id, table.on_target().into_owned());
        }
        target
            .queue_mut()
            .set_limits(&job.limits.apply(), job.limits.in_flight_bytes());
        job.spec
            .sink
            .as_mysql()
            .into_iter()
            .for_each(|sink| target.tables().set_spec(sink));
        target.committer().set_skips(job.skips.clone());
        target.conflict_state().set_resolve_request(job.resolve_request.clone());
        target.conflict_state().set_reverse_position(None);
        Self {
            first_tables: target.progress().is_fresh().then(Vec::new),
            target,
            job,
            report,
            grouper,
            empty: EmptyTransactions::default(),
            credit: 0,
            due_reset: None,
            maintenance: Maintenance::default(),
            comparer: Comparer::new(job.spec.sink.endpoint().clone()),
        }
    }

    /// Applies items until the stream ends, the target fails or `stop` is cancelled. A commit in progress is completed.
    pub async fn run(mut self, mut items: ItemReceiver, stop: &CancellationToken) -> Result<StreamEnd, FlowError> {
        self.target.tables().set_policy(self.job.limits.conflict_policy());
        self.report_scope();
        // An earlier stream or a crashed owner may not have finished emptying or recreating tables.
        self.prepare_tables(&mut items, stop).await?;
        loop {
            if self.job.ends_with_copy(self.target.progress()) && self.target.progress().is_copied() {
                return Err(FlowError::Completed);
            }
            self.submit_due(&items).await?;
            let takes_items = self.accepts_items();
            let arrived = tokio::select! {
                biased;
                () = stop.cancelled() => {
                    // The next stream resends the transactions that are still in the group.
                    self.complete_all().await?;
                    self.commit_empty().await?;
                    return Ok(StreamEnd::Stopped);
                }
                event = self.target.event() => {
                    match event {
                        TargetEvent::Completed => self.completed().await?,
                        TargetEvent::IndexDue => self.build_pending_indexes().await?,
                    }
                    continue;
                }
                arrived = items.recv(), if takes_items => arrived.map(SizedItem::into_item),
                () = self.maintenance.due() => {
                    self.maintain(self.target.queue().is_empty()).await?;
                    continue;
                }
            };
            let Some(arrived) = arrived else {
                self.commit_all().await?;
                self.commit_empty().await?;
                return Ok(StreamEnd::Drained);
            };
            let is_last = matches!(arrived.item, Item::Scope(_));
            let is_start = matches!(arrived.item, Item::Start { .. });
            self.apply(arrived, &mut items, stop).await?;
            if let Some(table) = self.due_reset.take() {
                Box::pin(self.apply_serially(Item::Reset { table }, 0, stop)).await?;
                return Ok(StreamEnd::SchemaChanged);
            }
            if is_start && self.differs_from_start() || self.target.conflict_state().stale().is_invalidated() {
                self.complete_all().await?;
                return Ok(StreamEnd::SchemaChanged);
            }
            if is_start && self.needs_clearing() {
                self.prepare_tables(&mut items, stop).await?;
            }
            if is_last {
                return Ok(StreamEnd::SchemaChanged);
            }
            if self.maintenance.is_due() {
                self.maintain(self.target.queue().is_empty()).await?;
            }
        }
    }

    /// Whether the source task must send other data than it has begun to, which it learns from the next subscription: the values of
    /// generated columns, or digests instead of rows.
    fn differs_from_start(&self) -> bool {
        let progress = self.target.progress();
        progress.tables.iter().any(|table| !table.state.plain_columns.is_empty())
            || progress.copy.iter().any(CopyRow::is_compared)
    }

    fn needs_clearing(&self) -> bool {
        self.target.progress().copy.iter().any(|row| row.old_rows.needs_clearing())
    }

    /// Makes the tables ready for rows. Existing rows are removed only when the next item has arrived, which shows that the source
    /// task has passed its checks. Does nothing if the stream ends or is stopped before then.
    async fn prepare_tables(&mut self, items: &mut ItemReceiver, stop: &CancellationToken) -> Result<(), FlowError> {
        while self.needs_clearing() {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                next = items.peek() => match next {
                    Some(_) => break,
                    None => return Ok(()),
                },
                () = self.maintenance.due() => self.maintain(false).await?,
            }
        }
        self.target.clear_tables(stop).await?;
        self.find_row_event_tables().await?;
        self.swap_staged_tables().await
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

    async fn apply(
        &mut self,
        arrived: ReceivedItem,
        items: &mut ItemReceiver,
        stop: &CancellationToken,
    ) -> Result<(), FlowError> {
        let ReceivedItem { item, credit } = arrived;
        // The futures of rare cases are boxed, here and below, to keep this future small. It is copied for each transaction.
        match item {
            Item::Txn(part) => self.transaction(part, credit, items, stop).await,
            Item::Chunk(chunk) => Box::pin(self.chunk(chunk, credit, items)).await,
            other => Box::pin(self.apply_serially(other, credit, stop)).await,
        }
    }

    async fn apply_serially(&mut self, item: Item, credit: u64, stop: &CancellationToken) -> Result<(), FlowError> {
        self.commit_all().await?;
        self.credit += credit;
        if matches!(item, Item::Ddl(_) | Item::Scope(_)) {
            self.target.close_spare_connections().await?;
        }
        match item {
            Item::Table { id, table } => self.register_table(id, table).await?,
            Item::Start {
                executed,
                fingerprint,
                source_uuid,
                copy,
                catalog,
            } => {
                let first = Progress {
                    executed,
                    fingerprint,
                    source_uuid,
                    catalog,
                    ..Progress::default()
                };
                self.start(first, &copy).await?;
            }
            Item::Resync(step) => self.resync(&step).await?,
            Item::Reset { table } => self.reset(table).await?,
            Item::Ddl(ddl) => self.change_schema(&ddl, stop).await?,
            Item::Scope(change) => self.change_scope(&change).await?,
            Item::ReversePosition(applied) => self.target.conflict_state().set_reverse_position(Some(applied)),
            Item::Txn(_) | Item::Chunk(_) => {}
        }
        self.grant_credit();
        Ok(())
    }

    async fn register_table(&mut self, id: SchemaId, mut table: TableSchema) -> Result<(), FlowError> {
        if let Some(first) = &mut self.first_tables {
            self.grouper.set_table(id, table.on_target().into_owned());
            match id.0 as usize {
                at if at < first.len() => first[at] = table,
                at if at == first.len() => first.push(table),
                at => {
                    return Err(FlowError::out_of_order(
                        format!("table {at}"),
                        "tables numbered from 0 without a gap",
                    ));
                }
            }
            return Ok(());
        }
        if id.0 as usize > self.target.progress().tables.len() {
            return Err(FlowError::out_of_order(format!("table {}", id.0), "a table of the job"));
        }
        let known = self.target.progress().tables.get(id.0 as usize);
        // Keep the local state, because the source task is not notified when a staging table is swapped in.
        if let Some(known) = known {
            table.state = known.state.clone();
        }
        if known == Some(&table) {
            return Ok(());
        }
        if let Some(next) = known.and_then(|known| auto_increment::changed_value(known, &table)) {
            return Ok(self.target.table_manager().raise_counter(&table, next).await?);
        }
        self.grouper.set_table(id, table.on_target().into_owned());
        self.target.table_manager().register_table(id, &table).await?;
        self.find_row_event_tables().await
    }

    async fn start(&mut self, first: Progress, copy: &[CopyPlan]) -> Result<(), FlowError> {
        let Some(tables) = self.first_tables.take() else {
            return Err(FlowError::out_of_order("a start", "no start: the target has progress"));
        };
        let made = self.target.tables_created();
        let of = tables.len();
        let meter = self.report.meter();
        // Report progress while creating the tables. A job may have thousands of tables, and would otherwise look stalled during
        // this step.
        let seq = {
            let scope = Some(Box::new(self.job.spec.scope()));
            let mut starting = std::pin::pin!(self.target.start(Progress { tables, scope, ..first }, copy));
            loop {
                meter.set_activity(Some(format!("{} of {of} tables created", made.load(Ordering::Relaxed))));
                tokio::select! {
                    started = &mut starting => break started,
                    () = sleep(REPORT_TABLES_INTERVAL) => {}
                }
            }
        };
        meter.set_activity(None);
        let seq = seq?;
        if !self.needs_clearing() {
            self.find_row_event_tables().await?;
        }
        let first = self.target.progress();
        let meter = self.report.meter();
        meter.set_first_source(&first.source_uuid);
        meter.started(first.executed.gtids(), &first.copy);
        self.report_scope();
        self.report_commit(seq, &TransactionSet::default(), 0, 0, None);
        Ok(())
    }

    async fn resync(&mut self, step: &ResyncStep) -> Result<(), FlowError> {
        if self.target.conflict_state().stale().is_invalidated() {
            return Ok(());
        }
        self.commit_empty().await?;
        if let Some(acknowledged) = &step.acknowledged {
            self.target.resolver().follow_local_writes(self.job, acknowledged).await?;
            self.target.resolver().require_known_local_writes(step.chunk.table)?;
            self.read_local_writes().await?;
        }
        self.target.table_manager().prepare_row_events().await?;
        if let Some(answer) = self.comparer.apply(step, self.target).await? {
            self.report.answer(answer);
        }
        let written = match &step.content {
            StepContent::Rows { rows, .. } => rows.len() as u64,
            StepContent::Summary(_) | StepContent::Listing { .. } => 0,
        };
        self.report_copy(step.chunk.table);
        self.report_commit(self.target.progress().seq, &TransactionSet::default(), 0, written, None);
        Ok(())
    }

    async fn reset(&mut self, id: SchemaId) -> Result<(), FlowError> {
        self.commit_empty().await?;
        self.target.conflict_state().stale().forget(id);
        let at = self.target.committer().committed().copy_at(id)?;
        let was_compared = self.target.progress().copy[at].is_compared();
        let seq = self.target.table_manager().reset(id).await?;
        if !was_compared && self.target.committer().committed().resyncing(id).is_some() {
            // The source task learns from the next subscription that it must send digests.
            self.target.conflict_state().stale().invalidate();
        }
        self.report_copy(id);
        self.report_commit(seq, &TransactionSet::default(), 0, 0, None);
        Ok(())
    }

    async fn find_row_event_tables(&mut self) -> Result<(), FlowError> {
        self.target.table_manager().find_row_event_tables().await?;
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
    async fn refresh_policy(&mut self) -> Result<(), FlowError> {
        let were_needed = self.target.tables().needs_full_images();
        self.target.tables().set_policy(self.job.limits.conflict_policy());
        if self.target.tables().needs_full_images() && !were_needed {
            self.complete_all().await?;
            return Err(FlowError::Ended(
                "rows were arriving with minimal images, but the new conflict policy needs full images",
            ));
        }
        self.accept_minimal_images();
        Ok(())
    }

    /// Adds a transaction to the group. If the stream ends before the transaction's last part, the whole transaction is
    /// discarded.
    async fn transaction(
        &mut self,
        first: TxnPart,
        credit: u64,
        items: &mut ItemReceiver,
        stop: &CancellationToken,
    ) -> Result<(), FlowError> {
        self.grouper.set_limits(self.job.limits.group_limits());
        self.refresh_policy().await?;
        if let Some(acknowledged) = &first.acknowledged {
            Box::pin(self.target.resolver().follow_local_writes(self.job, acknowledged)).await?;
        }
        let is_whole = first.is_first && first.is_last;
        if self.target.queue().has_chunks() {
            if is_whole && first.changes.is_empty() {
                // This empty transaction is committed together with the next chunk, as if the transaction had arrived before all
                // chunks in flight.
                self.credit += credit;
                self.push(first)?;
                let group = self.grouper.take();
                self.defer_empty(group);
                return Ok(());
            }
            self.complete_all().await?;
        }
        self.split_group_before(&first).await?;
        if !is_whole {
            // Commit the work in flight first. This transaction may turn out to be large, and that work would not be polled while
            // the parts arrive.
            self.commit_all().await?;
        }
        self.credit += credit;
        self.push(first)?;
        while self.grouper.is_inside_transaction() {
            if self.grouper.is_full() {
                return Box::pin(self.large_transaction(items, stop)).await;
            }
            let Some(part) = self.next_part(items, stop).await? else {
                self.grouper.abandon();
                return Ok(());
            };
            self.push(part)?;
        }
        Ok(())
    }

    fn push(&mut self, mut part: TxnPart) -> Result<(), FlowError> {
        if self.first_tables.is_some() {
            return Err(FlowError::out_of_order(
                "a transaction",
                "the start of the stream, because the target has no saved progress",
            ));
        }
        if part.is_first == self.grouper.is_inside_transaction() {
            let found = format!("part of {} (first: {})", part.gtid, part.is_first);
            return Err(FlowError::out_of_order(found, "consecutive parts of one transaction"));
        }
        if self.target.committer().committed().is_skipped(&part.gtid) {
            // The skipped transaction still becomes part of progress, and its skip is recorded.
            part.changes.clear();
        }
        Ok(self.grouper.push(part)?)
    }

    /// Returns the next part of the current transaction; `None` if the stream ends, is stopped or resets a table first.
    async fn next_part(&mut self, items: &mut ItemReceiver, stop: &CancellationToken) -> Result<Option<TxnPart>, FlowError> {
        // Return flow-control credit early, which is safe because the group has its own size limit. Otherwise incompressible rows
        // could exhaust the flow-control window before they fill a group, and the next part would never arrive.
        self.grant_credit();
        loop {
            let arrived = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                arrived = items.recv() => arrived,
                () = self.maintenance.due() => {
                    self.maintain(false).await?;
                    continue;
                }
            };
            let Some(arrived) = arrived else { return Ok(None) };
            let ReceivedItem { item, credit } = arrived.into_item();
            self.credit += credit;
            return match item {
                Item::Txn(part) => Ok(Some(part)),
                Item::Reset { table } => {
                    self.due_reset = Some(table);
                    Ok(None)
                }
                other => Err(FlowError::out_of_order(other.kind(), "the next part of a transaction")),
            };
        }
    }

    /// Applies the current transaction part by part, in a single target transaction.
    async fn large_transaction(&mut self, items: &mut ItemReceiver, stop: &CancellationToken) -> Result<(), FlowError> {
        Box::pin(self.read_local_writes()).await?;
        self.target.large().begin().await?;
        let meter = self.report.meter();
        let mut rows = 0;
        let mut bytes = 0;
        loop {
            if self.grouper.is_part_full() && self.grouper.is_inside_transaction() {
                let part = self.grouper.take();
                rows += part.changes;
                bytes += part.bytes;
                let gtid = part.parts.last().map(|part| part.gtid.to_string());
                meter.written(&part, self.grouper.tables());
                self.target.large().submit(Arc::new(part)).await?;
                meter.set_large_transaction(gtid.map(|gtid| LargeTransaction { gtid, rows, bytes }));
                self.grant_credit();
            }
            if !self.grouper.is_inside_transaction() {
                let mut last = self.grouper.take();
                self.empty.join(&mut last);
                rows += last.changes;
                let last = Arc::new(last);
                let seq = self.target.large().commit(Arc::clone(&last)).await?;
                meter.set_large_transaction(None);
                self.report_group(seq, &last, rows);
                self.grant_credit();
                return Ok(());
            }
            let Some(part) = self.next_part(items, stop).await? else {
                meter.set_large_transaction(None);
                self.grouper.abandon();
                return Ok(self.target.large().abort().await?);
            };
            self.push(part)?;
            if self.maintenance.is_due() {
                self.maintain(false).await?;
            }
        }
    }

    /// Ends the current group if the transaction that begins with `first` cannot be added to that group.
    async fn split_group_before(&mut self, first: &TxnPart) -> Result<(), FlowError> {
        if self.grouper.accepts(first) {
            return Ok(());
        }
        if self.target.may_submit_groups() && self.target.queue().has_room() {
            return self.submit().await;
        }
        self.commit_all().await
    }

    /// Commits or submits the group if it is full or no further item is waiting.
    async fn submit_due(&mut self, items: &ItemReceiver) -> Result<(), FlowError> {
        if self.grouper.is_empty() {
            return Ok(());
        }
        if !(self.is_group_full() || self.grouper.is_full() && items.is_empty()) {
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
    async fn submit(&mut self) -> Result<(), FlowError> {
        if let Some(group) = self.take_group() {
            self.submit_work(Work::Group(group)).await?;
        }
        Ok(())
    }

    /// Submits work to the commit queue. The flow-control credit is returned immediately, so that the source keeps sending. The
    /// queue has its own memory limit.
    async fn submit_work(&mut self, work: Work) -> Result<(), FlowError> {
        let limits = &self.job.limits;
        self.target.queue_mut().set_limits(&limits.apply(), limits.in_flight_bytes());
        self.grant_credit();
        while !Box::pin(self.target.reserve_connection()).await? {
            self.complete_all().await?;
        }
        Ok(Box::pin(self.target.submit(work)).await?)
    }

    /// Commits the group. Nothing may be in flight.
    async fn commit(&mut self) -> Result<(), FlowError> {
        debug_assert!(!self.grouper.is_inside_transaction(), "half a transaction is never committed");
        if self.grouper.is_empty() {
            return Ok(());
        }
        if let Some(group) = self.take_group() {
            Box::pin(self.read_local_writes()).await?;
            let seq = Box::pin(self.target.apply_group(&group)).await?;
            self.report_group(seq, &group, group.changes);
            self.grant_credit();
        }
        Ok(())
    }

    /// Waits until the target's local writes have been read from its binlog. The commit must catch up with that binlog again
    /// while it holds row locks, and reading ahead here keeps that second wait short.
    async fn read_local_writes(&mut self) -> Result<(), FlowError> {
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
    fn defer_empty(&mut self, group: Group) {
        self.report.meter().record_empty(count(group.transactions), &group.added);
        self.empty.add(group);
        self.grant_credit();
    }

    /// Commits the progress of empty transactions. Nothing may be in flight.
    async fn commit_empty(&mut self) -> Result<(), FlowError> {
        if let Some(group) = self.empty.take() {
            let seq = Box::pin(self.target.apply_group(&group)).await?;
            self.report_commit(seq, &TransactionSet::default(), 0, 0, Some(&group.position));
            self.grant_credit();
        }
        Ok(())
    }

    /// Commits everything that has been received.
    async fn commit_all(&mut self) -> Result<(), FlowError> {
        self.complete_all().await?;
        self.commit().await
    }

    /// Waits until all work in flight is committed.
    async fn complete_all(&mut self) -> Result<(), FlowError> {
        while !self.target.queue().is_empty() {
            tokio::select! {
                () = self.target.queue_mut().ended() => self.completed().await?,
                () = self.maintenance.due() => self.maintain(false).await?,
            }
        }
        Ok(())
    }

    /// Reports the submitted groups and chunks that the target has finished committing.
    async fn completed(&mut self) -> Result<(), FlowError> {
        for completed in Box::pin(self.target.completed()).await? {
            match &completed.work {
                Work::Group(group) => self.report_group(completed.seq, group, group.changes),
                Work::Chunks(chunks, _) => chunks.iter().for_each(|chunk| self.report_chunk(completed.seq, chunk)),
            }
            self.grant_credit();
        }
        Ok(())
    }

    /// Submits a chunk for parallel execution. The chunk is applied serially instead if it completes a staging table or may not
    /// run in parallel, for example because recent chunks failed.
    async fn chunk(&mut self, chunk: Chunk, credit: u64, items: &mut ItemReceiver) -> Result<(), FlowError> {
        if !self.target.queue().has_chunks() {
            self.commit_all().await?;
        }
        self.credit += credit;
        self.refresh_policy().await?;
        let ends_staging = chunk.is_last && self.target.committer().committed().table(chunk.table)?.state.is_staged;
        if !ends_staging && self.target.may_submit_chunk(self.empty.group()) {
            let chunks = self.with_following_chunks(chunk, items).await?;
            let work = Work::Chunks(chunks, self.empty.take());
            return self.submit_work(work).await;
        }
        self.complete_all().await?;
        // Empty transactions are committed before the chunk; `CommitQueue::apply_serially` explains why.
        self.commit_empty().await?;
        let seq = self.target.apply_chunk(&chunk).await?;
        if ends_staging {
            self.swap_staged_tables().await?;
        }
        self.report_chunk(seq.max(self.target.progress().seq), &chunk);
        self.grant_credit();
        Ok(())
    }

    /// Returns the chunk together with the small chunks that are waiting behind it, if it is small itself.
    async fn with_following_chunks(&mut self, first: Chunk, items: &mut ItemReceiver) -> Result<Vec<Chunk>, FlowError> {
        if !self.is_batchable(&first) {
            return Ok(vec![first]);
        }
        // Further chunks arrive while the previous batch is committed. Waiting for a large chunk would idle the other connections.
        if self.target.queue().weight() <= BATCH_BYTES_MAX {
            self.complete_all().await?;
        }
        let mut bytes = chunk_rows::weight(&first);
        let mut chunks = vec![first];
        while chunks.len() < TABLES_PER_BATCH && bytes <= BATCH_BYTES_MAX - SMALL_CHUNK_BYTES {
            let next = items.try_recv_if(|next| matches!(&next.item, Item::Chunk(chunk) if self.is_batchable(chunk)));
            let Some(ReceivedItem {
                item: Item::Chunk(chunk),
                credit,
            }) = next.map(SizedItem::into_item)
            else {
                break;
            };
            self.credit += credit;
            bytes += chunk_rows::weight(&chunk);
            chunks.push(chunk);
        }
        Ok(chunks)
    }

    /// Only a table's last chunk qualifies, so that a batch has no table twice.
    fn is_batchable(&self, chunk: &Chunk) -> bool {
        let table = self.target.progress().tables.get(chunk.table.0 as usize);
        chunk.is_last && table.is_some_and(|table| !table.state.is_staged) && chunk_rows::weight(chunk) <= SMALL_CHUNK_BYTES
    }

    /// Replaces live tables with their completed staging tables. Nothing may be in flight.
    async fn swap_staged_tables(&mut self) -> Result<(), FlowError> {
        loop {
            let progress = self.target.progress();
            let is_done = |table: &TableSchema| progress.copy.iter().any(|row| row.is_done && row.table == table.name);
            let Some(at) = progress
                .tables
                .iter()
                .position(|table| table.state.is_staged && is_done(table))
            else {
                return Ok(());
            };
            let mut table = progress.tables[at].clone();
            let mut edit = ProgressEdit::new(progress);
            let live = table.target_name().clone();
            table.state.is_staged = false;
            table.state.foreign_indexes.clear();
            edit.tables.set(&progress.tables, Some(at), table);
            self.target.close_spare_connections().await?;
            let owner = self.target.committer().owner();
            let meta = owner.meta().clone();
            let mut session = owner.connect_for_schema_change().await?;
            self.with_heartbeats(Box::pin(staging::swap(&mut session, &meta, &live)))
                .await??;
            let committer = self.target.committer();
            let mut next = committer.committed().next();
            next.edit = Some(Box::new(edit));
            committer.commit(&[], next, 0).await?;
            committer.owner().close_session(session).await?;
            self.refresh_tables(&[at]).await?;
            info!(table = %live, "the new copy has replaced the table");
        }
    }

    /// Loads the new definitions of the tables at these indexes, and forgets the tables that left the job.
    async fn refresh_tables(&mut self, changed: &[usize]) -> Result<(), FlowError> {
        let tables = &self.target.progress().tables;
        self.grouper.truncate_tables(tables.len());
        for (id, table) in (0..)
            .map(SchemaId)
            .zip(tables)
            .filter(|(id, _)| changed.contains(&(id.0 as usize)))
        {
            self.grouper.set_table(id, table.on_target().into_owned());
        }
        self.target.table_manager().refresh_tables(changed).await?;
        self.accept_minimal_images();
        Ok(())
    }

    /// Commits a finished index build, or starts the build for the next table.
    async fn build_pending_indexes(&mut self) -> Result<(), FlowError> {
        self.commit_all().await?;
        self.target.close_spare_connections().await?;
        let indexed = self.target.build_pending_indexes().await?;
        self.report_indexed(indexed);
        Ok(())
    }

    /// Runs a schema change, commits it, and lets the source continue.
    async fn change_schema(&mut self, ddl: &Ddl, stop: &CancellationToken) -> Result<(), FlowError> {
        self.commit_empty().await?;
        self.build_indexes(&|row| ddl.needs_indexes(row)).await?;
        // Read the policy from this stream's job definition, which may have changed since the target was acquired.
        let sink = self.job.spec.require_mysql("on_ddl").map_err(Error::unsuitable)?;
        let action = if ddl.is_preparatory() {
            DdlAction::Apply
        } else {
            sink.on_ddl.action(ddl.kind)
        };
        let (seq, tables) = match action {
            _ if self.target.is_looped_back(&ddl.origin) => self.run_schema_change(ddl, DdlMode::Returning, None).await?,
            _ if self.target.committer().committed().is_skipped(&ddl.gtid) => self.skip_schema_change(ddl).await?,
            DdlAction::Skip => self.run_schema_change(ddl, DdlMode::Skip, None).await?,
            DdlAction::Apply => self.run_schema_change(ddl, DdlMode::Apply, None).await?,
            DdlAction::Pause => {
                self.run_schema_change(ddl, DdlMode::Apply, Some(ApprovalReason::Policy))
                    .await?
            }
        };
        info!(gtid = %ddl.gtid, seq = seq.0, "schema changed");
        self.target.clear_tables(stop).await?;
        self.target.conflict_state().forget_tables();
        self.refresh_tables(&tables.changed().map(|(at, _)| at).collect::<Vec<_>>())
            .await?;
        self.report.meter().set_activity(None);
        self.report.meter().schema_changed(&ddl.gtid);
        let mut added = TransactionSet::default();
        if self.target.progress().executed.contains(&ddl.gtid) {
            added.add(&ddl.gtid);
        }
        self.report.meter().started(&added, &self.target.progress().copy);
        let position = self.target.progress().position.clone();
        self.report_commit(
            self.target.progress().seq,
            &added,
            usize::from(!ddl.has_rows()),
            0,
            Some(&position),
        );
        if !stop.is_cancelled() {
            self.report.resume(Resumption::new(self.target.progress(), tables));
        }
        Ok(())
    }

    /// Commits a change to the set of replicated tables. The stream ends after this item.
    async fn change_scope(&mut self, change: &ScopeChange) -> Result<(), FlowError> {
        self.commit_empty().await?;
        // Tables that leave the job get their deferred indexes now, because nothing would build them later. A table that is
        // copied again gets its indexes after the new copy, unless the index build is already due. The stale rows of an abandoned
        // table may violate its unique keys.
        let is_needed = |row: &CopyRow| {
            change.leaving.contains(&row.table) && !change.abandons(&row.table) || row.is_done && change.affects(&row.table)
        };
        self.build_indexes(&is_needed).await?;
        self.report.meter().set_activity(Some("preparing the tables".into()));
        let seq = self.target.change_scope(change).await?;
        self.report.meter().set_activity(None);
        self.report
            .meter()
            .started(&TransactionSet::default(), &self.target.progress().copy);
        self.report_scope();
        self.report_commit(seq, &TransactionSet::default(), 0, 0, None);
        Ok(())
    }

    fn report_scope(&self) {
        self.report.meter().scope(self.target.progress().scope.as_deref());
    }

    /// Waits until all indexes have been built for the tables that `is_needed` selects.
    async fn build_indexes(&mut self, is_needed: &(dyn Fn(&CopyRow) -> bool + Sync)) -> Result<(), FlowError> {
        while let Some(mut build) = self.target.build_before(is_needed).await? {
            self.with_heartbeats(build.ended()).await?;
            let indexed = build.commit(self.target.committer()).await?;
            self.report_indexed(indexed);
        }
        Ok(())
    }

    /// Skips a schema change at an operator's request. If later rows could not be applied without it, the job pauses instead.
    async fn skip_schema_change(&mut self, ddl: &Ddl) -> Result<(Seq, ListEdit<TableSchema>), FlowError> {
        let reason = match ddl_without_effect(ddl, &self.target.progress().tables) {
            Ok(left) => {
                info!(gtid = %ddl.gtid, "a schema change was skipped");
                return self.run_schema_change(&left, DdlMode::Skip, None).await;
            }
            Err(reason) => reason,
        };
        let refused = |reason| Error::NotSkippable {
            gtid: ddl.gtid.to_string(),
            statement: ddl.excerpt(),
            reason,
        };
        let outcome = self.run_schema_change(ddl, DdlMode::Apply, Some(ApprovalReason::Skip)).await;
        match outcome.as_ref().err().and_then(FlowError::database_error) {
            Some(Error::DdlWaits { .. }) => Err(refused(reason.into()).into()),
            Some(Error::DdlFailed { reason: answer, .. }) => {
                Err(refused(redactable!("{reason}, and the target returned {}", answer)).into())
            }
            _ => outcome,
        }
    }

    async fn run_schema_change(
        &mut self,
        ddl: &Ddl,
        mode: DdlMode,
        approval: Option<ApprovalReason>,
    ) -> Result<(Seq, ListEdit<TableSchema>), FlowError> {
        self.report.meter().start_statement(ddl.headline());
        let request = DdlRequest {
            mode,
            approval,
            restarts: self.job.restarts,
            is_paired: self.target.conflict_state().is_paired(),
        };
        let mut run = Box::pin(DdlRun::begin(
            ddl,
            request,
            self.job.spec.scope().selector(),
            self.target.tables().protected().clone(),
            self.target.committer(),
        ))
        .await?;
        let mut outcome = self.with_heartbeats(run.plan()).await?;
        if outcome.is_ok() {
            run.record_intent(self.target.committer()).await?;
            outcome = self.with_heartbeats(run.run()).await?;
        }
        if let Err(error) = outcome {
            run.record_failure(&error, self.target.committer()).await?;
            return Err(error.into());
        }
        Ok(run.commit(self.target.committer()).await?)
    }

    /// Waits for `work`, which runs on a separate session and may take hours. Meanwhile, keeps the owner's other sessions alive
    /// and sends heartbeats.
    async fn with_heartbeats<T>(&mut self, work: impl Future<Output = T>) -> Result<T, FlowError> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                () = self.maintenance.due() => self.maintain(false).await?,
            }
        }
    }

    /// Runs the periodic maintenance that is due. `is_between` means that nothing is in flight and no transaction is open.
    async fn maintain(&mut self, is_between: bool) -> Result<(), FlowError> {
        if is_between && self.empty.are_due() {
            self.commit_empty().await?;
        }
        Ok(Box::pin(self.maintenance.run(self.target, self.report.meter(), is_between)).await?)
    }

    fn grant_credit(&mut self) {
        self.report.grant_credit(std::mem::take(&mut self.credit));
    }

    fn report_group(&mut self, seq: Seq, group: &Group, rows: u64) {
        self.report.meter().written(group, self.grouper.tables());
        self.report_commit(seq, &group.added, count(group.transactions), rows, Some(&group.position));
    }

    fn report_chunk(&mut self, seq: Seq, chunk: &Chunk) {
        self.report_copy(chunk.table);
        self.report_commit(seq, &TransactionSet::default(), 0, chunk.rows.len() as u64, None);
    }

    fn report_copy(&self, id: SchemaId) {
        let progress = self.target.progress();
        let table = progress.tables.get(id.0 as usize);
        let row = table.and_then(|table| progress.copy.iter().find(|row| row.table == table.name));
        row.into_iter().for_each(|row| self.report.meter().copied(row));
    }

    fn report_indexed(&mut self, table: Option<CopyRow>) {
        if let Some(row) = table {
            self.report.meter().copied(&row);
            self.report_commit(self.target.progress().seq, &TransactionSet::default(), 0, 0, None);
        }
    }

    fn report_commit(
        &mut self,
        seq: Seq,
        added: &TransactionSet,
        transactions: usize,
        rows: u64,
        position: Option<&BinlogPosition>,
    ) {
        self.report.meter().conflicts(self.target.conflicts());
        self.report.meter().committed(Committed {
            seq,
            added,
            durable: &self.target.progress().executed,
            transactions,
            rows,
            position,
        });
        self.maintenance.committed();
    }
}

fn count(transactions: u64) -> usize {
    usize::try_from(transactions).unwrap_or(usize::MAX)
}
