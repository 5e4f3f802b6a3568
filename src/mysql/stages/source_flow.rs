//! The data path of a source task, read top to bottom: reader → pump → merge stage → sender, beside them the heartbeat and the chunk reads.
//!
//! The source task's actor starts it for one subscription, and it ends with that. It keeps nothing: the next one begins from the target's progress
//! (docs/algorithms/copy.md), so any failure of the source ends the flow and the sink subscribes again.

use std::convert::Infallible;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, timeout};
use tokio_util::sync::CancellationToken;

use crate::core::check::guard_context::GuardContext;
use crate::core::ids::{ClusterId, JobId};
use crate::core::job::spec::{JobSpec, Task};
use crate::core::job::status::{Durable, SentTotals, SourceStatus, TablesRead};
use crate::core::placement::reach::address;
use crate::core::scope::job_scope::JobScope;
use crate::core::stream::catalog::Catalog;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::position::Position;
use crate::core::stream::progress::Progress;
use crate::core::stream::progress_edit::Resumption;
use crate::core::stream::reader_event::ReaderEvent;
use crate::core::table::schema::TableSchema;
use crate::flow::byte_channel::{ByteSender, channel};
use crate::flow::error::FlowError;
use crate::flow::patterns::compile_patterns;
use crate::flow::source::heartbeat::{LatestHeartbeat, SourceHeartbeat};
use crate::flow::source::sender::{self, MinimalTables, Outgoing, SenderArgs};
use crate::flow::source::sender_meter::SenderMeter;
use crate::flow::source::series::{CopySeries, ReaderSeries, SenderWaitSeries};
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::preflight::log_coverage;
use crate::mysql::source::binlog::reader::{BinlogReader, ReaderOptions, Scope};
use crate::mysql::source::chunks::chunk_reader::check_server;
use crate::mysql::source::replica_set::ReplicaSet;
use crate::mysql::source::schema::cascades;
use crate::mysql::source::session;
use crate::mysql::stages::chunk_tasks::ChunkTasks;
use crate::mysql::stages::merge_stage::{self, MergeArgs, MergeView};
use crate::mysql::stages::merger::Merger;
use crate::mysql::stages::minimal_cut::MinimalCut;
use crate::mysql::stages::prerequisites;
use crate::mysql::stages::projector::Projector;
use crate::mysql::stages::pump::Pump;
use crate::mysql::stages::relay;
use crate::mysql::stages::source_start::{self, SourceHistory, Start, schema_id};
use crate::mysql::stages::source_watch;
use crate::store::relay_log::RelayLog;
use crate::store::spill::SpillFolder;
use crate::transport::rate_limit::RateLimit;
use crate::transport::stream::Stream;
use crate::wire::message::SourceToSink;

/// How long the sender may take to deliver why the flow ended.
const REPORT_LIMIT: Duration = Duration::from_secs(5);
/// Items that may wait for the sender, and batches of events that may wait for the merger; their bytes are bounded by the budget.
const QUEUE_ITEMS: usize = 4096;
/// How often an idle source reports where its binlog ends.
const READER_HEARTBEAT: Duration = Duration::from_secs(1);
/// The same interval for a subscription that begins with a copy, where each chunk of an idle source waits for a heartbeat
/// (docs/algorithms/copy.md). A few tiny events a second buy that much less delay (a guess).
const COPY_HEARTBEAT: Duration = Duration::from_millis(100);
const STATUS_EVERY: Duration = Duration::from_secs(1);

/// The wall clock as RFC 3339 text, for error reports only.
pub type WallText = Arc<dyn Fn() -> String + Send + Sync>;

pub struct SourceArgs {
    pub job: JobId,
    pub spec: JobSpec,
    /// What the target has, from `Subscribe`.
    pub progress: Progress,
    /// Bytes of batches that may be in flight, from `Subscribe`.
    pub window_bytes: u64,
    /// Part of the reader's identity on the source.
    pub cluster_id: ClusterId,
    /// Reads the job table at each call, because the reverse job may be submitted after this task has started.
    pub guard: Arc<dyn Fn() -> GuardContext + Send + Sync>,
    /// To and from the sink; `Subscribe` was already read from it.
    pub stream: Stream,
    /// The job's own rate, then those shared with other jobs.
    pub rates: Vec<RateLimit>,
    /// Bytes of rows between reader and link.
    pub budget_bytes: usize,
    /// For rows that wait longer than memory should.
    pub spill: SpillFolder,
    /// This peer's relay log; `None` if the job has none.
    pub relay: Option<RelayLog>,
    pub wall: WallText,
    pub status: watch::Sender<SourceStatus>,
}

impl fmt::Debug for SourceArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceArgs")
            .field("job", &self.job)
            .field("window_bytes", &self.window_bytes)
            .finish_non_exhaustive()
    }
}

