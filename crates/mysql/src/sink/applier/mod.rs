//! Applies the items of one stream to the target, in their order.
//!
//! `interface` creates one for each stream (`peer_flow::sink`). While the applier keeps up with the source, each transaction is committed
//! as soon as it arrives, without a timer. When the applier falls behind, waiting transactions are merged into groups. Both
//! groups and copy chunks execute in parallel and commit in order. A large transaction is applied in parts inside one target
//! transaction. Any other item waits until all earlier work is committed. Work that is uncommitted when the stream ends is
//! dropped, and the next stream sends it again.

mod chunks;
mod comparer;
mod maintenance;
mod pipeline;
mod schema_changes;
mod transactions;

use std::sync::atomic::Ordering;
use std::time::Duration;

use peer_flow::error::FlowError;
use peer_flow::sink::{ApplyJob, ItemReceiver, ReceivedItem, Sink, SinkReporter, StreamEnd};
use peer_replication::stream::{CopyPlan, CopyRow, Item, Progress, TransactionSet};
use peer_schema::row::auto_increment;
use peer_schema::table::{SchemaId, SourceTable};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::sink::applier::comparer::Comparer;
use crate::sink::applier::pipeline::{ApplyEvent, ApplyPipeline};
use crate::sink::start_over::StreamHalt;
use crate::sink::tables::events;
use crate::sink::target::{Target, TargetEvent};

/// Interval between progress reports while the tables of a new job are being created.
const REPORT_TABLES_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Applier<'a> {
    pipeline: ApplyPipeline<'a>,
    /// The tables announced before the start of a new job; `None` if the target already has progress.
    first_tables: Option<Vec<SourceTable>>,
    comparer: Comparer,
}

impl<'a> Applier<'a> {
    /// Creates an applier for a stream that starts at the target's progress.
    pub(crate) fn new(target: &'a mut Target, job: &'a ApplyJob, report: &'a SinkReporter) -> Self {
        Self {
            first_tables: target.progress().is_fresh().then(Vec::new),
            comparer: Comparer::new(target.committer_ref().owner_ref().database().clone()),
            pipeline: ApplyPipeline::new(target, job, report),
        }
    }

    /// Applies items until the stream ends, the target fails or `stop` is cancelled. A commit in progress is completed.
    pub(crate) async fn run(mut self, mut items: ItemReceiver, stop: &CancellationToken) -> Result<StreamEnd, StreamHalt> {
        let job = self.pipeline.job();
        self.pipeline.target().tables().set_policy(job.limits.conflict_policy());
        self.pipeline.target().table_manager().check_lost_rows(job).await?;
        self.pipeline.target().table_manager().check_events(job).await?;
        self.pipeline.report_scope();
        Box::pin(self.pipeline.target().online_changes().resume(job.event_count)).await?;
        // An earlier stream or a crashed owner may not have finished emptying or recreating tables.
        self.prepare_tables(&mut items, stop).await?;
        loop {
            if self.pipeline.job().ends_with_copy(self.pipeline.progress()) && self.pipeline.progress().is_copied() {
                return Err(FlowError::Completed.into());
            }
            if self.pipeline.maintenance().is_resync_due() {
                Box::pin(schema_changes::resync_detached_children(&mut self.pipeline)).await?;
                return Ok(StreamEnd::SchemaChanged);
            }
            let has_caught_up = items.is_empty() && !items.is_closed();
            self.pipeline.submit_due(&items).await?;
            if has_caught_up && self.pipeline.target().has_online_work() && !stop.is_cancelled() {
                Box::pin(schema_changes::advance_online_changes(&mut self.pipeline)).await?;
                continue;
            }
            let received = match self.pipeline.next_event(&mut items, stop).await {
                ApplyEvent::Item(Some(received)) => received,
                ApplyEvent::Item(None) => {
                    self.pipeline.commit_all().await?;
                    self.pipeline.commit_empty().await?;
                    return Ok(StreamEnd::Drained);
                }
                ApplyEvent::Stopped => {
                    // The next stream resends the transactions that are still in the group.
                    self.pipeline.complete_all().await?;
                    self.pipeline.commit_empty().await?;
                    return Ok(StreamEnd::Stopped);
                }
                ApplyEvent::Target(TargetEvent::Completed) => {
                    self.pipeline.completed().await?;
                    continue;
                }
                ApplyEvent::Target(TargetEvent::IndexDue) => {
                    chunks::build_pending_indexes(&mut self.pipeline).await?;
                    continue;
                }
                ApplyEvent::MaintenanceDue => {
                    self.pipeline.maintain(self.pipeline.queue().is_empty()).await?;
                    continue;
                }
            };
            let is_last = matches!(received.item, Item::Scope(_));
            let is_start = matches!(received.item, Item::Start { .. });
            if let Some(table) = self.apply(received, &mut items, stop).await? {
                Box::pin(self.apply_serially(Item::Reset { table }, 0, stop)).await?;
                return Ok(StreamEnd::SchemaChanged);
            }
            if is_start && self.differs_from_start() || self.pipeline.target().conflict_state().stale().is_invalidated() {
                self.pipeline.complete_all().await?;
                return Ok(StreamEnd::SchemaChanged);
            }
            if is_start && self.needs_clearing() {
                self.prepare_tables(&mut items, stop).await?;
            }
            if is_last {
                return Ok(StreamEnd::SchemaChanged);
            }
            if self.pipeline.maintenance().is_due() {
                self.pipeline.maintain(self.pipeline.queue().is_empty()).await?;
            }
        }
    }

