//! `cluster snapshot`: saves the cluster's state, and restores any parts of that state that the cluster has lost
//! (docs/operations/snapshots.md).
//!
//! A peer only sends and receives the text of a snapshot. Files are read and written by the command line (`cli::snapshot`).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use peer_cluster::access::Role;
use peer_cluster::cutover::Cutover;
use peer_cluster::job_table::operations::OperationError;
use peer_cluster::job_table::{DatabaseGroup, JobRecord};
use peer_cluster::snapshot::{ClusterSnapshot, RestoreOutcome, SnapshotOrigin};
use peer_replication::ids::JobName;
use peer_upgrade::settings::require_support;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::{JobTableChange, JobTableError};
use crate::actors::request_work;
use crate::commands::arguments::duration;
use crate::commands::authorization::{Access, AccessScope, check_job};
use crate::commands::error::{CommandError, table_error};
use crate::commands::http_request::Route;
use crate::commands::text::{table, write_names, write_wrapped};
use crate::commands::{PeerCommand, ResponseText};

/// The only route whose request body may exceed the size limit of a job file.
pub(crate) const RESTORE: Route = Route::post("/v1/snapshot/restore")
    .variant("restore")
    .text_body("text")
    .query();

/// Back up or restore the cluster's jobs and tokens
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer cluster snapshot save cluster.snap")]
#[serde(transparent)]
pub struct SnapshotCommand {
    /// What to do.
    #[command(subcommand)]
    pub action: SnapshotAction,
}

/// The subcommands of `cluster snapshot`.
#[derive(Clone, Debug, PartialEq, Subcommand, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotAction {
    /// Write a snapshot to a file
    Save(SaveSnapshot),
    /// Check a snapshot file and list its contents; needs no peer
    #[serde(skip)]
    Inspect {
        /// The snapshot
        file: PathBuf,
    },
    /// Restore what the cluster has lost; restored jobs are paused
    Restore(RestoreSnapshot),
    /// Save snapshots to a folder periodically, in the foreground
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

/// The arguments of `cluster snapshot save`.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SaveSnapshot {
    /// The path to write to
    #[serde(skip)]
    pub path: PathBuf,
    /// Keep the passwords that are written in jobs, in plain text
    #[arg(long)]
    pub with_passwords: bool,
    /// Saves only what another cluster needs to mirror the caller's jobs.
    #[arg(skip)]
    pub mirror: bool,
}

/// The arguments of `cluster snapshot restore`.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreSnapshot {
    /// The snapshot
    #[serde(skip)]
    pub file: PathBuf,
    /// Its text; empty until the file was read.
    #[arg(skip)]
    pub text: String,
    /// Also restore the tokens, even those removed after the snapshot; use this if all peers were lost
    #[arg(long)]
    tokens: bool,
    /// The snapshot is of another cluster, whose jobs are mirrored.
    #[arg(skip)]
    mirror: bool,
}

impl SnapshotCommand {
    fn has_passwords(&self) -> bool {
        matches!(&self.action, SnapshotAction::Save(save) if save.with_passwords)
    }
}

impl PeerCommand for SnapshotCommand {
    type Answer = SnapshotResponse;

    const ROUTES: &'static [Route] = &[Route::post("/v1/snapshot").variant("save").query(), RESTORE];
    /// A restore needs a long timeout, because each record takes a durable write of several milliseconds.
    const TIMEOUT: Duration = Duration::from_secs(120);

    fn access(&self) -> Access<'_> {
        match &self.action {
            SnapshotAction::Save(save) if save.mirror && !save.with_passwords => Access::read(Role::Viewer, AccessScope::Jobs),
            SnapshotAction::Restore(restore) if restore.mirror => Access::write(Role::Admin, AccessScope::Jobs),
            // Saving changes nothing, but is treated as a change so that the audit log shows who took a snapshot.
            _ => Access::write(Role::Admin, AccessScope::Cluster),
        }
    }

    fn audit_arguments(&self) -> Option<String> {
        let words = match &self.action {
            SnapshotAction::Restore(restore) if restore.mirror => "mirror",
            SnapshotAction::Restore(restore) if restore.tokens => "restore --tokens",
            SnapshotAction::Restore(_) => "restore",
            _ if self.has_passwords() => "save --with-passwords",
            _ => "save",
        };
        Some(words.to_owned())
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        Err(CommandError::usage(
            "`cluster snapshot`",
            "the admin shell cannot read or write files",
            "the command line",
            "run `peer cluster snapshot`",
        ))
    }

    async fn run(self, peer: &PeerHandle) -> Result<SnapshotResponse, CommandError> {
        // Wait for the first sync, because a peer that has just joined does not yet know which jobs exist or were purged.
        let synced = peer.me().await_first_sync().await;
        synced.map_err(|_| CommandError::not_ready("this peer", "the peer is shutting down"))?;
        match &self.action {
            SnapshotAction::Restore(restore) => {
                peer.access().exchange_with_all().await;
                restore.run(peer).await.map(SnapshotResponse::Restored)
            }
            action => {
                // A mirror copies no tokens.
                let is_for_mirror = matches!(action, SnapshotAction::Save(save) if save.mirror);
                if !is_for_mirror {
                    peer.access().exchange_with_all().await;
                }
                let _admitted = request_work::admit_job_file(peer.caller()).await;
                let has_passwords = self.has_passwords();
                let peer = peer.clone();
                let snapshot = request_work::run(move |_| take_snapshot(&peer, has_passwords, is_for_mirror).encode()).await;
                Ok(SnapshotResponse::Saved { snapshot })
            }
        }
    }
}

