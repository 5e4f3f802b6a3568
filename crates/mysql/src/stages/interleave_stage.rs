//! The loop around the interleaver: takes the reader's events and the copy's rows, and emits one sequence of items.
//!
//! Its inputs are `pump`, `chunk_tasks` and the source's heartbeat, and its output goes to the sender. It reports its position at
//! each heartbeat. It makes no decisions: the interleaver owns the order and the state of each chunk, and `chunk_tasks` owns the
//! connections that read them. It ends only with an error; `source_flow` stops it by dropping it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use crate::source::session::SpareSession;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use peer_flow::answer_queue::take_all;
use peer_flow::byte_channel::{ByteReceiver, ByteSender};
use peer_flow::error::FlowError;
use peer_flow::source::{CopySeries, InterleaveView, Outgoing, SourceHeartbeat};
use peer_replication::copy::CopyTable;
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, PreparedWait, SourcePhase, Task};
use peer_replication::resync::{HeldChunks, ResyncAction};
use peer_replication::scope::JobScope;
use peer_replication::stream::{
    BinlogPosition, Catalog, GapDetector, Item, ReaderEvent, ResyncAnswer, ResyncStep, TransactionSet, is_at_or_after,
};
use peer_schema::table::SourceTable;
use tokio::sync::watch;

use crate::connector::Database;
use crate::connector::credentials;
use crate::error::Error;
use crate::source::binlog::delivery::Urgency;
use crate::stages::chunk_tasks::ChunkTasks;
use crate::stages::ddl_item;
use crate::stages::ddl_resolution::DdlResolver;
use crate::stages::image_minimizer::ImageMinimizer;
use crate::stages::interleaver::{Interleaver, bad_row};
use crate::stages::projector::Projector;
use crate::stages::scope_lookup::{AwaitedBacklog, ScopeLookup};

pub struct InterleaveArgs {
    /// Determines the order of the sequence.
    pub interleaver: Interleaver,
    /// Maps and filters items for the target.
    pub projector: Projector,
    /// The chunks that are being compared with the target.
    pub held: HeldChunks,
    /// The sink's answers for those chunks. The stage removes the answers that it has read.
    pub answers: watch::Sender<Vec<ResyncAnswer>>,
    /// Reduces changes to the row images that the sink requested.
    pub minimal: ImageMinimizer,
    pub tasks: ChunkTasks,
    pub series: CopySeries,
    /// Batches of events from `pump`.
    pub events: ByteReceiver<Vec<ReaderEvent>>,
    pub heartbeats: watch::Receiver<SourceHeartbeat>,
    /// Prepared transactions that wait for their XA COMMIT, for `actors::source::heartbeat`.
    pub prepared: watch::Sender<TransactionSet>,
    pub out: ByteSender<Outgoing>,
    /// True while the sink has paused the copy because the stream is lagging. Pausing cannot block the stream, which waits only
    /// for chunks that are already open.
    pub copy_held: watch::Receiver<bool>,
    pub view: watch::Sender<InterleaveView>,
    /// The job, whose rules decide whether newly created tables are replicated.
    pub spec: JobSpec,
    pub source: Database,
    pub spare_session: SpareSession,
    pub source_uuid: String,
    /// The position that the stream must reach before any chunk is opened. Before this position, the stream may contain commits
    /// of XA transactions that were prepared before the start. Every later snapshot already includes their rows
    /// (docs/algorithms/xa.md#start). `None` if there were no such transactions.
    pub copy_from: Option<BinlogPosition>,
    pub catalog: Catalog,
    /// Transactions that must be merged before the scope may change.
    pub unfinished: TransactionSet,
    /// Set while the copy is unfinished.
    pub urgency: Urgency,
    pub tables: Arc<Vec<SourceTable>>,
    /// The job's new scope, which ends this stream; `None` while the job still selects the same tables as `spec`.
    pub next_scope: watch::Receiver<Option<Box<JobScope>>>,
}

