//! A private peer inside the `peer copy` process. It runs the same actors and commands as a regular peer, but it has no
//! listeners, its endpoint is on loopback only, and its key and job table are temporary.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use peer_cluster::access::Caller;
use peer_cluster::supervision::PeerStage;
use peer_flow::login::secrets::KnownPassword;
use peer_mysql::connector::Connector;
use peer_mysql::verify::comparison::await_applied;
use peer_replication::check::Checks;
use peer_replication::diagnostic::Diagnostic;
use peer_replication::ids::{Incarnation, JobId};
use peer_replication::job::JobSpec;
use peer_replication::stream::{TransactionId, TransactionSet};
use peer_replication::verify::{VerifyReport, VerifyRequest};
use tempfile::TempDir;
use tokio_util::task::AbortOnDropHandle;

use crate::actors::requests::check::check_job;
use crate::actors::requests::target_commands;
use crate::actors::verify::runs;
use crate::commands::error::CommandError;
use crate::commands::inspect::status::{Status, StatusView};
use crate::commands::job::holds::Stop;
use crate::commands::{self, Command, CommandResponse, RequestContext};
use crate::config::cluster::parse_cluster;
use crate::config::flags::Overrides;
use crate::gossip::keys::Departure;
use crate::node::startup::RunningNode;
use crate::node::{Mode, disable_core_dumps, ports};
use crate::telemetry::log;
use crate::telemetry::log_format::LogFormat;
use crate::transport::key::ClusterKey;

pub(crate) struct EmbeddedPeer {
    parts: RunningNode,
    _folder: TempDir,
}

