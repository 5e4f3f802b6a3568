//! The data path of a MySQL source: reader → pump → interleave stage. The heartbeat and the chunk reads run concurrently.
//!
//! It runs for one subscription and saves no state, because the next one begins from the target's progress (docs/algorithms/copy.md).

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::source::session::SpareSession;
use crate::unix_us;
use futures_util::future::BoxFuture;
use peer_flow::byte_channel::{ByteSender, channel};
use peer_flow::disk::{RelayLog, SpillFolder};
use peer_flow::error::FlowError;
use peer_flow::join::join_next;
use peer_flow::patterns::compile_patterns;
use peer_flow::source::{CopySeries, MinimalTables, Outgoing, QUEUE_ITEMS, ReaderSeries, Source, SourceJob, SourceWatches};
use peer_replication::check::{GuardContext, circular};
use peer_replication::ddl::mask_guard;
use peer_replication::diagnostic::{Action, ErrorCode};
use peer_replication::ids::ClusterId;
use peer_replication::job::database::address;
use peer_replication::job::{JobSpec, Task};
use peer_replication::resync::HeldChunks;
use peer_replication::scope::{JobScope, RestartPermission, ScopeEffect};
use peer_replication::stream::{Catalog, Item, Progress, ReaderEvent, Resumption, TransactionSet};
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, info};

use crate::connector::Database;
use crate::connector::credentials;
use crate::error::Error;
use crate::preflight::log_coverage;
use crate::schema::cascades;
use crate::session::Session;
use crate::source::binlog::delivery::Urgency;
use crate::source::binlog::dump_connection::ReaderOptions;
use crate::source::binlog::reader::{BinlogReader, scope_on_server};
use crate::source::binlog::router::Interest;
use crate::source::binlog::scope::Scope;
use crate::source::binlog::subscription::Subscription;
use crate::source::clearance::Clearance;
use crate::source::session::{self, check_server};
use crate::source::tables;
use crate::stages::change_reader::{ChangeReader, IdleSource};
use crate::stages::chunk_tasks::ChunkTasks;
use crate::stages::image_minimizer::ImageMinimizer;
use crate::stages::interleave_stage::{self, InterleaveArgs};
use crate::stages::interleaver::Interleaver;
use crate::stages::projector::Projector;
use crate::stages::pump::Pump;
use crate::stages::shared_source::{DUMP_HEARTBEAT, SharedSource, SharedSources};
use crate::stages::source_start::{self, SourceHistory, Start, schema_id};
use crate::stages::{prerequisites, relay, skipped_tables, source_watch};
use crate::topology::ServerSet;

/// Time allowed for sending the events that were read before the reader failed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A MySQL or MariaDB server as the source of one subscription.
pub struct MysqlSource {
    /// Part of the job's replica identity, with which it checks the source's history.
    pub cluster_id: ClusterId,
    /// Returns the loop guard's context. It reads the job table on every call, because the reverse job may be submitted after
    /// this task has started.
    pub guard: Arc<dyn Fn() -> GuardContext + Send + Sync>,
    /// Directory to which held XA rows are spilled when they do not fit in memory.
    pub spill: SpillFolder,
    pub sources: SharedSources,
    /// This peer's relay log; `None` if the job has none.
    pub relay: Option<RelayLog>,
}

impl Source for MysqlSource {
    fn run(self: Box<Self>, job: SourceJob<'_>) -> BoxFuture<'_, Result<Infallible, FlowError>> {
        let requests = &job.watches.requests;
        let stages = SourceStages {
            task: job.task,
            history: SourceHistory {
                reader: ReaderOptions::for_job(&self.cluster_id, &job.id, 0, TransactionSet::default(), DUMP_HEARTBEAT),
                may_fail_over: job.spec.source.may_fail_over(),
                relay: self.relay,
                prepared_search: self.sources.prepared_search().clone(),
            },
            spec: job.spec,
            sources: self.sources,
            guard: self.guard,
            budget_bytes: job.budget_bytes,
            spill: self.spill,
            spare_session: SpareSession::default(),
            out: job.out,
            watches: job.watches,
            copy_held: requests.copy_held.subscribe(),
            minimal: requests.minimal.subscribe(),
            next_scope: requests.next_scope.subscribe(),
            resumption: requests.resumption.subscribe(),
        };
        Box::pin(stages.run(job.progress))
    }
}

/// The pipeline stages that feed the sender.
struct SourceStages<'a> {
    task: String,
    spec: JobSpec,
    history: SourceHistory,
    sources: SharedSources,
    guard: Arc<dyn Fn() -> GuardContext + Send + Sync>,
    budget_bytes: usize,
    spill: SpillFolder,
    spare_session: SpareSession,
    out: ByteSender<Outgoing>,
    watches: &'a SourceWatches,
    copy_held: watch::Receiver<bool>,
    minimal: watch::Receiver<MinimalTables>,
    next_scope: watch::Receiver<Option<Box<JobScope>>>,
    resumption: watch::Receiver<Option<Resumption>>,
}

