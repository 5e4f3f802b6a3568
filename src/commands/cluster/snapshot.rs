//! `snapshot`: saves the cluster's own state, and restores what a cluster has lost of it (docs/snapshots.md).
//!
//! A peer only hands out and takes the text of a snapshot. Files are read and written by the command line (`cli::snapshot`).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::commands::arguments::duration;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::table_error;
use crate::commands::text::{put_names, put_wrapped, table};
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::role::Role;
use crate::core::ids::JobName;
use crate::core::snapshot::{ClusterSnapshot, RestoreOutcome, SnapshotOrigin};

/// The one request whose body may be larger than a job.
pub(crate) const RESTORE: Route = Route::post("/v1/snapshot/restore")
    .variant("restore")
    .text_body("text")
    .query();

/// Back up or restore the cluster's jobs and tokens
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer snapshot save cluster.snap")]
#[serde(transparent)]
pub struct SnapshotCommand {
    /// What to do.
    #[command(subcommand)]
    pub action: SnapshotAction,
}

/// The subcommands of `snapshot`.
#[derive(Clone, Debug, PartialEq, Subcommand, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotAction {
    /// Write a snapshot to a file
    Save(SaveSnapshot),
    /// Check a file and list what is in it; needs no peer
    #[serde(skip)]
    Inspect {
        /// The snapshot
        file: PathBuf,
    },
    /// Add what the cluster has lost; jobs come back paused
    Restore(RestoreSnapshot),
    /// Save into a folder again and again, in the foreground
    #[serde(skip)]
    Agent {
        /// The folder, and what is saved.
        #[command(flatten)]
        save: SaveSnapshot,
        /// Time between two snapshots, at least 1s
        #[arg(long, default_value = "1h", value_parser = duration, value_name = "TIME")]
        interval: Duration,
        /// How many snapshots to keep
        #[arg(long, default_value = "30", value_name = "COUNT")]
        retain: NonZeroUsize,
    },
}

/// The arguments of `snapshot save`.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SaveSnapshot {
    /// Where to write
    #[serde(skip)]
    pub path: PathBuf,
    /// Keep the passwords that are written in jobs, in plain text
    #[arg(long)]
    with_passwords: bool,
}

/// The arguments of `snapshot restore`.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreSnapshot {
    /// The snapshot
    #[serde(skip)]
    pub file: PathBuf,
    /// Its text; empty until the file was read.
    #[arg(skip)]
    pub text: String,
    /// If all peers were lost, restore the tokens too, even those that were removed after the snapshot
    #[arg(long)]
    tokens: bool,
}

impl SnapshotCommand {
    fn has_passwords(&self) -> bool {
        matches!(&self.action, SnapshotAction::Save(save) if save.with_passwords)
    }
}

impl PeerCommand for SnapshotCommand {
    type Answer = SnapshotAnswer;

    const ROUTES: &'static [Route] = &[Route::post("/v1/snapshot").variant("save").query(), RESTORE];
    /// Each restored record is one durable write of some milliseconds.
    const TIME_MAX: Duration = Duration::from_secs(120);

    fn access(&self) -> Access<'_> {
        // Saving changes nothing, but the audit must tell who took a copy.
        Access::to_change(Role::Admin, AccessScope::Cluster)
    }

    fn typed(&self) -> Option<String> {
        let words = match &self.action {
            SnapshotAction::Restore(restore) if restore.tokens => "restore --tokens",
            SnapshotAction::Restore(_) => "restore",
            _ if self.has_passwords() => "save --with-passwords",
            _ => "save",
        };
        Some(words.to_owned())
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        Err(CommandError::usage(
            "`snapshot`",
            "the shell, which has no files",
            "the command line",
            "run `peer snapshot`",
        ))
    }

    async fn run(self, peer: &PeerHandle) -> Result<SnapshotAnswer, CommandError> {
        // A peer that has just joined does not know yet what the cluster has, or has purged.
        let synced = peer.me().await_first_sync().await;
        synced.map_err(|_| CommandError::not_ready("this peer", "it is shutting down"))?;
        peer.access().exchange_with_all().await;
        match &self.action {
            SnapshotAction::Restore(restore) => restore.run(peer).await.map(SnapshotAnswer::Restored),
            _ => Ok(SnapshotAnswer::Saved {
                snapshot: block_in_place(|| take(peer, self.has_passwords()).encode()),
            }),
        }
    }
}