/// Runs the stage until something fails.
///
/// # Errors
/// Always returns the error that ended the stage.
pub async fn run(args: InterleaveArgs) -> Result<Infallible, FlowError> {
    let stage = InterleaveStage {
        args,
        pending: VecDeque::new(),
        is_over: false,
        lookup: None,
        awaits_lookup: false,
        found: None,
        backlog: None,
        reported_wait: None,
        gap: GapDetector::default(),
        is_idle: None,
    };
    stage.run().await
}

struct InterleaveStage {
    args: InterleaveArgs,
    /// The rest of the last batch of events, while a scan holds the stream.
    pending: VecDeque<ReaderEvent>,
    /// The stream ended with a schema change or a change of scope. Only heartbeats follow until the sink resumes the stream or
    /// subscribes again.
    is_over: bool,
    /// The running lookup for a change of scope; `None` if the scope is unchanged or the lookup has finished.
    lookup: Option<BoxFuture<'static, Result<ScopeLookup, Error>>>,
    /// Whether new transactions must wait until the scope lookup is done. This is set in a new stream, and when a table is to be
    /// copied again, because the table's next change may not match the target. It is also set when the previous lookup expired during
    /// a long transaction.
    awaits_lookup: bool,
    /// The result of a finished scope lookup. It is applied once the open transaction has ended.
    found: Option<ScopeLookup>,
    /// What the change of scope waits for; `None` until its first lookup has finished.
    backlog: Option<AwaitedBacklog>,
    /// The prepared transactions as last reported to the sink.
    reported_wait: Option<PreparedWait>,
    gap: GapDetector,
    /// Whether the stream has been idle since the last heartbeat, meaning that every event only repeated the current binlog
    /// position. `None` if there were no events.
    is_idle: Option<bool>,
}

impl InterleaveStage {
    async fn run(mut self) -> Result<Infallible, FlowError> {
        let mut items = Vec::new();
        let mut answers = self.args.answers.subscribe();
        self.follow_scope(true);
        loop {
            // A finished lookup or the end of a scan may have made the change of scope possible, and no event need follow.
            if self.found.is_some() {
                self.end_with_scope(&mut items).await?;
                self.emit(&mut items).await?;
            }
            let waits = self.awaits_lookup && self.may_change_scope();
            let takes_events = !self.is_over && !waits && !self.holds_stream();
            let takes_pieces = !self.args.held.is_full();
            tokio::select! {
                refilled = refill(&mut self.pending, &mut self.args.events), if takes_events => {
                    refilled?;
                    while !self.is_over
                        && !self.holds_stream()
                        && let Some(mut event) = self.pending.pop_front()
                    {
                        self.inspect(&mut event).await?;
                        self.args.interleaver.push(event, &mut items).await?;
                        if let Some(part) = self.args.interleaver.take_looped_back() {
                            Box::pin(self.apply_to_held(Item::Txn(part))).await?;
                        }
                        self.complete(&mut items).await?;
                        // Skip `end_with_scope` and `emit` when they have nothing to do, because their futures are large and most
                        // events need neither.
                        if self.found.is_some() {
                            self.end_with_scope(&mut items).await?;
                        }
                        self.advance(&mut items)?;
                        if !items.is_empty() {
                            self.emit(&mut items).await?;
                        }
                        if !self.is_over && self.args.interleaver.is_at_boundary() && answers.has_changed().unwrap_or(false) {
                            answers.mark_unchanged();
                            Box::pin(self.take_answers(&mut items)).await?;
                        }
                    }
                    self.publish_prepared();
                }
                done = self.args.tasks.next(self.args.interleaver.copy(), takes_pieces), if !self.is_over && !self.args.tasks.is_idle() => {
                    if let Some((table, outcome)) = done? {
                        self.args.interleaver.accept_read_outcome(table, outcome);
                    }
                    self.advance(&mut items)?;
                    self.emit(&mut items).await?;
                }
                Ok(()) = answers.changed(), if !self.is_over && self.args.interleaver.is_at_boundary() => {
                    self.take_answers(&mut items).await?;
                }
                Ok(()) = self.args.next_scope.changed(), if !self.is_over => {
                    self.backlog = None;
                    self.follow_scope(false);
                }
                found = await_lookup(&mut self.lookup), if !self.is_over => {
                    self.found = Some(found?);
                }
                changed = self.args.heartbeats.changed() => {
                    changed.map_err(|_| FlowError::Ended("the source's clock was read"))?;
                    self.advance(&mut items)?;
                    self.emit(&mut items).await?;
                    self.release_unused();
                    self.report().await?;
                    self.check_gap()?;
                }
            }
        }
    }