fn take_snapshot(peer: &PeerHandle, has_passwords: bool, is_for_mirror: bool) -> ClusterSnapshot {
    let origin = SnapshotOrigin {
        cluster_id: peer.me().cluster_id().clone(),
        at: peer.now_rfc3339(),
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
    if is_for_mirror {
        snapshot.retain_jobs(|job| peer.caller().covers(job));
    }
    snapshot
}

impl RestoreSnapshot {
    pub(crate) fn to_mirror(snapshot: &ClusterSnapshot) -> Self {
        Self {
            text: snapshot.encode(),
            mirror: true,
            ..Self::default()
        }
    }

    async fn run(&self, peer: &PeerHandle) -> Result<RestoreView, CommandError> {
        let snapshot = block_in_place(|| peer_upgrade::snapshot::read(&self.text)).map_err(CommandError::invalid)?;
        snapshot
            .validate_records(peer.wall_ms().saturating_mul(1000))
            .map_err(CommandError::invalid)?;
        let view = peer.view();
        for entry in snapshot.records().iter().flat_map(|record| record.spec.values()) {
            require_support(&entry.spec, view.remaining_members()).map_err(CommandError::invalid)?;
        }
        if self.mirror {
            return mirror(peer, &snapshot).await;
        }
        let revocations = &peer.access().revocations;
        snapshot
            .check_for(peer.me().cluster_id(), peer.name(), revocations.list())
            .map_err(CommandError::invalid)?;
        // Restore revocations first, so that revoked peers cannot read the restored jobs.
        let saved = snapshot.revocations().clone();
        let via = peer.caller().via().clone();
        let stored = revocations.change(move |list| list.merge(saved, &via)).await;
        stored.map_err(|error| CommandError::failed(error.diagnostic()))?;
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

    /// Restores the tokens if `--tokens` is set, and returns their names.
    /// Restores nothing if a peer listed in the snapshot is still alive, because the cluster has then lost no tokens.
    async fn restore_tokens(&self, peer: &PeerHandle, snapshot: &ClusterSnapshot) -> Result<BTreeSet<String>, CommandError> {
        let view = peer.view();
        if !self.tokens || snapshot.origin().peers.iter().any(|id| view.is_live(id)) {
            return Ok(BTreeSet::new());
        }
        let access = peer.access();
        let now = peer.wall_ms() / 1000;
        let restored = access
            .tokens
            .change(|table| table.restore(snapshot.tokens(), peer.caller().via(), &access.revocations.list(), now));
        restored
            .await
            .map_err(|error| CommandError::not_ready("the token table", &error.to_string()))
    }
}

/// Mirrors the jobs and database groups of another cluster.
/// The answer lists the jobs that changed, and those that cannot be mirrored.
async fn mirror(peer: &PeerHandle, snapshot: &ClusterSnapshot) -> Result<RestoreView, CommandError> {
    let origin = snapshot.origin();
    if origin.peers.contains(peer.node()) {
        return Err(CommandError::usage(
            "--from",
            "a peer of the same cluster",
            "a peer of another cluster",
            "name the standby cluster with --address",
        ));
    }
    let mut records = BTreeMap::new();
    let caller = peer.caller();
    let (mut jobs, groups): (Vec<_>, Vec<_>) = snapshot.records().iter().partition(|record| record.name.is_valid());
    jobs.retain(|record| record.is_alive() || caller.covers(&record.name));
    jobs.iter().try_for_each(|record| check_job(caller, &record.name))?;
    // Skip the database groups that are used by this cluster's own (not mirrored) jobs, or by jobs that the caller cannot access.
    // Overwriting such a group could redirect those jobs to another server.
    let groups_of = |record: &JobRecord| {
        record
            .job_spec()
            .map(|spec| spec.groups().map(DatabaseGroup::record_name).collect::<Vec<_>>())
            .unwrap_or_default()
    };
    let table = peer.jobs().view();
    let own: BTreeSet<_> = table
        .records()
        .filter(|record| record.is_alive() && (record.mirrored_from().is_none() || !caller.covers(&record.name)))
        .flat_map(|record| groups_of(record))
        .collect();
    let needed: BTreeSet<_> = jobs.iter().flat_map(|record| groups_of(record)).collect();
    let (kept, groups): (Vec<_>, Vec<_>) = groups
        .into_iter()
        .filter(|record| needed.contains(&record.name))
        .cloned()
        .partition(|record| own.contains(&record.name));
    records.extend(kept.into_iter().map(|record| (record.name, RestoreOutcome::Kept)));
    if peer.jobs().merge_records(groups).await != Some(true) {
        return Err(CommandError::not_ready("job table", "the database groups were not stored"));
    }
    for original in jobs {
        if !original.is_alive() && peer.record(&original.name).is_none() {
            continue;
        }
        let change = JobTableChange::Mirror(Box::new(original.clone()), origin.cluster_id.clone(), peer.new_instance());
        let (record, is_changed) = match peer.jobs().change(&original.name, change).await {
            Err(JobTableError::Refused(OperationError::Absent)) => continue,
            changed => changed.map_err(|error| table_error(&original.name, error))?,
        };
        let is_foreign = record
            .mirrored_from()
            .is_some_and(|from| from.cluster_id == origin.cluster_id);
        let outcome = match (is_changed, record.is_alive()) {
            (true, true) => RestoreOutcome::Mirrored,
            (true, false) => RestoreOutcome::Removed,
            (false, true) if !is_foreign => RestoreOutcome::Kept,
            (false, false) if original.is_alive() && !Cutover::is_retired(original) => RestoreOutcome::Purged,
            (false, _) => continue,
        };
        records.insert(original.name.clone(), outcome);
    }
    Ok(RestoreView {
        records,
        tokens: BTreeSet::new(),
        revoked: BTreeSet::new(),
        secrets: snapshot.secrets().clone(),
    })
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum SnapshotResponse {
    Saved { snapshot: String },
    Restored(RestoreView),
}

impl ResponseText for SnapshotResponse {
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
    /// Names of the restored tokens.
    tokens: BTreeSet<String>,
    /// Names of all peers that are revoked after the restore.
    revoked: BTreeSet<String>,
    /// Names of the secrets that replace the jobs' passwords.
    secrets: BTreeSet<String>,
}

impl RestoreView {
    /// Returns two lists: a line for each job that mirroring changed, and warnings about skipped jobs and replaced passwords.
    pub(crate) fn mirror_lines(&self) -> (Vec<String>, BTreeSet<String>) {
        let mut changes = Vec::new();
        let mut remarks = BTreeSet::new();
        for (name, outcome) in &self.records {
            let obstacle = match outcome {
                RestoreOutcome::Kept => "the standby cluster is running or using this job",
                RestoreOutcome::Purged => "it was purged in the standby cluster",
                other => {
                    changes.push(format!("{name}: {}", describe(*other)));
                    continue;
                }
            };
            remarks.insert(format!("{name}: not mirrored, because {obstacle}"));
        }
        if !self.secrets.is_empty() {
            let names = self.secrets.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            remarks.insert(format!(
                "Passwords were replaced by the secrets {names}. Set them with `peer secret set`, or use --with-passwords."
            ));
        }
        (changes, remarks)
    }

    fn text(&self, width: u16) -> String {
        let rows = self
            .records
            .iter()
            .map(|(name, outcome)| vec![name.to_string(), describe(*outcome).to_owned()]);
        let mut text = table(&["NAME", "RESULT"], rows, width);
        write_names(&mut text, "tokens", &self.tokens, width);
        write_names(&mut text, "revoked", &self.revoked, width);
        if self
            .records
            .values()
            .any(|outcome| matches!(outcome, RestoreOutcome::Paused | RestoreOutcome::SwitchInterrupted))
        {
            if !self.secrets.is_empty() {
                write_names(&mut text, "passwords", &self.secrets, width);
            }
            let advice = "Use `peer secret set NAME --for HOST:PORT` to set the secrets that the jobs refer to, and any secrets \
                listed above. Update each job that was changed after the snapshot; otherwise its tables are copied again under \
                the old rules. Then run `peer resume JOB` to continue from the position in the target. Do not resume a job that \
                was purged or switched after the snapshot, because this cluster has no record of the purge or switch.";
            write_wrapped(&mut text, "next", advice, width);
        }
        text
    }
}

fn describe(outcome: RestoreOutcome) -> &'static str {
    match outcome {
        RestoreOutcome::Restored => "restored",
        RestoreOutcome::Paused => "restored and paused",
        RestoreOutcome::SwitchInterrupted => "restored and paused; a switch was running, so check which server accepts writes",
        RestoreOutcome::Mirrored => "mirrored and stopped",
        RestoreOutcome::Removed => "purged, as in the other cluster",
        RestoreOutcome::Kept => "not restored: the cluster already has it",
        RestoreOutcome::Purged => "not restored: it was purged after the snapshot",
        RestoreOutcome::Switched => "not restored: it was switched",
    }
}