/// Serves one subscription until it fails or `stop`. What failed on this side is reported to the sink before the stream ends.
///
/// # Errors
/// What failed.
pub async fn run(args: SourceArgs, stop: CancellationToken) -> Result<(), FlowError> {
    let (mut frames, acks) = args.stream.split();
    frames.send(&SourceToSink::Accepted { source_uuid: None }).await?;
    let (out, items) = channel(args.budget_bytes / 2, QUEUE_ITEMS);
    let watches = Watches::default();
    watches.durable.send_replace(Durable {
        executed: args.progress.executed.to_string(),
        seq: args.progress.seq.0,
    });
    let heartbeats = watch::Sender::new(SourceHeartbeat::default());
    let minimal = watch::Sender::new(MinimalTables::default());
    let next_scope = watch::Sender::new(args.progress.next_scope.clone());
    let resumption = watch::Sender::new(None);
    let task = format!("{}/source", args.job.name);
    let sending = SenderArgs {
        task: task.clone(),
        items,
        heartbeat: LatestHeartbeat::new(heartbeats.subscribe(), watches.prepared.subscribe()),
        frames,
        acks,
        link: args.spec.link.clone(),
        window_bytes: args.window_bytes,
        rates: args.rates,
        totals: watches.sent.clone(),
        meter: Arc::clone(&watches.meter),
        durable: watches.durable.clone(),
        copy_held: watches.copy_held.clone(),
        minimal: minimal.clone(),
        next_scope: next_scope.clone(),
        resumption: resumption.clone(),
    };
    let mut sender = JoinSet::new();
    sender.spawn(sender::run(sending, stop.clone()));
    let publishing = publish(&watches, out.clone(), SenderWaitSeries::of(&task), &args.status);
    let stages = SourceStages {
        task,
        history: SourceHistory {
            reader: ReaderOptions::of_job(&args.cluster_id, &args.job, 0, GtidSet::default(), READER_HEARTBEAT),
            may_fail_over: args.spec.source.may_fail_over(),
            relay: args.relay,
        },
        spec: args.spec,
        guard: args.guard,
        budget_bytes: args.budget_bytes / 2,
        spill: args.spill,
        out: out.clone(),
        heartbeats,
        prepared: watches.prepared.clone(),
        tables_read: watches.tables_read.clone(),
        copy_held: watches.copy_held.subscribe(),
        minimal: minimal.subscribe(),
        next_scope: next_scope.subscribe(),
        resumption: resumption.subscribe(),
    };
    let running = stages.run(args.progress, &watches);
    tokio::select! {
        // The stop is checked first, so that a sender that was stopped too does not count as having ended early.
        biased;
        () = stop.cancelled() => Ok(()),
        // A sink may leave a stream that a change of schema or scope has halted, and subscribe again.
        sent = joined(&mut sender) => match sent {
            _ if watches.view.borrow().is_over || stop.is_cancelled() => Ok(()),
            sent => sent.and(Err(FlowError::Ended { while_: "the source was read" })),
        },
        failed = running => {
            let Err(error) = failed;
            // The stop may have come after its branch was polled, and has then ended a stage.
            if stop.is_cancelled() {
                return Ok(());
            }
            report_failure(&error, &args.wall, out, &mut sender).await;
            Err(error)
        }
        never = publishing => match never {},
    }
}

/// Lets the sender deliver what came before the error, and the error.
async fn report_failure(
    error: &FlowError,
    wall: &WallText,
    out: ByteSender<Outgoing>,
    sender: &mut JoinSet<Result<(), FlowError>>,
) {
    let last = Outgoing::Failed(error.report(wall()));
    let bytes = last.wire_bytes();
    let delivering = async {
        // If the sender is gone, the sink sees the stream end without a reason.
        let _gone = out.send(last, bytes).await;
        drop(joined(sender).await);
    };
    drop(timeout(REPORT_LIMIT, delivering).await);
}

/// The result of the next task of a set; a panic in it goes on here. Waits for ever when there is none.
async fn joined<T: 'static>(set: &mut JoinSet<T>) -> T {
    match set.join_next().await {
        Some(Ok(result)) => result,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Some(Err(_)) | None => std::future::pending().await,
    }
}

/// What the stages publish about themselves.
#[derive(Debug, Default)]
struct Watches {
    view: watch::Sender<MergeView>,
    sent: watch::Sender<SentTotals>,
    meter: Arc<SenderMeter>,
    durable: watch::Sender<Durable>,
    prepared: watch::Sender<GtidSet>,
    copy_held: watch::Sender<bool>,
    tables_read: watch::Sender<Option<TablesRead>>,
    server: watch::Sender<Option<String>>,
}