impl SourceStages<'_> {
    fn database(&self) -> Database {
        self.sources.connector().database(self.spec.database(Task::Source))
    }

    /// Reads the source's primary until a different server becomes the primary.
    async fn run(mut self, progress: Progress) -> Result<Infallible, FlowError> {
        credentials::permit(self.sources.connector(), &self.spec, Task::Source)?;
        self.permit_tables(&progress.tables, &progress.catalog)?;
        let turn = self.sources.start_turn(&self.spec.source.endpoint).await;
        let configured = self.spec.source.clone();
        let server = ServerSet::source(self.sources.connector(), &configured).choose().await?;
        self.spec.source.endpoint = server.spec().clone();
        self.watches.server.send_replace(Some(address(&server)));
        tokio::select! {
            failed = self.read(progress, turn) => failed,
            reason = self.sources.superseded(&configured, &server) => Err(reason.into()),
        }
    }

    async fn read(&self, progress: Progress, turn: AbortOnDropHandle<()>) -> Result<Infallible, FlowError> {
        compile_patterns(&self.spec.selection).await?;
        let endpoint = &self.database();
        let mut session = session::connect(endpoint).await?;
        let is_fresh = progress.is_fresh();
        // Check the job as a pending update will leave it, because the update may remove the cause of a failure. The stream
        // applies such an update first (`interleave_stage`), and the next subscription checks the tables that it affects.
        let scope = self.spec.scope();
        let next_scope = progress.next_scope.clone();
        let updated = self.spec.with_scope(next_scope.as_deref().unwrap_or(&scope));
        compile_patterns(&updated.selection).await?;
        let policy = credentials::source_policy(self.sources.connector(), &updated)?;
        let is_unaffected = |table: &&SourceTable| {
            let effect = next_scope.as_ref().and_then(|next| scope.effect(next, &table.name));
            effect.is_none_or(|effect| effect == ScopeEffect::Stays)
        };
        if is_fresh {
            prerequisites::require_source_server(&mut session, &self.spec).await?;
        } else if let Err(error) = log_coverage::require(&mut session, &updated).await {
            return Err(prerequisites::with_missing_privileges(error.into(), &mut session, &updated).await);
        }
        let unfinished = progress.unfinished.subtract(&progress.skips);
        let start = match self.start_or_restart(&mut session, progress).await {
            Err(error) if is_fresh => return Err(prerequisites::with_all_faults(error, &mut session, &self.spec).await),
            start => start?,
        };
        let Some(mut start) = start else {
            session.close().await;
            return std::future::pending().await;
        };
        let unaffected: Vec<SourceTable> = start.tables.iter().filter(is_unaffected).cloned().collect();
        tables::check_cascades(&mut session, &updated, &unaffected)
            .await
            .map_err(cascades::in_backlog)?;
        source_start::check_circular(&mut session, &updated, &unaffected, &start.target_uuid, &*self.guard).await?;
        drop(unaffected);
        self.watches.tables_read.send_replace(None);
        let form = start.flavor.form_of(start.position.gtids());
        let source = self.sources.join(endpoint, &session, form);
        let mut clock = JoinSet::new();
        let limits = policy.secret().cloned();
        clock.spawn(
            source_watch::start(
                &mut session,
                Arc::clone(&source),
                self.spec.clone(),
                limits,
                form,
                self.watches,
            )
            .await?,
        );
        session.close().await;
        drop(turn);
        for item in std::mem::take(&mut start.items) {
            let outgoing = Outgoing::Item(item);
            let bytes = outgoing.wire_bytes();
            self.out.send(outgoing, bytes).await?;
        }
        if is_fresh && circular::can_form_ring(&self.spec) {
            // Other jobs can see this one only after its first commit. Because each job checks again after that commit, at least
            // one of two jobs that start together sees the other.
            let mut durable = self.watches.requests.durable.subscribe();
            tokio::select! {
                _ = durable.wait_for(|durable| durable.seq > 0) => {}
                Err(error) = join_next(&mut clock) => return Err(error),
            }
            self.check_circular(&start.tables, &start.target_uuid).await?;
        }
        let mut scope = Scope::default();
        let mut clearance = Clearance::new(policy);
        let mut updates = self.next_scope.clone();
        let mut resumptions = self.resumption.clone();
        loop {
            let tables = start.tables.iter().enumerate().map(|(at, table)| (schema_id(at), table));
            scope = scope.next(tables, &start.copy, Some(self.spec.scope().selector()), start.catalog.clone());
            let mut session = self.spare_session.take_or_connect(endpoint).await?;
            check_server(session.address(), session.server_uuid(), &start.source_uuid)?;
            clearance
                .review(&mut session, &start.tables, &start.copy, start.position.gtids(), &start.hint)
                .await?;
            let wanted = self.spec.scope().selector();
            let skipped = skipped_tables::report(&source, wanted, Arc::clone(&start.tables), &self.watches.skipped_tables);
            tokio::select! {
                Err(error) = self.stream(session, &source, &start, scope.clone(), &clearance, unfinished.clone()) => {
                    if error.code() == ErrorCode::UntrustedDefinition && next_scope.is_some() && !unfinished.is_empty() {
                        return Err(blame_update(&error));
                    }
                    return Err(error);
                }
                // The policy is fixed for a subscription, and this update may undo the pending one.
                Ok(()) = updates.changed(), if next_scope.is_some() && !clearance.withheld().is_empty() => {
                    return Err(FlowError::Ended("the job was updated"));
                }
                Err(error) = join_next(&mut clock) => return Err(error),
                Ok(()) = resumptions.changed() => {}
                never = skipped => match never {},
            }
            let resumption = resumptions.borrow_and_update().clone();
            let resumption = resumption.filter(|_| self.watches.view.borrow().is_over);
            let changed =
                start.resume(resumption.ok_or_else(|| FlowError::out_of_order("a resumption", "a schema change before it"))?);
            clearance.revoke(&changed);
            self.permit_tables(&start.tables, &start.catalog)?;
            self.watches.view.send_modify(|view| view.is_over = false);
            self.check_changed(&start, &scope, changed).await?;
        }
    }

    /// Finds where the stream begins. If an operator's `peer resync` gives the job a new position instead, sends that as the only item
    /// of the stream and returns `None`.
    async fn start_or_restart(&self, session: &mut Session, progress: Progress) -> Result<Option<Start>, FlowError> {
        let next = progress.next_scope.clone().unwrap_or_else(|| Box::new(self.spec.scope()));
        let permission = match self.spec.scope().restart_permission(&next) {
            RestartPermission::IfBroken if progress.skips_backlog && !self.spec.scope().has_masks() && !next.has_masks() => {
                RestartPermission::Now
            }
            permission => permission,
        };
        let known: Vec<TableName> = progress.tables.iter().map(|table| table.name.clone()).collect();
        let known_tables = (permission != RestartPermission::Never).then(|| progress.tables.clone());
        let tables_read = &self.watches.tables_read;
        if permission != RestartPermission::Now {
            match source_start::prepare(session, &self.spec, progress, &self.history, tables_read).await {
                Err(error) if permission == RestartPermission::IfBroken && is_permanent(&error) => {
                    info!(task = %self.task, %error, "the source cannot continue from the job's position");
                }
                start => return Ok(Some(start?)),
            }
        }
        let spec = self.spec.with_scope(&next);
        credentials::permit(self.sources.connector(), &spec, Task::Source)?;
        compile_patterns(&spec.selection).await?;
        let change = source_start::restart(session, &spec, &known, &self.history, tables_read).await?;
        mask_guard::check_scope_change(&change, &known_tables.unwrap_or_default(), &self.spec.scope().selector())?;
        tables_read.send_replace(None);
        // The skipped part of the log may have statements on objects.
        self.watches.statement_read_us.store(unix_us(), Ordering::Relaxed);
        self.watches.view.send_modify(|view| view.is_over = true);
        let outgoing = Outgoing::Item(Item::Scope(Box::new(change)));
        let bytes = outgoing.wire_bytes();
        self.out.send(outgoing, bytes).await?;
        Ok(None)
    }

    /// Checks that the job's database secret permits access to the schemas of these tables. The table list cannot be trusted,
    /// because it comes from the sink, which may run in another site.
    fn permit_tables(&self, tables: &[SourceTable], catalog: &Catalog) -> Result<(), Error> {
        let tables = tables.iter().chain(catalog.ghosts().iter().map(|ghost| &ghost.definition));
        credentials::permit_schemas(&self.database(), tables.map(|table| table.name.schema.as_str()))
    }

    /// Repeats the stream's startup checks for the tables that a schema change renamed or altered.
    async fn check_changed(&self, start: &Start, before: &Scope, mut changed: Vec<SourceTable>) -> Result<(), FlowError> {
        let wanted = self.spec.scope().selector();
        let unlogged = changed.iter().filter(|table| table.has_unlogged_cascades());
        let errors = cascades::unsupported(unlogged, &start.tables, |name| wanted.choice(name).is_some());
        if let Some(error) = errors.into_iter().next() {
            return Err(cascades::in_backlog(error).into());
        }
        changed.retain(|table| {
            before
                .find(table.name.schema.as_bytes(), table.name.table.as_bytes())
                .is_none()
        });
        self.check_circular(&changed, &start.target_uuid).await
    }

    /// A Kafka sink subscribes again after each schema change, so this also finds a foreign key that is added later.
    async fn check_unpublished_cascades(&self, session: &mut Session, tables: &[SourceTable]) -> Result<(), Error> {
        let next_scope = self.next_scope.borrow().as_ref().map(|scope| scope.selector());
        let is_kept = |table: &&SourceTable| next_scope.as_ref().is_none_or(|wanted| wanted.choice(&table.name).is_some());
        let fault = tables
            .iter()
            .filter(is_kept)
            .find_map(|table| cascades::unpublished(table, &self.spec));
        match fault {
            Some(fault) if cascades::has_unlogged_cascades(session).await? => Err(Error::refused(fault)),
            _ => Ok(()),
        }
    }

    async fn check_circular(&self, tables: &[SourceTable], target_uuid: &str) -> Result<(), FlowError> {
        if !tables.is_empty() {
            let mut session = session::connect(&self.database()).await?;
            source_start::check_circular(&mut session, &self.spec, tables, target_uuid, &*self.guard).await?;
            session.close().await;
        }
        Ok(())
    }

    /// Reads and merges the stream from `start` on. After a schema change, it stops reading and waits.
    async fn stream(
        &self,
        session: Session,
        source: &SharedSource,
        start: &Start,
        scope: Scope,
        clearance: &Clearance,
        unfinished: TransactionSet,
    ) -> Result<Infallible, FlowError> {
        let endpoint = &self.database();
        let (events_out, events) = channel(self.budget_bytes, QUEUE_ITEMS);
        let mut reading = JoinSet::new();
        let pump = Pump::new(ReaderSeries::new(&self.task), self.spill.clone(), events_out);
        let urgency = Urgency::default();
        urgency.set(start.copy.iter().any(|row| !row.is_done));
        if endpoint.ignores_binlog {
            session.close().await;
            reading.spawn(read_changes(IdleSource::new(DUMP_HEARTBEAT), pump));
        } else {
            let scope = scope.with_logged_names(clearance.logged_names().clone());
            let reader = self.open_reader(session, source, start, scope, urgency.clone()).await?;
            reading.spawn(read_changes(reader, pump).in_current_span());
        }
        let interleaver = Interleaver::new(endpoint, &start.tables, &start.copy, start.position.clone())
            .on_server(start.flavor)
            .with_loop_guard(self.spec.has_loop_guard().then(|| start.target_uuid.clone()))
            .with_former_targets((self.guard)().target_site)
            .with_acknowledged(start.acknowledged.clone())
            .with_position_hint(start.hint.clone());
        let tasks = ChunkTasks::new(endpoint.clone(), start.source_uuid.clone())
            .with_copy_spec(self.spec.source.snapshot)
            .with_clearance(clearance);
        let merging = interleave_stage::run(InterleaveArgs {
            interleaver,
            projector: Projector::new(endpoint.clone(), &start.tables)?.with_clearance(clearance, &start.tables),
            held: HeldChunks::new(&start.tables, &start.copy, rand::random()),
            answers: self.watches.requests.answers.clone(),
            minimal: ImageMinimizer::new(&start.tables, self.minimal.clone()),
            tasks,
            series: CopySeries::new(&self.task),
            events,
            heartbeats: self.watches.heartbeats.subscribe(),
            prepared: self.watches.prepared.clone(),
            out: self.out.clone(),
            copy_held: self.copy_held.clone(),
            view: self.watches.view.clone(),
            spec: self.spec.clone(),
            source: endpoint.clone(),
            spare_session: self.spare_session.clone(),
            source_uuid: start.source_uuid.clone(),
            copy_from: start.copy_from.clone(),
            catalog: start.catalog.clone(),
            tables: Arc::clone(&start.tables),
            next_scope: self.next_scope.clone(),
            unfinished,
            urgency,
        });
        let mut merging = pin!(merging);
        tokio::select! {
            result = &mut merging => result,
            (error, queue) = join_next(&mut reading) => {
                // Events read before the error are still sent to the target, so the target stops right before the failed
                // transaction.
                drop(queue);
                drop(timeout(DRAIN_TIMEOUT, merging).await);
                Err(error)
            }
        }
    }

    async fn open_reader(
        &self,
        mut session: Session,
        source: &SharedSource,
        start: &Start,
        scope: Scope,
        urgency: Urgency,
    ) -> Result<BinlogReader, FlowError> {
        let endpoint = &self.database();
        let scope = scope_on_server(&mut session, scope.for_database(self.spec.sink.executes_ddl())).await?;
        self.check_unpublished_cascades(&mut session, &start.tables).await?;
        if self.resumption.borrow().is_some() && start.copy.iter().all(|row| row.is_done) {
            self.spare_session.keep(session);
        } else {
            // Many jobs may be starting, and a copy needs its connections for the rows.
            session.close().await;
        }
        let interest = Interest::Tables {
            scope: Arc::new(scope.clone()),
            reads_progress: self.spec.sink.as_mysql().is_some_and(|sink| sink.reverse_job.is_some()),
            urgency,
        };
        let from = start.position.gtids();
        let relay = self.history.relay.clone();
        let replay = relay.map(|log| relay::replay(log, endpoint.clone(), from.clone()));
        let dumps = Arc::clone(source.dumps());
        let entries = Subscription::open(dumps, start.source_uuid.clone(), from.clone(), interest, replay).await?;
        let reader = BinlogReader::new(entries, scope);
        let reader = reader.skipping(start.skips.clone()).copied_until(start.copy_from.clone());
        let reader = reader.signaling_statements(Arc::clone(&self.watches.statement_read_us));
        Ok(reader.for_sink(&self.spec.sink))
    }
}

/// The rest of a partly committed transaction needs the old rules, and only the job's record can allow those again.
fn blame_update(error: &FlowError) -> FlowError {
    let fix = Action::edit_job("undo the last change to the job's tables")
        .note("It interrupted a partly published transaction. Repeat it when the job has caught up.");
    error.diagnostic().with_fix(fix).into()
}

/// Whether the job could not continue from its position without an operator.
fn is_permanent(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::HistoryChanged | ErrorCode::SourceFailover | ErrorCode::BinlogPurged | ErrorCode::Unsuitable
    )
}

/// Runs the pump, and returns the reader's error together with the queue's sender. Keeping the queue open prevents the merge
/// stage from reporting a closed queue instead of that error.
async fn read_changes(mut reader: impl ChangeReader, mut pump: Pump) -> (FlowError, ByteSender<Vec<ReaderEvent>>) {
    match pump.run(&mut reader).await {
        Ok(()) => {
            // Close the reader, because events after a schema change cannot be decoded until the sink has computed the new
            // definitions.
            drop(reader);
            let _kept = pump;
            std::future::pending().await
        }
        Err(error) => (error, pump.into_sender()),
    }
}