    /// Gives up what a job needs only while it copies or has changes.
    fn release_unused(&mut self) {
        self.args.interleaver.close_idle_session();
        self.args.projector.close_idle_session();
        if self.args.interleaver.copy().is_done() {
            self.args.tasks.close_idle();
            self.args.urgency.set(false);
        }
    }

    fn holds_stream(&self) -> bool {
        self.args.interleaver.is_at_boundary() && self.args.interleaver.copy().holds_stream()
    }

    async fn inspect(&mut self, event: &mut ReaderEvent) -> Result<(), Error> {
        let is_idle = matches!(event, ReaderEvent::Position { position } if position == self.args.interleaver.position());
        self.is_idle = Some(is_idle && self.is_idle != Some(false));
        match event {
            ReaderEvent::Ddl(ddl) => Box::pin(ddl_item::authenticate_origin(ddl, &self.args.source, &self.args.spec)).await,
            _ => Ok(()),
        }
    }

    /// Fails if the stream has missed transactions. The next stream diagnoses the cause.
    fn check_gap(&mut self) -> Result<(), Error> {
        let is_idle = self.is_idle.take() == Some(true) && !self.holds_stream();
        let executed = &self.args.heartbeats.borrow().executed;
        let read = self.args.interleaver.processed().gtids();
        match self.gap.observe(executed, read, is_idle).filter(|_| !self.is_over) {
            None => Ok(()),
            Some(missing) => Err(Error::BrokenStream {
                address: address(&self.args.source),
                gtid: "none".into(),
                reason: format!("the server reports {missing} as executed, but does not send these transactions").into(),
            }),
        }
    }

    /// Completes a schema change, which ends the stream. Open chunks cannot be used after that, because their rows may follow
    /// either the old or the new definition.
    async fn complete(&mut self, items: &mut [Item]) -> Result<(), Error> {
        let Some(Item::Ddl(ddl)) = items.last_mut() else {
            return Ok(());
        };
        let resolver = DdlResolver {
            spec: &self.args.spec,
            source: &self.args.source,
            spare_session: &self.args.spare_session,
            tables: &self.args.tables,
            catalog: &self.args.catalog,
            source_uuid: &self.args.source_uuid,
        };
        Box::pin(resolver.resolve(ddl)).await?;
        self.end();
        Ok(())
    }

    /// Starts a scope lookup if the job's table selection has changed. A new stream waits for the lookup first, because the old
    /// selection may have caused the previous stream to fail.
    fn follow_scope(&mut self, is_beginning: bool) {
        let InterleaveArgs {
            spec,
            source,
            tables,
            source_uuid,
            next_scope,
            interleaver,
            ..
        } = &mut self.args;
        let scope = spec.scope();
        let next = next_scope.borrow_and_update().clone();
        (self.lookup, self.found, self.awaits_lookup) = (None, None, false);
        if let Some(next) = next.filter(|next| **next != scope) {
            let next = scope.step_towards(&next, &tables.iter().map(|table| &table.name).collect());
            self.awaits_lookup = is_beginning || tables.iter().any(|table| scope.may_copy_again(&next, &table.name));
            let permitted = credentials::permit(source.connector(), &spec.with_scope(&next), Task::Source);
            let lookup = ScopeLookup::begin(
                source.clone(),
                spec.clone(),
                next,
                tables.to_vec(),
                source_uuid.clone(),
                interleaver.processed().gtids().clone(),
            );
            self.lookup = Some(std::future::ready(permitted).and_then(|()| lookup).boxed());
        }
    }

