//! The loop around the merger: events of the reader and rows of the copy in, one sequence of items out.
//!
//! Fed by `pump`, `chunk_tasks` and the source's heartbeat, at whose pace it reports where it is; feeds `sender`. It decides nothing: the merger
//! has the order and the state of each chunk, `chunk_tasks` the connections that read them. It ends with an error only; `source_flow` stops it by
//! dropping it.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use tokio::sync::watch;

use crate::core::copy::copy_state::is_at_or_after;
use crate::core::job::spec::{JobSpec, Task};
use crate::core::job::status::{PreparedWait, SourcePhase};
use crate::core::placement::reach::address;
use crate::core::scope::job_scope::{JobScope, ScopeEffect};
use crate::core::stream::catalog::Catalog;
use crate::core::stream::gap::GapDetector;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::item::Item;
use crate::core::stream::position::BinlogPosition;
use crate::core::stream::reader_event::ReaderEvent;
use crate::core::table::schema::TableSchema;
use crate::flow::byte_channel::{ByteReceiver, ByteSender};
use crate::flow::error::FlowError;
use crate::flow::source::heartbeat::SourceHeartbeat;
use crate::flow::source::sender::Outgoing;
use crate::flow::source::series::CopySeries;
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::stages::chunk_tasks::ChunkTasks;
use crate::mysql::stages::ddl_item;
use crate::mysql::stages::ddl_resolution::DdlResolver;
use crate::mysql::stages::merger::Merger;
use crate::mysql::stages::minimal_cut::MinimalCut;
use crate::mysql::stages::projector::Projector;
use crate::mysql::stages::scope_lookup::ScopeLookup;

/// Where the stage is, at each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergeView {
    pub phase: SourcePhase,
    /// Transactions that were merged, canonical text.
    pub read: String,
    pub position: BinlogPosition,
    /// The stream ended with a schema change or with other tables of the job.
    pub is_over: bool,
}

pub struct MergeArgs {
    /// Has the order of the sequence.
    pub merger: Merger,
    /// Gives items the form that the target gets.
    pub projector: Projector,
    /// Cuts changes to the images that the sink wants.
    pub minimal: MinimalCut,
    pub tasks: ChunkTasks,
    pub series: CopySeries,
    /// From `pump`, some events at a time.
    pub events: ByteReceiver<Vec<ReaderEvent>>,
    pub heartbeats: watch::Receiver<SourceHeartbeat>,
    /// Prepared transactions that wait for their XA COMMIT, for `flow::source::heartbeat`.
    pub prepared: watch::Sender<GtidSet>,
    pub out: ByteSender<Outgoing>,
    /// True while the sink wants no more chunks because the stream lags. The stream never waits for a chunk that is not open.
    pub copy_held: watch::Receiver<bool>,
    pub view: watch::Sender<MergeView>,
    /// The job, by which tables are chosen that are created later.
    pub spec: JobSpec,
    pub source_uuid: String,
    /// No chunk opens before the stream reaches this position. Until then the stream may commit XA transactions that were
    /// prepared before the start, and whose rows every later snapshot shows (docs/algorithms/xa.md#start). `None` if there were
    /// none.
    pub copy_from: Option<BinlogPosition>,
    pub catalog: Catalog,
    /// Transactions that must be merged before the scope may change.
    pub unfinished: GtidSet,
    pub tables: Arc<Vec<TableSchema>>,
    /// The job's new scope, which ends this stream; `None` if the job has not asked for other tables than those of `spec`.
    pub next_scope: watch::Receiver<Option<Box<JobScope>>>,
}

/// Runs the stage until something fails.
///
/// # Errors
/// Always: what failed.
pub async fn run(args: MergeArgs) -> Result<Infallible, FlowError> {
    let stage = MergeStage {
        args,
        is_over: false,
        lookup: None,
        awaits_lookup: false,
        found: None,
        was_postponed: false,
        reported_wait: None,
        gap: GapDetector::default(),
        is_idle: None,
    };
    stage.run().await
}

