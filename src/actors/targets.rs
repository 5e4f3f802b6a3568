//! Chooses the implementation for a job's kind of target, MySQL or Kafka.
//!
//! Tasks, placement and requests pass a job's sink to this module, and need not know its kind. All other kind-specific code
//! matches exhaustively on `SinkSpec`, so the compiler points out every place that a new kind must handle.

use async_trait::async_trait;
use futures_util::future::join_all;
use peer_cluster::placement::reach::ServerLogin;
use peer_flow::error::FlowError;
use peer_flow::sink::{OtherWriters, OwnershipStore};
use peer_kafka::connection::KafkaConnector;
use peer_kafka::ownership::KafkaOwnership;
use peer_kafka::target::KafkaTarget;
use peer_mysql::connector::Connector;
use peer_mysql::connector::credentials;
use peer_mysql::error::Error;
use peer_mysql::preflight::{self, WallClock};
use peer_mysql::sink::ownership::Ownership;
use peer_mysql::sink::preflight::check_target;
use peer_mysql::sink::{Target, TargetServers};
use peer_replication::apply::TargetInspection;
use peer_replication::check::{CheckReport, CheckRequest, ConnectFailure};
use peer_replication::diagnostic::{Diagnostic, Disposition};
use peer_replication::ids::{JobId, JobInstanceId};
use peer_replication::job::database::DatabaseSpec;
use peer_replication::job::{SinkSpec, Task};
use peer_replication::ownership::{AcquireRequest, EvictedOwner, FenceRow};
use peer_replication::secret::SecretUse;
use tokio_util::sync::CancellationToken;

use crate::actors::job_table::table::JobTable;
use crate::actors::sink::args::SinkArgs;
use crate::actors::sink::task as sink_task;

/// Runs a sink task, see [`sink_task::run`].
pub(crate) async fn run_sink(args: SinkArgs, servers: TargetServers, stop: CancellationToken) -> Result<(), FlowError> {
    let connector = servers.connector();
    credentials::permit(connector, &args.spec, Task::Sink)?;
    match args.spec.sink.kind.clone() {
        SinkSpec::Mysql(sink) => {
            let target = servers.target(&sink, &args.request.job).await?;
            Box::pin(sink_task::run::<Target>(args, target, stop)).await
        }
        SinkSpec::Kafka(sink) => {
            let kafka = KafkaConnector::new(connector.secrets(), &sink);
            Box::pin(sink_task::run::<KafkaTarget>(args, kafka, stop)).await
        }
    }
}

/// Returns the cluster's jobs as the possible writers of a job's target tables.
pub(crate) fn other_writers(jobs: &JobTable) -> OtherWriters {
    let table = jobs.watch();
    OtherWriters::new(move || {
        let view = table.borrow().clone();
        view.records()
            .filter(|record| record.is_alive())
            .filter_map(|record| {
                Some((
                    record.job_spec()?,
                    record.claim.as_ref().map(|claim| claim.target_uuid.clone()),
                ))
            })
            .collect()
    })
}

/// Tests a login. Returns the reason if it fails, and `None` if it succeeds.
pub(crate) async fn try_login(connector: &Connector, login: ServerLogin) -> Option<ConnectFailure> {
    match login {
        ServerLogin::Mysql(database) => preflight::probe(&connector.database(&database)).await,
        ServerLogin::Kafka(sink) if sink.is_stdout => None,
        ServerLogin::Kafka(sink) => {
            let error = KafkaConnector::new(connector.secrets(), &sink).connect().await.err()?;
            Some(ConnectFailure {
                fault: error.diagnostic(),
                is_refused: error.disposition() == Disposition::Fatal,
            })
        }
    }
}

/// Like `try_login`, but succeeds if one of the servers accepts the login.
pub(crate) async fn try_logins(connector: &Connector, servers: Vec<DatabaseSpec>) -> Option<ConnectFailure> {
    let logins = servers
        .into_iter()
        .map(|server| try_login(connector, ServerLogin::Mysql(server)));
    join_all(logins).await.into_iter().reduce(|first, next| next.and(first))?
}

pub(crate) async fn try_target(connector: &Connector, sink: &SinkSpec) -> Option<ConnectFailure> {
    match sink {
        SinkSpec::Mysql(sink) => try_logins(connector, sink.servers()).await,
        SinkSpec::Kafka(_) => try_login(connector, ServerLogin::from_sink(sink)).await,
    }
}