async fn publish(
    watches: &Watches,
    queue: ByteSender<Outgoing>,
    mut series: SenderWaitSeries,
    status: &watch::Sender<SourceStatus>,
) -> Infallible {
    let mut ticks = tokio::time::interval(STATUS_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = watches.view.borrow().clone();
        let waits = watches.meter.read(queue.depth().bytes as u64);
        series.follow(waits);
        status.send_replace(SourceStatus {
            phase: view.phase,
            read: view.read,
            position: view.position,
            durable: watches.durable.borrow().clone(),
            sent: *watches.sent.borrow(),
            waits,
            tables_read: *watches.tables_read.borrow(),
            server: watches.server.borrow().clone(),
        });
    }
}

/// The stages in front of the sender.
struct SourceStages {
    task: String,
    spec: JobSpec,
    history: SourceHistory,
    guard: Arc<dyn Fn() -> GuardContext + Send + Sync>,
    budget_bytes: usize,
    spill: SpillFolder,
    out: ByteSender<Outgoing>,
    heartbeats: watch::Sender<SourceHeartbeat>,
    prepared: watch::Sender<GtidSet>,
    tables_read: watch::Sender<Option<TablesRead>>,
    copy_held: watch::Receiver<bool>,
    minimal: watch::Receiver<MinimalTables>,
    next_scope: watch::Receiver<Option<Box<JobScope>>>,
    resumption: watch::Receiver<Option<Resumption>>,
}

impl SourceStages {
    /// Reads the source's primary until that is another server.
    async fn run(mut self, progress: Progress, watches: &Watches) -> Result<Infallible, FlowError> {
        credentials::permit(&self.spec, Task::Source)?;
        self.permit_tables(&progress.tables, &progress.catalog)?;
        let mut servers = ReplicaSet::of(&self.spec.source);
        let server = servers.choose().await?;
        self.spec.source.endpoint = server.clone();
        watches.server.send_replace(Some(address(&server)));
        tokio::select! {
            failed = self.read(progress, watches.view.clone()) => failed,
            reason = servers.superseded(&server) => Err(reason.into()),
        }
    }

    async fn read(self, progress: Progress, view: watch::Sender<MergeView>) -> Result<Infallible, FlowError> {
        compile_patterns(&self.spec.selection).await?;
        let endpoint = &self.spec.source.endpoint;
        let mut session = session::connect(endpoint).await?;
        if progress.is_fresh() {
            prerequisites::source(&mut session, &self.spec).await?;
        } else {
            log_coverage::require(&mut session, &self.spec).await?;
        }
        let unfinished = progress.unfinished.subtract(&progress.skips);
        let mut start = source_start::prepare(&mut session, &self.spec, progress, &self.history, &self.tables_read).await?;
        source_start::check_circular(&mut session, &self.spec, &start.tables, &start.target_uuid, &*self.guard).await?;
        self.tables_read.send_replace(None);
        session.close().await;
        for item in std::mem::take(&mut start.items) {
            let outgoing = Outgoing::Item(item);
            let bytes = outgoing.wire_bytes();
            self.out.send(outgoing, bytes).await?;
        }
        let mut clock = JoinSet::new();
        clock.spawn(source_watch::run(
            self.spec.clone(),
            start.source_uuid.clone(),
            self.heartbeats.clone(),
        ));
        let (mut scope, mut resumptions) = (Scope::default(), self.resumption.clone());
        loop {
            let tables = start.tables.iter().enumerate().map(|(at, table)| (schema_id(at), table));
            scope = scope.next(tables, &start.copy, Some(self.spec.scope().wanted()), start.catalog.clone());
            tokio::select! {
                failed = self.stream(&start, scope.clone(), unfinished.clone(), view.clone()) => return failed,
                Err(error) = joined(&mut clock) => return Err(error.into()),
                Ok(()) = resumptions.changed() => {}
            }
            let resumption = resumptions.borrow_and_update().clone();
            let resumption = resumption.filter(|_| view.borrow().is_over);
            let changed =
                start.resume(resumption.ok_or_else(|| FlowError::out_of_order("a resumption", "one after a schema change"))?);
            self.permit_tables(&start.tables, &start.catalog)?;
            view.send_modify(|view| view.is_over = false);
            self.check_changed(&start, &scope, changed).await?;
        }
    }

    /// The sink names the tables that are read, and it may run in another site.
    fn permit_tables(&self, tables: &[TableSchema], catalog: &Catalog) -> Result<(), Error> {
        let tables = tables.iter().chain(catalog.ghosts().iter().map(|ghost| &ghost.definition));
        credentials::permit_schemas(&self.spec.source.endpoint, tables.map(|table| table.name.schema.as_str()))
    }