struct MergeStage {
    args: MergeArgs,
    /// The stream ended with a schema change, or with other tables: only heartbeats follow, until the sink resumes it or subscribes again.
    is_over: bool,
    /// Looks up other tables that the job asks for; `None` if it asks for those of the stream, or if they were found.
    lookup: Option<BoxFuture<'static, Result<ScopeLookup, Error>>>,
    /// No transaction may begin until the lookup is done. This is set when a table is to be copied again, because its next change
    /// may not fit the target, and when a long transaction made the last lookup too old.
    awaits_lookup: bool,
    /// Other tables that were looked up and wait for the end of a transaction.
    found: Option<ScopeLookup>,
    /// A change of scope has waited once for the stream to catch up.
    was_postponed: bool,
    /// The prepared transactions as last reported to the sink.
    reported_wait: Option<PreparedWait>,
    gap: GapDetector,
    /// Whether all events since the last heartbeat repeated the same end of the log; `None` if there were no events.
    is_idle: Option<bool>,
}

impl MergeStage {
    async fn run(mut self) -> Result<Infallible, FlowError> {
        let mut items = Vec::new();
        self.follow_scope(true);
        loop {
            let waits = self.awaits_lookup && self.may_change_scope();
            let takes_events = !self.is_over && !waits;
            tokio::select! {
                events = self.args.events.recv(), if takes_events => {
                    let events = events.ok_or(FlowError::Ended { while_: "the binlog was read" })?;
                    for mut event in events.into_item() {
                        self.inspect(&mut event).await?;
                        self.args.merger.take(event, &mut items).await?;
                        self.complete(&mut items).await?;
                        self.end_with_scope(&mut items).await?;
                        self.advance(&mut items)?;
                        self.emit(&mut items).await?;
                        if self.is_over {
                            break;
                        }
                    }
                    self.publish_prepared();
                }
                done = self.args.tasks.next(), if !self.is_over && !self.args.tasks.is_idle() => {
                    if let Some((table, outcome)) = done? {
                        self.args.merger.put_read(table, outcome);
                    }
                    self.advance(&mut items)?;
                    self.emit(&mut items).await?;
                }
                Ok(()) = self.args.next_scope.changed(), if !self.is_over => self.follow_scope(false),
                found = looked_up(&mut self.lookup), if !self.is_over => {
                    self.found = Some(found?);
                    self.end_with_scope(&mut items).await?;
                    self.emit(&mut items).await?;
                }
                changed = self.args.heartbeats.changed() => {
                    changed.map_err(|_| FlowError::Ended { while_: "the source's clock was read" })?;
                    self.advance(&mut items)?;
                    self.emit(&mut items).await?;
                    self.report().await?;
                    self.check_gap()?;
                }
            }
        }
    }

    async fn inspect(&mut self, event: &mut ReaderEvent) -> Result<(), Error> {
        let is_idle = matches!(event, ReaderEvent::Position { position } if position == self.args.merger.position());
        self.is_idle = Some(is_idle && self.is_idle != Some(false));
        match event {
            ReaderEvent::Ddl(ddl) => Box::pin(ddl_item::authenticate_origin(ddl, &self.args.spec)).await,
            _ => Ok(()),
        }
    }

    /// Ends the stream if it skips transactions. The next one finds out why.
    fn check_gap(&mut self) -> Result<(), Error> {
        let is_idle = self.is_idle.take() == Some(true);
        let (executed, read) = (&self.args.heartbeats.borrow().executed, self.args.merger.merged().gtids());
        match self.gap.observe(executed, read, is_idle).filter(|_| !self.is_over) {
            None => Ok(()),
            Some(missing) => Err(Error::BrokenStream {
                address: address(&self.args.spec.source.endpoint),
                gtid: "none".into(),
                reason: format!("the server counts {missing} as executed, but does not send these transactions").into(),
            }),
        }
    }

    /// Completes a schema change, which ends the stream. Open chunks are useless then: their rows may have the old or the new
    /// definition.
    async fn complete(&mut self, items: &mut [Item]) -> Result<(), Error> {
        let Some(Item::Ddl(ddl)) = items.last_mut() else {
            return Ok(());
        };
        let MergeArgs {
            spec,
            tables,
            source_uuid,
            ..
        } = &self.args;
        if spec.sink.executes_ddl() {
            Box::pin(ddl_item::complete(ddl, spec, tables, source_uuid)).await?;
        } else {
            Box::pin(
                DdlResolver {
                    spec,
                    tables,
                    catalog: &self.args.catalog,
                    source_uuid,
                }
                .resolve(ddl),
            )
            .await?;
        }
        self.end();
        Ok(())
    }