    /// Ends the stream with a change of scope, once the lookup has finished and no transaction is open.
    async fn end_with_scope(&mut self, items: &mut Vec<Item>) -> Result<(), FlowError> {
        if self.is_over || self.found.is_none() || !self.may_change_scope() {
            return Ok(());
        }
        let Some(mut found) = self.found.take() else { return Ok(()) };
        // Send the finished transaction first. It then does not wait for the queries to the source, and need not be read again if
        // a query fails.
        self.emit(items).await?;
        if found.is_expired() {
            self.follow_scope(false);
            self.awaits_lookup = true;
            return Ok(());
        }
        if self.backlog.is_none() {
            self.backlog = Some(found.awaited_backlog().await?);
            if !self.may_change_scope() {
                self.found = Some(found);
                return Ok(());
            }
        }
        let passed = self.backlog.take().unwrap_or_default();
        let change = found
            .finish(
                self.args.interleaver.processed(),
                self.args.interleaver.probable_position(),
                &passed,
            )
            .await?;
        items.push(Item::Scope(Box::new(change)));
        self.end();
        Ok(())
    }

    fn may_change_scope(&self) -> bool {
        let processed = self.args.interleaver.processed().gtids();
        let is_passed = |backlog: &AwaitedBacklog| backlog.is_passed(processed, || self.args.interleaver.waiting());
        self.args.interleaver.is_at_boundary()
            && !self.holds_stream()
            && self.args.unfinished.is_subset_of(processed)
            && self.backlog.as_ref().is_none_or(is_passed)
    }

    fn end(&mut self) {
        self.is_over = true;
        self.args.view.send_modify(|view| view.is_over = true);
    }

    /// Advances the copy as far as is currently possible.
    fn advance(&mut self, items: &mut Vec<Item>) -> Result<(), Error> {
        // The new scope may mask columns that the current one sends.
        let awaits_scope = self.awaits_lookup && self.may_change_scope();
        let InterleaveArgs {
            interleaver,
            tasks,
            copy_held,
            copy_from,
            held,
            ..
        } = &mut self.args;
        if self.is_over || interleaver.copy().is_done() {
            return Ok(());
        }
        tasks.check_failed_reads(interleaver.position())?;
        interleaver.end_chunks(items)?;
        if !interleaver.is_at_boundary() {
            return Ok(());
        }
        let is_early = copy_from
            .as_ref()
            .is_some_and(|from| !is_at_or_after(interleaver.position(), from));
        if is_early || awaits_scope || *copy_held.borrow() || held.is_full() {
            return Ok(());
        }
        tasks.start(interleaver);
        Ok(())
    }

    async fn emit(&mut self, items: &mut Vec<Item>) -> Result<(), FlowError> {
        for item in items.drain(..) {
            if let Item::Chunk(chunk) = &item {
                self.args.series.closed(chunk);
            }
            let item = match self.apply_to_held(item).await? {
                Item::Chunk(chunk) if self.args.held.is_compared(chunk.table) => {
                    let actions = self.args.held.hold(chunk).map_err(bad_row)?;
                    Box::pin(self.carry_out(actions)).await?;
                    continue;
                }
                // A stale row can be corrected only from a full image.
                item if self.args.held.is_active() => item,
                item => self.args.minimal.minimize(item)?,
            };
            send(&self.args.out, Outgoing::Item(item)).await?;
        }
        Ok(())
    }

