//! What the jobs of a peer share when they read the same server with the same login: the binlog dumps, and one session that polls
//! the server (docs/algorithms/shared-reader.md).
//!
//! Jobs share only if their connection settings are identical, including the name of the secret. Each job still logs in by itself
//! when it starts, and checks what the secret allows it to read (P13).

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use peer_flow::source::SourceHeartbeat;
use peer_flow::timer::aligned_ticker;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::{ClusterId, Incarnation, JobId, JobName};
use peer_replication::job::SourceSpec;
use peer_replication::job::database::{DatabaseSpec, address};
use peer_replication::stream::{PositionForm, TransactionSet};
use peer_replication::topology::{Purpose, choose, source_warning};
use peer_schema::sql::name::TableName;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::connector::registry::Registry;
use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::preflight::log_coverage::LogCoverage;
use crate::server::address_check::AddressCheck;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::dump_connection::ReaderOptions;
use crate::source::binlog::dumps::{DumpIdentities, Dumps};
use crate::source::binlog::heartbeat;
use crate::source::binlog::prepared_search::PreparedSearch;
use crate::source::session::{self, check_server};
use crate::source::working_tables;
use crate::topology::{self, ServerSet};

/// How often an idle server reports the end of its binlog. A copy waits for these reports (docs/algorithms/copy.md), two dumps of
/// an idle server merge on them, and the server notices a closed dump when it sends one.
pub const DUMP_HEARTBEAT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLLS_PER_CHECK: u64 = 5;
/// The server reads the names of all its tables for a listing.
const POLLS_PER_LISTING: u64 = 60;
/// Time allowed for a transaction to get from the server to the dump, and again from the dump to a job's sender (an estimate).
const DELIVERY_TIME: Duration = Duration::from_millis(5);
/// Number of jobs that may be starting on one server. Each uses about two connections meanwhile.
const STARTS_MAX: usize = 4;
/// A start that takes longer lets the next one begin, because it may be waiting for an operator.
const START_TIME_MAX: Duration = Duration::from_secs(1);

/// The sources that the jobs of one peer read.
#[derive(Clone)]
pub struct SharedSources {
    connector: Connector,
    ids: DumpIdentities,
    prepared_search: PreparedSearch,
    /// The key is the login, the server's UUID and the form of the jobs' positions.
    sources: Registry<(DatabaseSpec, String, PositionForm), SharedSource>,
    starts: Registry<String, Semaphore>,
    /// The key is the servers of a replica set, and the one that is being read.
    failovers: Registry<(Vec<DatabaseSpec>, DatabaseSpec), Shared<BoxFuture<'static, Error>>>,
}

impl SharedSources {
    /// The replica IDs of the dumps are random, so that not even a peer with a copy of this one's data directory has the same.
    pub fn new(connector: Connector, cluster: &ClusterId) -> Self {
        let reader = JobId::new(JobName("shared dump".into()), Incarnation(0));
        let first = ReaderOptions::for_job(cluster, &reader, rand::random(), TransactionSet::default(), DUMP_HEARTBEAT);
        Self {
            connector,
            ids: DumpIdentities::new(first),
            prepared_search: PreparedSearch::default(),
            sources: Registry::default(),
            starts: Registry::default(),
            failovers: Registry::default(),
        }
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.connector
    }

    pub(crate) fn prepared_search(&self) -> &PreparedSearch {
        &self.prepared_search
    }

    /// Waits until a job may start on this server, so that the jobs of a restarted peer do not use up the server's connections.
    /// Drop the result when the job has started.
    pub(crate) async fn start_turn(&self, server: &DatabaseSpec) -> AbortOnDropHandle<()> {
        let turns = self
            .starts
            .get_or_create(address(server), |_| true, || Semaphore::new(STARTS_MAX));
        let turn = turns.acquire_owned().await;
        AbortOnDropHandle::new(tokio::spawn(async move {
            sleep(START_TIME_MAX).await;
            drop(turn);
        }))
    }

    /// Returns the source to which `session` is connected. `database` is the login of that session.
    pub(crate) fn join(&self, database: &Database, session: &Session, form: PositionForm) -> Arc<SharedSource> {
        let server_uuid = session.server_uuid().to_owned();
        let key = (database.spec().clone(), server_uuid.clone(), form);
        self.sources.get_or_create(key, SharedSource::is_running, || {
            SharedSource::start(
                Dumps::new(database.clone(), session.flavor(), self.ids.clone()),
                server_uuid,
                form,
            )
        })
    }

    /// Like `ServerSet::superseded`, with one set of sessions for all jobs that wait for the same.
    pub async fn superseded(&self, source: &SourceSpec, current: &DatabaseSpec) -> Error {
        let is_pending = |failover: &Shared<BoxFuture<'static, Error>>| failover.peek().is_none();
        let failover = self
            .failovers
            .get_or_create((source.servers(), current.clone()), is_pending, || {
                let servers = ServerSet::source(&self.connector, source);
                let current = current.clone();
                async move { servers.superseded(&current).await }.boxed().shared()
            });
        Shared::clone(&failover).await
    }
}

/// The result of one poll of a server.
#[derive(Clone, Debug)]
pub(crate) struct SourcePoll {
    pub began_at: Instant,
    pub heartbeat: SourceHeartbeat,
    /// See `SourceStatus::warning`.
    pub warning: Option<Diagnostic>,
    /// Read in every fifth poll.
    pub coverage: Option<LogCoverage>,
    /// When a poll last found that the account has lost `SELECT` on something.
    pub revoked_at: Option<Instant>,
    /// The tables that were named like working tables at the last listing; empty unless a job has asked for them.
    pub working_names: Arc<[TableName]>,
}

