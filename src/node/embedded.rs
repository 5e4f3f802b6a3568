//! A private peer inside the `peer copy` process. It runs the same actors and commands as a regular peer, but it has no
//! listeners, its endpoint is on loopback only, and its key and job table are temporary.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

use crate::actors::requests::target_commands;
use crate::commands::error::CommandError;
use crate::commands::{self, Command, CommandResponse, RequestContext};
use crate::config::cluster::parse_cluster;
use crate::config::flags::Overrides;
use crate::config::secrets::KnownPassword;
use crate::core::access::caller::Caller;
use crate::core::ids::{Incarnation, JobId};
use crate::core::job::spec::JobSpec;
use crate::core::supervision::PeerStage;
use crate::gossip::keys::Departure;
use crate::mysql::credentials;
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
    /// Starts the peer. `passwords` are its named secrets, which are never written to disk. The peer logs only if `PEER_LOG` is
    /// set.
    ///
    /// # Errors
    /// The temporary folder cannot be written.
    pub(crate) async fn start(passwords: Vec<(String, KnownPassword)>) -> Result<Self, CommandError> {
        let unusable =
            |error: String| CommandError::local("temporary directory", &error, "", "set TMPDIR to a writable directory");
        if std::env::var_os("PEER_LOG").is_some() {
            super::start_log(LogFormat::Text)?;
        }
        drop(disable_core_dumps());
        let folder = tempfile::Builder::new()
            .prefix("peer-copy-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| unusable(error.to_string()))?;
        let text = "[peer]\ndata_dir = \".\"\n[listen]\npeer = \"127.0.0.1:0\"\n";
        let config =
            parse_cluster(text, Some(folder.path()), &Overrides::default(), "peer-copy").map_err(CommandError::failed)?;
        let key = ClusterKey::generate().and_then(|key| key.save(&config.key_file));
        key.map_err(|error| CommandError::failed(error.fault()))?;
        credentials::set_store(config.secrets.clone().with_passwords(passwords));
        let parts = RunningNode::start(&config, &Mode::Start, None, &ports()).await?;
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

    /// Returns whether an earlier run of this job left its progress on the target. Errors are ignored here, because the job's
    /// check reports them.
    pub(crate) async fn has_progress(&self, spec: &JobSpec) -> bool {
        target_commands::read_fence(&first_incarnation(spec), &spec.sink)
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

    /// Deletes this run's progress from the target.
    ///
    /// # Errors
    /// The target is unreachable or returns an error, or another run has taken over.
    pub(crate) async fn forget_progress(&self, spec: &JobSpec) -> Result<(), CommandError> {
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