    /// Returns the item as the target receives it, and keeps the held chunks current.
    async fn apply_to_held(&mut self, item: Item) -> Result<Item, FlowError> {
        let mut item = self.args.projector.project(item).await?;
        match &mut item {
            Item::Txn(part) => self.args.held.apply(&mut part.changes).map_err(bad_row)?,
            Item::Reset { table } => self.args.held.reset(*table),
            _ => {}
        }
        Ok(item)
    }

    /// Continues the comparisons that the sink has answered. Call it only between transactions, when all items are emitted.
    async fn take_answers(&mut self, items: &mut Vec<Item>) -> Result<(), FlowError> {
        for answer in take_all(&self.args.answers) {
            let actions = self.args.held.answer(&answer).map_err(bad_row)?;
            self.carry_out(actions).await?;
        }
        self.advance(items)?;
        self.emit(items).await
    }

    async fn carry_out(&mut self, actions: Vec<ResyncAction>) -> Result<(), FlowError> {
        let interleaver = &mut self.args.interleaver;
        for action in actions {
            match action {
                ResyncAction::Send(chunk, content) => {
                    let step = ResyncStep {
                        chunk,
                        acknowledged: interleaver.acknowledged().cloned(),
                        content,
                    };
                    send(&self.args.out, Outgoing::Item(Item::Resync(Box::new(step)))).await?;
                }
                ResyncAction::Complete(id) => interleaver.copy_table_mut(id).into_iter().for_each(CopyTable::complete_chunk),
                ResyncAction::Rewind(id, cursor) => {
                    if let Some(table) = interleaver.copy_table_mut(id) {
                        table.rewind(cursor);
                    }
                }
                ResyncAction::Refuse(id) => {
                    return Err(FlowError::from(Error::unsuitable(
                        format!("table {}", self.args.tables[id.0 as usize].name),
                        "it has no key, and more than 128 MiB of identical rows, which cannot be compared",
                        String::new(),
                        "add a primary key to the table, or exclude the table from the job",
                    )));
                }
            }
        }
        Ok(())
    }

    /// Publishes the stage's position. Also reports the set of prepared transactions to the sink if that set has changed.
    async fn report(&mut self) -> Result<(), FlowError> {
        let interleaver = &self.args.interleaver;
        let phase = if interleaver.copy().is_done() {
            SourcePhase::Streaming
        } else {
            SourcePhase::Copying
        };
        self.args.view.send_replace(InterleaveView {
            phase,
            read: interleaver.processed().to_string(),
            position: interleaver.position().clone(),
            is_over: self.is_over,
        });
        let waiting = interleaver.waiting_view();
        if self.reported_wait != waiting {
            self.reported_wait.clone_from(&waiting);
            send(&self.args.out, Outgoing::Prepared(waiting)).await?;
        }
        Ok(())
    }

    fn publish_prepared(&self) {
        let InterleaveArgs {
            interleaver, prepared, ..
        } = &self.args;
        if interleaver.has_waiting() || !prepared.borrow().is_empty() {
            prepared.send_replace(interleaver.waiting());
        }
    }
}

/// Waits until `pending` has events. Cancel-safe.
async fn refill(pending: &mut VecDeque<ReaderEvent>, events: &mut ByteReceiver<Vec<ReaderEvent>>) -> Result<(), FlowError> {
    if pending.is_empty() {
        let batch = events.recv().await.ok_or(FlowError::Ended("the binlog was read"))?;
        *pending = batch.into_item().into();
    }
    Ok(())
}

/// Waits for the lookup to finish, or forever if none is running. Cancel-safe.
async fn await_lookup(lookup: &mut Option<BoxFuture<'static, Result<ScopeLookup, Error>>>) -> Result<ScopeLookup, Error> {
    let Some(running_lookup) = lookup else {
        return std::future::pending().await;
    };
    let found = running_lookup.await;
    *lookup = None;
    found
}

async fn send(out: &ByteSender<Outgoing>, outgoing: Outgoing) -> Result<(), FlowError> {
    let bytes = outgoing.wire_bytes();
    Ok(out.send(outgoing, bytes).await?)
}