    /// Whether the source task must send other data than it has begun to, which it learns from the next subscription: the values of
    /// generated columns, or digests instead of rows.
    fn differs_from_start(&self) -> bool {
        let progress = self.pipeline.progress();
        progress.tables.iter().any(|table| !table.state.plain_columns.is_empty())
            || progress.copy.iter().any(CopyRow::is_compared)
    }

    fn needs_clearing(&self) -> bool {
        self.pipeline.progress().copy.iter().any(|row| row.old_rows.needs_clearing())
    }

    /// Makes the tables ready for rows. Existing rows are removed only when the next item has arrived, which shows that the source
    /// task has passed its checks. Does nothing if the stream ends or is stopped before then.
    async fn prepare_tables(&mut self, items: &mut ItemReceiver, stop: &CancellationToken) -> Result<(), StreamHalt> {
        while self.needs_clearing() {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                next = items.peek() => match next {
                    Some(_) => break,
                    None => return Ok(()),
                },
                () = self.pipeline.maintenance().due() => self.pipeline.maintain(false).await?,
            }
        }
        self.pipeline.target().clear_tables(stop).await?;
        self.pipeline.find_row_event_tables().await?;
        chunks::swap_staged_tables(&mut self.pipeline).await
    }

    /// Applies one item. Returns the table whose reset has interrupted a transaction, if any.
    async fn apply(
        &mut self,
        received: ReceivedItem,
        items: &mut ItemReceiver,
        stop: &CancellationToken,
    ) -> Result<Option<SchemaId>, StreamHalt> {
        let ReceivedItem { item, credit } = received;
        // The futures of rare cases are boxed, here and in the submodules, to keep this future small. It is copied for each
        // transaction.
        match item {
            Item::Txn(_) if self.first_tables.is_some() => {
                return Err(FlowError::out_of_order(
                    "a transaction",
                    "the start of the stream, because the target has no saved progress",
                )
                .into());
            }
            Item::Txn(part) => return transactions::apply(&mut self.pipeline, part, credit, items, stop).await,
            Item::Chunk(chunk) => Box::pin(chunks::apply(&mut self.pipeline, chunk, credit, items)).await?,
            other => Box::pin(self.apply_serially(other, credit, stop)).await?,
        }
        Ok(None)
    }

    async fn apply_serially(&mut self, item: Item, credit: u64, stop: &CancellationToken) -> Result<(), StreamHalt> {
        self.pipeline.commit_all().await?;
        self.pipeline.add_credit(credit);
        if matches!(item, Item::Ddl(_) | Item::Scope(_)) {
            self.pipeline.target().close_spare_connections().await?;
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
            Item::Resync(step) => chunks::resync(&mut self.pipeline, &mut self.comparer, &step).await?,
            Item::Reset { table } => chunks::reset(&mut self.pipeline, table).await?,
            Item::Ddl(ddl) => schema_changes::change_schema(&mut self.pipeline, &ddl, stop).await?,
            Item::Scope(change) => schema_changes::change_scope(&mut self.pipeline, &change).await?,
            Item::ReversePosition(applied) => self.pipeline.target().conflict_state().set_reverse_position(Some(applied)),
            Item::Txn(_) | Item::Chunk(_) => {}
        }
        self.pipeline.grant_credit();
        Ok(())
    }

    async fn register_table(&mut self, id: SchemaId, mut table: SourceTable) -> Result<(), StreamHalt> {
        if let Some(first) = &mut self.first_tables {
            self.pipeline.grouper().set_table(id, table.on_target());
            match id.0 as usize {
                at if at < first.len() => first[at] = table,
                at if at == first.len() => first.push(table),
                at => {
                    return Err(FlowError::out_of_order(format!("table {at}"), "tables numbered from 0 without a gap").into());
                }
            }
            return Ok(());
        }
        if id.0 as usize > self.pipeline.progress().tables.len() {
            return Err(FlowError::out_of_order(format!("table {}", id.0), "a table of the job").into());
        }
        let known = self.pipeline.progress().tables.get(id.0 as usize);
        // Keep the local state, because the source task is not notified when a staging table is swapped in.
        if let Some(known) = known {
            table.state = known.state.clone();
        }
        if known == Some(&table) {
            return Ok(());
        }
        if let Some(next) = known.and_then(|known| auto_increment::changed_value(known, &table)) {
            self.pipeline.target().online_changes().interrupt_counts().await?;
            return Ok(self.pipeline.target().table_manager().raise_counter(&table, next).await?);
        }
        self.pipeline.grouper().set_table(id, table.on_target());
        self.pipeline.target().table_manager().register_table(id, &table).await?;
        self.pipeline.find_row_event_tables().await
    }

    async fn start(&mut self, first: Progress, copy: &[CopyPlan]) -> Result<(), StreamHalt> {
        let Some(tables) = self.first_tables.take() else {
            return Err(FlowError::out_of_order("a start", "no start: the target has progress").into());
        };
        let job = self.pipeline.job();
        events::require_none(self.pipeline.target().committer().owner(), &job.spec, &tables).await?;
        let created = self.pipeline.target().tables_created();
        let total = tables.len();
        let meter = self.pipeline.meter();
        // Report progress while creating the tables. A job may have thousands of tables, and would otherwise look stalled during
        // this step.
        let started = {
            let scope = Some(Box::new(self.pipeline.job().spec.scope()));
            let mut starting = std::pin::pin!(self.pipeline.target().start(Progress { tables, scope, ..first }, copy));
            loop {
                meter.set_activity(Some(format!("{} of {total} tables created", created.load(Ordering::Relaxed))));
                tokio::select! {
                    started = &mut starting => break started,
                    () = sleep(REPORT_TABLES_INTERVAL) => {}
                }
            }
        };
        meter.set_activity(None);
        started?;
        if !self.needs_clearing() {
            self.pipeline.find_row_event_tables().await?;
        }
        let first = self.pipeline.progress();
        let meter = self.pipeline.meter();
        meter.set_first_source(&first.source_uuid);
        meter.started(first.executed.gtids(), &first.copy);
        self.pipeline.report_scope();
        self.pipeline.report_commit(&TransactionSet::default(), 0, 0, None);
        Ok(())
    }
}