fn take(peer: &PeerHandle, has_passwords: bool) -> ClusterSnapshot {
    let origin = SnapshotOrigin {
        cluster_id: peer.me().cluster_id().clone(),
        at: peer.wall_text(),
        peers: peer.view().roster.iter().map(|member| member.id.clone()).collect(),
    };
    let records = peer.jobs().view().records().map(|record| (**record).clone()).collect();
    let mut snapshot = ClusterSnapshot::new(
        origin,
        records,
        (*peer.access().tokens.table()).clone(),
        peer.access().revocations.list(),
    );
    if !has_passwords {
        snapshot.remove_passwords();
    }
    snapshot
}

impl RestoreSnapshot {
    async fn run(&self, peer: &PeerHandle) -> Result<RestoreView, CommandError> {
        let snapshot = block_in_place(|| ClusterSnapshot::decode(&self.text)).map_err(CommandError::invalid)?;
        let revocations = &peer.access().revocations;
        snapshot
            .check_for(peer.me().cluster_id(), peer.name(), revocations.list())
            .map_err(CommandError::invalid)?;
        // Revoked peers are shut out before there are jobs for them to read.
        let stored = revocations.merge(snapshot.revocations().clone()).await;
        stored.map_err(|error| CommandError::failed(error.fault()))?;
        let tokens = self.restore_tokens(peer, &snapshot).await?;
        peer.access().exchange_with_all().await;
        let mut records = BTreeMap::new();
        for saved in snapshot.records() {
            let changed = peer
                .jobs()
                .change(&saved.name, JobTableChange::Restore(Box::new(saved.clone())))
                .await;
            let (record, is_new) = changed.map_err(|error| table_error(&saved.name, error))?;
            if !saved.is_purged() {
                records.insert(saved.name.clone(), RestoreOutcome::of(saved, (!is_new).then_some(&*record)));
            }
        }
        Ok(RestoreView {
            records,
            tokens,
            revoked: revocations.list().names(),
            secrets: snapshot.secrets().clone(),
        })
    }

    /// Returns the names of the tokens that are valid again. A cluster with a member of that time has lost none.
    async fn restore_tokens(&self, peer: &PeerHandle, snapshot: &ClusterSnapshot) -> Result<BTreeSet<String>, CommandError> {
        let (view, mut names) = (peer.view(), BTreeSet::new());
        if self.tokens && !snapshot.origin().peers.iter().any(|id| view.is_live(id)) {
            let stored = peer.access().tokens.change(|table| {
                names = table.restore(snapshot.tokens())?;
                Ok(true)
            });
            stored
                .await
                .map_err(|error| CommandError::not_ready("the token table", &error.to_string()))?;
        }
        Ok(names)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum SnapshotAnswer {
    Saved { snapshot: String },
    Restored(RestoreView),
}

impl AnswerText for SnapshotAnswer {
    fn text(&self, width: u16) -> String {
        match self {
            Self::Saved { snapshot } => snapshot.clone(),
            Self::Restored(view) => view.text(width),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoreView {
    records: BTreeMap<JobName, RestoreOutcome>,
    /// The tokens that are valid again.
    tokens: BTreeSet<String>,
    /// The peers that are revoked now.
    revoked: BTreeSet<String>,
    /// The secrets that stand in for passwords.
    secrets: BTreeSet<String>,
}

impl RestoreView {
    fn text(&self, width: u16) -> String {
        let rows = self
            .records
            .iter()
            .map(|(name, outcome)| vec![name.to_string(), describe(*outcome).to_owned()]);
        let mut text = table(&["NAME", "RESULT"], rows, width);
        put_names(&mut text, "tokens", &self.tokens, width);
        put_names(&mut text, "revoked", &self.revoked, width);
        if self
            .records
            .values()
            .any(|outcome| matches!(outcome, RestoreOutcome::Paused | RestoreOutcome::SwitchInterrupted))
        {
            if !self.secrets.is_empty() {
                put_names(&mut text, "passwords", &self.secrets, width);
            }
            let advice = "Set the secrets that the jobs name, and any that are listed above, with `peer secret set NAME --for HOST:PORT`. Update each job that was changed after the snapshot, or \
                          its tables are copied again under the old rules. Then `peer resume JOB` goes on from the position in the target. \
                          Do not resume a job that was purged or switched after the snapshot: this cluster cannot know of that.";
            put_wrapped(&mut text, "next", advice, width);
        }
        text
    }
}

fn describe(outcome: RestoreOutcome) -> &'static str {
    match outcome {
        RestoreOutcome::Restored => "restored",
        RestoreOutcome::Paused => "restored and paused",
        RestoreOutcome::SwitchInterrupted => "restored and paused; a switch was under way, so check which server takes writes",
        RestoreOutcome::Kept => "not restored: the cluster has it",
        RestoreOutcome::Purged => "not restored: it was purged since",
        RestoreOutcome::Switched => "not restored: it was switched",
    }
}