/// Inspects a job's target for `peer check`.
///
/// # Errors
/// The connection to a MySQL server was lost during the check.
pub(crate) async fn check(connector: &Connector, question: &CheckRequest, now_us: WallClock<'_>) -> Result<CheckReport, Error> {
    match &question.spec.sink.kind {
        SinkSpec::Mysql(sink) => check_target(connector, sink, question, now_us).await,
        SinkSpec::Kafka(sink) if sink.is_stdout => Ok(CheckReport::default()),
        SinkSpec::Kafka(sink) => Ok(CheckReport {
            findings: peer_kafka::check::check(&KafkaConnector::new(connector.secrets(), sink), question).await,
            ..CheckReport::default()
        }),
    }
}

/// Asks a job's target which other jobs write to the job's tables. Kafka does not track the writers of a topic, so it reports
/// none.
///
/// # Errors
/// The same as for `check`.
pub(crate) async fn writers(connector: &Connector, question: &CheckRequest) -> Result<CheckReport, Error> {
    let writers = match question.spec.sink.kind {
        SinkSpec::Mysql(_) => preflight::writers(connector, &question.spec, &question.own).await?,
        SinkSpec::Kafka(_) => Vec::new(),
    };
    Ok(CheckReport {
        writers,
        ..CheckReport::default()
    })
}

/// Access to the fence and progress of jobs on a target of any kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TargetOwnership<'a> {
    connector: &'a Connector,
    sink: &'a SinkSpec,
}

macro_rules! of_kind {
    ($self:ident.$method:ident($argument:ident)) => {{
        $self.permit().map_err(|error| error.diagnostic())?;
        match $self.sink {
            SinkSpec::Mysql(sink) => Ownership::new($self.connector, sink)
                .$method($argument)
                .await
                .map_err(|error| error.diagnostic()),
            SinkSpec::Kafka(sink) => KafkaOwnership::new(KafkaConnector::new($self.connector.secrets(), sink))
                .$method($argument)
                .await
                .map_err(|error| error.diagnostic()),
        }
    }};
}

impl<'a> TargetOwnership<'a> {
    pub(crate) fn new(connector: &'a Connector, sink: &'a SinkSpec) -> Self {
        Self { connector, sink }
    }

    /// Like `inspect`, but on a session that this peer's jobs share. Returns `None` if the fence cannot be read.
    pub(crate) async fn inspect_shared(self, servers: &TargetServers, job: &JobId) -> Option<FenceRow> {
        let SinkSpec::Mysql(sink) = self.sink else {
            return self.inspect(job).await.ok()?;
        };
        self.permit().ok()?;
        let target = servers.target(sink, job).await.ok()?;
        target.ownership().inspect(job).await.ok()?
    }

    fn permit(self) -> Result<(), Error> {
        let target = &self.connector.database(self.sink.endpoint());
        let meta = self.sink.meta_schema();
        match credentials::permit_use(target, SecretUse::Write)? {
            Some(policy) if !policy.schemas().allows_meta(meta) => Err(credentials::forbidden_schema(target, meta)),
            _ => Ok(()),
        }
    }
}

#[async_trait]
impl OwnershipStore for TargetOwnership<'_> {
    type Error = Diagnostic;

    async fn inspect(&self, job: &JobId) -> Result<Option<FenceRow>, Diagnostic> {
        of_kind!(self.inspect(job))
    }

    async fn inspect_progress(&self, job: &JobId) -> Result<TargetInspection, Diagnostic> {
        of_kind!(self.inspect_progress(job))
    }

    async fn earlier_incarnations(&self, request: &AcquireRequest) -> Result<Vec<(JobId, JobInstanceId)>, Diagnostic> {
        of_kind!(self.earlier_incarnations(request))
    }

    async fn fence_out(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, Diagnostic> {
        of_kind!(self.fence_out(request))
    }

    async fn adopt(&self, request: &AcquireRequest) -> Result<Option<EvictedOwner>, Diagnostic> {
        of_kind!(self.adopt(request))
    }

    async fn purge(&self, request: &AcquireRequest) -> Result<bool, Diagnostic> {
        of_kind!(self.purge(request))
    }
}