    /// Starts a lookup if the job now asks for other tables. A new stream waits for the lookup if a table leaves the job, because
    /// that table's next change may be what ended the previous stream.
    fn follow_scope(&mut self, is_beginning: bool) {
        let MergeArgs {
            spec,
            tables,
            source_uuid,
            next_scope,
            ..
        } = &mut self.args;
        let (scope, next) = (spec.scope(), next_scope.borrow_and_update().clone());
        (self.lookup, self.found, self.awaits_lookup) = (None, None, false);
        if let Some(next) = next.filter(|next| **next != scope) {
            let is_awaited = |effect| effect == ScopeEffect::CopiedAgain || is_beginning && effect == ScopeEffect::Leaves;
            self.awaits_lookup = tables
                .iter()
                .any(|table| scope.effect(&next, &table.name).is_some_and(is_awaited));
            let permitted = credentials::permit(&spec.with_scope(&next), Task::Source);
            let lookup = ScopeLookup::begin(spec.clone(), *next, tables.to_vec(), source_uuid.clone());
            self.lookup = Some(std::future::ready(permitted).and_then(|()| lookup).boxed());
        }
    }

    /// Ends the stream with other tables of the job, once they were looked up and no transaction is open.
    async fn end_with_scope(&mut self, items: &mut Vec<Item>) -> Result<(), FlowError> {
        if self.is_over || self.found.is_none() || !self.may_change_scope() {
            return Ok(());
        }
        let Some(mut found) = self.found.take() else { return Ok(()) };
        // The finished transaction is sent first, so that it neither waits for the source's answers nor is read again if one
        // fails.
        self.emit(items).await?;
        if found.is_old() {
            self.follow_scope(false);
            self.awaits_lookup = true;
            return Ok(());
        }
        if !self.was_postponed
            && let Some(ahead) = found.premature_until().await?
        {
            self.was_postponed = true;
            self.args.unfinished.union(&ahead);
            self.follow_scope(false);
            return Ok(());
        }
        let change = found
            .end(self.args.merger.merged(), self.args.merger.probable_position())
            .await?;
        items.push(Item::Scope(Box::new(change)));
        self.end();
        Ok(())
    }

    fn may_change_scope(&self) -> bool {
        self.args.merger.is_between() && self.args.unfinished.is_subset_of(self.args.merger.merged().gtids())
    }

    fn end(&mut self) {
        self.is_over = true;
        self.args.view.send_modify(|view| view.is_over = true);
    }

    /// Moves the copy on as far as it can go now.
    fn advance(&mut self, items: &mut Vec<Item>) -> Result<(), Error> {
        let MergeArgs {
            merger,
            tasks,
            copy_held,
            copy_from,
            ..
        } = &mut self.args;
        if self.is_over || merger.copy().is_done() {
            return Ok(());
        }
        tasks.settle_doubts(merger.position())?;
        merger.end_chunks(items)?;
        if !merger.is_between() {
            return Ok(());
        }
        let is_early = copy_from
            .as_ref()
            .is_some_and(|from| !is_at_or_after(merger.position(), from));
        if is_early || *copy_held.borrow() {
            return Ok(());
        }
        tasks.start(merger);
        Ok(())
    }

    async fn emit(&mut self, items: &mut Vec<Item>) -> Result<(), FlowError> {
        for item in items.drain(..) {
            if let Item::Chunk(chunk) = &item {
                self.args.series.closed(chunk);
            }
            let projected = self.args.projector.project(item).await?;
            let outgoing = Outgoing::Item(self.args.minimal.cut(projected)?);
            send(&self.args.out, outgoing).await?;
        }
        Ok(())
    }

    /// Publishes where the stage is, and reports prepared transactions to the sink when they changed.
    async fn report(&mut self) -> Result<(), FlowError> {
        let merger = &self.args.merger;
        let phase = if merger.copy().is_done() {
            SourcePhase::Streaming
        } else {
            SourcePhase::Copying
        };
        self.args.view.send_replace(MergeView {
            phase,
            read: merger.merged().to_string(),
            position: merger.position().clone(),
            is_over: self.is_over,
        });
        let waiting = merger.waiting_view();
        if self.reported_wait != waiting {
            self.reported_wait.clone_from(&waiting);
            send(&self.args.out, Outgoing::Prepared(waiting)).await?;
        }
        Ok(())
    }

    fn publish_prepared(&self) {
        let MergeArgs { merger, prepared, .. } = &self.args;
        if merger.has_waiting() || !prepared.borrow().is_empty() {
            prepared.send_replace(merger.waiting());
        }
    }
}

/// Waits until the other tables are looked up; for ever if there are none. Cancel safe.
async fn looked_up(lookup: &mut Option<BoxFuture<'static, Result<ScopeLookup, Error>>>) -> Result<ScopeLookup, Error> {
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