    /// Repeats the checks of a new stream for the tables that a schema change gave another name or definition.
    async fn check_changed(&self, start: &Start, before: &Scope, mut changed: Vec<TableSchema>) -> Result<(), Error> {
        let wanted = self.spec.scope().wanted();
        let unlogged = changed
            .iter()
            .filter(|table| table.cascades.iter().any(|cascade| cascade.is_unlogged));
        if let Some(error) = cascades::unfit_among(unlogged, &start.tables, |name| wanted.choice(name).is_some())
            .into_iter()
            .next()
        {
            return Err(error);
        }
        changed.retain(|table| {
            before
                .find(table.name.schema.as_bytes(), table.name.table.as_bytes())
                .is_none()
        });
        if !changed.is_empty() {
            let mut session = session::connect(&self.spec.source.endpoint).await?;
            source_start::check_circular(&mut session, &self.spec, &changed, &start.target_uuid, &*self.guard).await?;
            session.close().await;
        }
        Ok(())
    }

    /// Reads and merges the stream from `start` on. After a schema change it only waits.
    async fn stream(
        &self,
        start: &Start,
        scope: Scope,
        unfinished: GtidSet,
        view: watch::Sender<MergeView>,
    ) -> Result<Infallible, FlowError> {
        let endpoint = &self.spec.source.endpoint;
        let reader = self.open_reader(start, scope).await?;
        let (events_out, events) = channel(self.budget_bytes, QUEUE_ITEMS);
        let mut reading = JoinSet::new();
        reading.spawn(read_changes(
            reader,
            Pump::new(ReaderSeries::of(&self.task), self.spill.clone(), events_out),
        ));
        let merger = Merger::new(endpoint, &start.tables, &start.copy, start.position.clone())
            .guarding(self.spec.has_loop_guard().then(|| start.target_uuid.clone()))
            .with_former_targets((self.guard)().target_site)
            .acknowledging(start.acknowledged.clone())
            .starting_near(start.hint.clone());
        let tasks = ChunkTasks::new(endpoint.clone(), start.source_uuid.clone()).reading_as(self.spec.source.snapshot);
        let merging = merge_stage::run(MergeArgs {
            merger,
            projector: Projector::new(endpoint.clone(), &start.tables)?,
            minimal: MinimalCut::new(&start.tables, self.minimal.clone()),
            tasks,
            series: CopySeries::of(&self.task),
            events,
            heartbeats: self.heartbeats.subscribe(),
            prepared: self.prepared.clone(),
            out: self.out.clone(),
            copy_held: self.copy_held.clone(),
            view,
            spec: self.spec.clone(),
            source_uuid: start.source_uuid.clone(),
            copy_from: start.copy_from.clone(),
            catalog: start.catalog.clone(),
            tables: Arc::clone(&start.tables),
            next_scope: self.next_scope.clone(),
            unfinished,
        });
        let mut merging = pin!(merging);
        tokio::select! {
            merged = &mut merging => merged,
            (error, queue) = joined(&mut reading) => {
                // What was read before the error still goes to the target, which then stops right before the transaction that
                // failed.
                drop(queue);
                drop(timeout(REPORT_LIMIT, merging).await);
                Err(error)
            }
        }
    }

    async fn open_reader(&self, start: &Start, scope: Scope) -> Result<BinlogReader, FlowError> {
        let Position::MySql(from) = start.position.clone();
        let heartbeat = if start.copy.iter().all(|row| row.is_done) {
            READER_HEARTBEAT
        } else {
            COPY_HEARTBEAT
        };
        let options = ReaderOptions {
            from,
            heartbeat,
            ..self.history.reader.clone()
        };
        let endpoint = &self.spec.source.endpoint;
        let replay = self
            .history
            .relay
            .clone()
            .map(|log| relay::replay(log, endpoint.clone(), options.clone()));
        let reader = BinlogReader::open_with(endpoint, options, scope, replay).await?;
        check_server(&address(endpoint), reader.server_uuid(), &start.source_uuid)?;
        let reader = reader.skipping(start.skips.clone()).copied_until(start.copy_from.clone());
        Ok(reader.for_sink(&self.spec.sink))
    }
}

/// Returns the reader's error with its end of the queue. While the queue is open, the merge stage cannot report a closed queue
/// instead of that error.
async fn read_changes(mut reader: BinlogReader, mut pump: Pump) -> (FlowError, ByteSender<Vec<ReaderEvent>>) {
    match pump.run(&mut reader).await {
        Ok(()) => {
            // What follows a schema change cannot be decoded before the sink has computed the new definitions.
            reader.close().await;
            let _kept = pump;
            std::future::pending().await
        }
        Err(error) => (error, pump.into_out()),
    }
}