impl EmbeddedPeer {
    /// Starts the peer. `passwords` are its named secrets, which are never written to disk. The peer continues with what
    /// `connector` has learned about the servers. It logs only if `PEER_LOG` is set.
    ///
    /// # Errors
    /// The temporary folder cannot be written.
    pub(crate) async fn start(connector: &Connector, passwords: Vec<(String, KnownPassword)>) -> Result<Self, CommandError> {
        let unusable =
            |error: String| CommandError::local("temporary directory", &error, "", "set TMPDIR to a writable directory");
        if std::env::var_os("PEER_LOG").is_some() {
            crate::node::start_log(LogFormat::Text)?;
        }
        drop(disable_core_dumps());
        let folder = tempfile::Builder::new()
            .prefix("peer-copy-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| unusable(error.to_string()))?;
        let text = "[peer]\ndata_dir = \".\"\n[listen]\npeer = \"127.0.0.1:0\"\n";
        let mut config =
            parse_cluster(text, Some(folder.path()), &Overrides::default(), "peer-copy").map_err(CommandError::failed)?;
        config.is_embedded = true;
        let key = ClusterKey::generate().and_then(|key| key.save(&config.key_file));
        key.map_err(CommandError::failed)?;
        let connector = connector.with_secrets(config.secrets.clone().with_passwords(passwords));
        let parts = RunningNode::start(&config, connector, &Mode::Start, None, &ports()).await?;
        parts.supervisor.enter(PeerStage::Serving).await;
        Ok(Self { parts, _folder: folder })
    }

    pub(crate) async fn run(&self, command: Command) -> Result<CommandResponse, CommandError> {
        let context = RequestContext {
            caller: Caller::this_peer(),
            reason: String::new(),
        };
        commands::answer(&self.parts.handle, &context, command).await
    }

    /// Runs the checks of `peer submit`. If `is_resumed`, the target's tables may have rows.
    pub(crate) async fn check(&self, spec: &JobSpec, is_resumed: bool) -> Checks {
        check_job(&self.parts.handle, spec, is_resumed).await
    }

    pub(crate) async fn status(&self, spec: &JobSpec) -> Result<StatusView, CommandError> {
        match self.run(Command::Status(Status { job: spec.name.clone() })).await? {
            CommandResponse::Status(status) => Ok(status),
            _ => unreachable!("a command has its own answer"),
        }
    }

    /// Waits until the job has created its tables, and at most `tables_left` of them lack rows or indexes.
    pub(crate) async fn await_copy(&self, spec: &JobSpec, tables_left: usize) {
        let feeds = self.parts.handle.me().verify_feeds();
        feeds
            .await_copy(&first_incarnation(spec), |uncopied| uncopied.len() <= tables_left)
            .await;
    }

    /// Waits until the job has applied `executed`, and returns the last transaction that has changed the target.
    ///
    /// # Errors
    /// The job has stopped, or makes no progress.
    pub(crate) async fn last_change_up_to(
        &self,
        spec: &JobSpec,
        executed: TransactionSet,
    ) -> Result<Option<TransactionId>, CommandError> {
        let applied = runs::applied(&self.parts.handle, &first_incarnation(spec));
        let waited = await_applied(&applied, &executed).await;
        waited.map_err(|error| CommandError::failed(error.diagnostic()))?;
        let feed = self.parts.handle.me().verify_feeds().get(&first_incarnation(spec));
        Ok(feed.and_then(|feed| feed.last_change()))
    }

    /// Begins to compare all tables in the background, each as soon as it is copied. The returned future yields the report.
    pub(crate) fn compare(&self, spec: &JobSpec) -> impl Future<Output = Result<VerifyReport, Diagnostic>> + use<> {
        let peer = self.parts.handle.clone();
        let job = spec.name.clone();
        let request = VerifyRequest {
            one_of: 1,
            copy_run: Some(rand::random()),
            ..VerifyRequest::default()
        };
        let task = tokio::spawn(async move { runs::complete(&peer, &job, request).await });
        let task = AbortOnDropHandle::new(task);
        async move { task.await.expect("the comparison does not panic") }
    }

    pub(crate) fn running_comparison(&self, spec: &JobSpec) -> Option<VerifyReport> {
        self.parts.handle.verifications().running(&first_incarnation(spec))
    }

    /// Stops the job and fences it out, so that it commits nothing afterwards.
    pub(crate) async fn stop_job(&self, spec: &JobSpec) -> Result<(), CommandError> {
        let stop = Stop {
            job: spec.name.clone(),
            fence: true,
            hide: false,
        };
        self.run(Command::Stop(stop)).await.map(drop)
    }

    /// Returns whether an earlier run of this job left its progress on the target. Errors are ignored here, because the job's
    /// check reports them.
    pub(crate) async fn has_progress(&self, spec: &JobSpec) -> bool {
        target_commands::read_fence(self.parts.me.connector(), &first_incarnation(spec), &spec.sink)
            .await
            .is_ok_and(|fence| fence.is_some())
    }

    /// Fences out an earlier run of the job, and deletes its progress from the target.
    ///
    /// # Errors
    /// The target is unreachable, or returns an error.
    pub(crate) async fn discard_earlier_run(&self, spec: &JobSpec) -> Result<(), CommandError> {
        let purged = target_commands::adopt_and_purge(&self.parts.handle, first_incarnation(spec), &spec.sink).await;
        purged.map_err(CommandError::failed)
    }

    /// Stops the job, and deletes its progress from the target.
    ///
    /// # Errors
    /// The target is unreachable or returns an error, or another run has taken over.
    pub(crate) async fn forget_progress(&self, spec: &JobSpec) -> Result<(), CommandError> {
        let stop = Stop {
            job: spec.name.clone(),
            ..Stop::default()
        };
        self.run(Command::Stop(stop)).await?;
        let peer = &self.parts.handle;
        let Some(record) = peer.record(&spec.name) else {
            return Ok(());
        };
        let purged = target_commands::purge_target(peer, &record, &spec.sink).await;
        purged.map(drop).map_err(CommandError::failed)
    }

    /// Stops the tasks gracefully, so that the fence is released.
    pub(crate) async fn stop(self) {
        self.parts.stop_tasks(Departure::Permanent).await;
        log::flush();
    }
}

fn first_incarnation(spec: &JobSpec) -> JobId {
    JobId::new(spec.name.clone(), Incarnation(1))
}