type PollResult = Option<Result<Arc<SourcePoll>, Error>>;

pub(crate) struct SharedSource {
    dumps: Arc<Dumps>,
    polls: watch::Receiver<PollResult>,
    has_loop_guard: Arc<AtomicBool>,
    is_listing_due: Arc<AtomicBool>,
    _polling: AbortOnDropHandle<()>,
}

impl SharedSource {
    fn start(dumps: Arc<Dumps>, server_uuid: String, form: PositionForm) -> Self {
        let (out, polls) = watch::channel(None);
        let poller = Poller {
            dumps: Arc::clone(&dumps),
            form,
            has_loop_guard: Arc::default(),
            is_listing_due: Arc::default(),
            doubt: watch::Sender::default(),
            out,
        };
        Self {
            dumps,
            polls,
            has_loop_guard: Arc::clone(&poller.has_loop_guard),
            is_listing_due: Arc::clone(&poller.is_listing_due),
            _polling: AbortOnDropHandle::new(tokio::spawn(async move {
                let Err(error) = poller.run(&server_uuid).await;
                poller.out.send_replace(Some(Err(error)));
            })),
        }
    }

    fn is_running(&self) -> bool {
        self.polls.has_changed().is_ok() && !matches!(*self.polls.borrow(), Some(Err(_)))
    }

    pub(crate) fn dumps(&self) -> &Arc<Dumps> {
        &self.dumps
    }

    /// Makes the polls include the settings that only a job with a loop guard depends on. They need an additional privilege.
    pub(crate) fn cover_loop_guard(&self) {
        self.has_loop_guard.store(true, Ordering::Relaxed);
    }

    /// Makes the polls list the tables that are named like working tables, beginning with the next one.
    pub(crate) fn list_working_names(&self) {
        self.is_listing_due.store(true, Ordering::Relaxed);
    }

    /// Waits for a poll that began after `time`.
    ///
    /// # Errors
    /// The server does not answer, or its address leads to another server. No job may continue on this source's dumps.
    pub(crate) async fn poll_after(&self, time: Instant) -> Result<Arc<SourcePoll>, Error> {
        let mut polls = self.polls.clone();
        let is_new = |result: &PollResult| match result {
            Some(Ok(poll)) => poll.began_at > time,
            Some(Err(_)) => true,
            None => false,
        };
        let result = polls.wait_for(is_new).await.ok().and_then(|result| result.clone());
        result.unwrap_or_else(|| Err(Error::lost(address(self.dumps.database()), "the server is no longer polled")))
    }

    /// Waits until `poll_after` fails.
    pub(crate) async fn failed(&self) -> Error {
        loop {
            if let Err(error) = self.poll_after(Instant::now()).await {
                return error;
            }
        }
    }
}

/// Fails if the server has left its group, because its heartbeats then say nothing about the group's writes. Otherwise returns
/// `SourceStatus::warning`.
pub(super) async fn check_role(session: &mut Session) -> Result<Option<Diagnostic>, Error> {
    let site = topology::probe(session, &Purpose::Read).await?.into();
    choose(&site, &Purpose::Read).map(source_warning).map_err(topology::refused)
}

struct Poller {
    dumps: Arc<Dumps>,
    form: PositionForm,
    has_loop_guard: Arc<AtomicBool>,
    is_listing_due: Arc<AtomicBool>,
    /// The address check's warning.
    doubt: watch::Sender<Option<Diagnostic>>,
    out: watch::Sender<PollResult>,
}

impl Poller {
    async fn run(&self, server_uuid: &str) -> Result<Infallible, Error> {
        let database = self.dumps.database();
        let mut session = session::connect(database).await?;
        check_server(session.address(), session.server_uuid(), server_uuid)?;
        let address = AddressCheck::begin(&mut session, database).await?;
        tokio::select! {
            failed = self.poll(&mut session) => failed,
            moved = address.await_server_change(|doubt| drop(self.doubt.send_replace(doubt))) => Err(moved),
        }
    }

    async fn poll(&self, session: &mut Session) -> Result<Infallible, Error> {
        let mut ticks = aligned_ticker(POLL_INTERVAL);
        let mut count = 0_u64;
        let mut grants = Grants::read(session).await?;
        let mut revoked_at = None;
        let mut listing: Option<Arc<[TableName]>> = None;
        loop {
            ticks.tick().await;
            count += 1;
            let began_at = Instant::now();
            let coverage = if count.is_multiple_of(POLLS_PER_CHECK) {
                let earlier = std::mem::replace(&mut grants, Grants::read(session).await?);
                if grants.may_select_less_than(&earlier) {
                    revoked_at = Some(Instant::now());
                }
                Some(LogCoverage::read(session, self.has_loop_guard.load(Ordering::Relaxed)).await?)
            } else {
                None
            };
            let is_requested = self.is_listing_due.swap(false, Ordering::Relaxed);
            if is_requested || listing.is_some() && count.is_multiple_of(POLLS_PER_LISTING) {
                listing = Some(working_tables::list(session, None).await?.into());
            }
            let mut heartbeat = heartbeat::read(session, self.form).await?;
            let warning = check_role(session).await?;
            heartbeat.doubt.clone_from(&self.doubt.borrow());
            // A job is up to date only if it knows of all transactions in the heartbeat, including those of other jobs.
            sleep(DELIVERY_TIME).await;
            self.dumps.flush();
            sleep(DELIVERY_TIME).await;
            self.out.send_replace(Some(Ok(Arc::new(SourcePoll {
                began_at,
                heartbeat,
                warning,
                coverage,
                revoked_at,
                working_names: listing.clone().unwrap_or_default(),
            }))));
        }
    }
}
