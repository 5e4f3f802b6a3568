//! `submit`: accepts a new job, or a new version of a job.
//!
//! If the job's databases fail the checks, the job is refused and all findings of `check` are returned. If the only problem is
//! that no peer is eligible, the job is accepted and waits for one. `set` and `revert` also create a version, and return the same
//! answer.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use peer_cluster::access::Role;
use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::with_standing_requests;
use peer_cluster::job_table::operations::OperationError;
use peer_replication::check::{CheckLine, OnMissingTables};
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode, Severity, Side};
use peer_replication::ids::{Incarnation, JobId, JobInstanceId, JobName};
use peer_replication::job::document::to_document;
use peer_replication::job::spec_diff::differences;
use peer_replication::job::widening::newly_sent;
use peer_replication::job::{JobSpec, RiskList};
use peer_upgrade::settings::require_support;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::{JobTableChange, JobTableError};
use crate::actors::requests::check::check_job_with;
use crate::actors::requests::job_overlap::reference_fault;
use crate::actors::requests::missing_secrets::missing_secrets;
use crate::actors::requests::table_plan::job_tables;
use crate::actors::requests::target_commands::adopt_in_target;
use crate::commands::arguments::{JobText, ParsedJob, duration, note_lines};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, table_error};
use crate::commands::http_request::Route;
use crate::commands::job::check;
use crate::commands::job::plan::{check_update, spec_with_progress, update_faults, warnings_or_refusal, write_newly_sent};
use crate::commands::job::rule_update::rule_update_fault;
use crate::commands::job_change::{live_job, refuse_during_switch};
use crate::commands::mask_changes::MaskChanges;
use crate::commands::target::target_error;
use crate::commands::{CHECKED_ANSWER_TIMEOUT, PeerCommand, ResponseText};

/// Submit a job; --wait follows it until it streams
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer submit orders.toml --wait")]
#[serde(deny_unknown_fields)]
pub struct Submit {
    #[command(flatten)]
    pub file: JobText,
    /// Follow the job until it streams
    #[arg(long)]
    #[serde(skip)]
    pub wait: bool,
    /// Maximum time to wait; the job continues after a timeout
    #[arg(long, default_value = "10m", value_parser = duration, requires = "wait", value_name = "TIME")]
    #[serde(skip)]
    pub timeout: Duration,
    /// Create a new version if the job exists with different content
    #[arg(long)]
    #[serde(default)]
    pub update: bool,
    /// Update only if this is the job's current version
    #[arg(long, requires = "update", value_name = "N")]
    pub expect_version: Option<u64>,
    /// Resume from progress that another cluster or an earlier incarnation left on the target, and fence the previous owner
    #[arg(long)]
    #[serde(default)]
    pub adopt: bool,
    /// Accept a job whose tables or secrets do not exist yet
    #[arg(long)]
    #[serde(default)]
    pub allow_missing: bool,
    /// Accept these risks, separated by commas, in addition to those in the file's `accept`
    #[arg(long, value_name = "RISKS")]
    pub accept: Option<RiskList>,
    /// Submit a new job without checking its databases first
    #[arg(long)]
    #[serde(default, rename = "check", serialize_with = "write_check", deserialize_with = "read_check")]
    pub no_check: bool,
}

/// Serializes `--no-check` as `check=false`. The value is written as a string, because boolean `false` values are omitted from
/// query strings.
fn write_check<S: Serializer>(no_check: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    no_check.then_some("false").serialize(serializer)
}

fn read_check<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    bool::deserialize(deserializer).map(|check| !check)
}

impl PeerCommand for Submit {
    type Answer = SubmitView;

    const ROUTES: &'static [Route] = &[Route::post("/v1/jobs").text_body("file").query()];
    const TIMEOUT: Duration = CHECKED_ANSWER_TIMEOUT;

    fn access(&self) -> Access<'_> {
        // `--no-check` also skips the check that keeps a job from writing to other jobs' tables, and `--adopt` takes over the rows
        // of a job that the caller does not manage.
        let role = if self.no_check || self.adopt {
            Role::Admin
        } else {
            Role::Operator
        };
        Access::write(role, AccessScope::Text)
    }

    fn job_text(&mut self) -> Option<&mut JobText> {
        Some(&mut self.file)
    }

    fn check_for_shell(&self) -> Result<(), CommandError> {
        if !self.wait {
            return Ok(());
        }
        Err(CommandError::usage(
            "`submit`",
            "`--wait`, which the shell does not support",
            "`submit <<EOF` without it",
            "follow the job with `status JOB`, or use `peer submit FILE --wait`",
        ))
    }

    async fn run(self, peer: &PeerHandle) -> Result<SubmitView, CommandError> {
        let job = self.file.clone().parse().await?;
        if self.adopt {
            job.clone().single("`--adopt`")?;
        }
        let ParsedJob {
            spec, reverse, notes, ..
        } = job;
        let Some(reverse) = reverse else {
            let warnings = [note_lines(notes), self.validate(peer, &spec).await?].concat();
            return self.store(peer, &spec, self.expect_version, warnings).await;
        };
        // Validate both jobs of a two-way file before storing either, so that a refusal changes nothing.
        refuse_unguarded(peer, &spec)?;
        let (warnings, of_reverse) = tokio::join!(self.validate(peer, &spec), self.validate_reverse(peer, &reverse));
        let warnings = [note_lines(notes), warnings?].concat();
        let of_reverse = of_reverse?;
        let mut submitted = self.store(peer, &spec, self.expect_version, warnings).await?;
        let stored = self.store(peer, &reverse, None, of_reverse).await.map_err(|mut error| {
            let stored = format!("job {} was stored, so the file must be submitted again", spec.name);
            error.faults = error.faults.map(|fault| fault.with_detail(&stored));
            error
        })?;
        submitted.reverse = Some(Box::new(stored));
        Ok(submitted)
    }
}

impl Submit {
    /// Checks a job against its databases and the job table, and returns the warnings. Changes nothing.
    async fn validate(&self, peer: &PeerHandle, spec: &JobSpec) -> Result<Vec<CheckLine>, CommandError> {
        // Check the databases before reading the job table, because the check takes seconds and the job table may change
        // meanwhile.
        let warnings = self.check(peer, spec).await?;
        let json = to_document(spec);
        check_references(peer, &json)?;
        match live_job(peer, &spec.name) {
            Ok(old) if self.update => refuse_update(peer, &old, &json).await?,
            Ok(old) if !self.would_be_accepted(Some(&old), &json) => return Err(exists_error(spec, &old)),
            _ => {}
        }
        Ok(warnings)
    }

    async fn validate_reverse(&self, peer: &PeerHandle, reverse: &JobSpec) -> Result<Vec<CheckLine>, CommandError> {
        // The forward job may have yet to create the tables that the reverse job reads.
        let submit = Self {
            allow_missing: true,
            ..self.clone()
        };
        submit.validate(peer, reverse).await.map_err(|mut error| {
            for fault in &mut error.faults.0 {
                check::name_job(&mut fault.object, reverse);
            }
            error
        })
    }

    /// Writes a validated job to the job table.
    async fn store(
        &self,
        peer: &PeerHandle,
        spec: &JobSpec,
        expect_version: Option<u64>,
        warnings: Vec<CheckLine>,
    ) -> Result<SubmitView, CommandError> {
        let json = to_document(spec);
        let masks = MaskChanges::of(peer, spec).await;
        let instance = peer.new_instance();
        let known = peer.record(&spec.name);
        let old = known.clone().filter(|record| record.is_alive());
        // Adopt before the job is accepted, so that the peer that starts the job finds the progress already adopted.
        let adopted_epoch = if self.adopt && self.would_be_accepted(old.as_deref(), &json) {
            adopt(peer, spec, known.as_deref(), &instance).await?
        } else {
            None
        };
        let change = JobTableChange::Submit {
            spec: json,
            instance,
            update: self.update,
            expect_version,
        };
        let changed = peer.jobs().change(&spec.name, change).await;
        let (mut record, is_changed) = changed.map_err(|error| submit_error(spec, old.as_deref(), error))?;
        masks.audit(peer).await;
        let result = match (is_changed, &old) {
            (false, _) => SubmitResult::Unchanged,
            (true, None) => SubmitResult::Accepted,
            (true, Some(_)) => SubmitResult::Updated,
        };
        if adopted_epoch.is_some() && old.is_some() && record.consent_request().is_none() {
            // The existing job may have failed because the target's progress belonged to another cluster or incarnation. Restart
            // the job now that it owns that progress.
            let restarted = peer.jobs().change(&spec.name, JobTableChange::Restart).await;
            (record, _) = restarted.map_err(|error| table_error(&spec.name, error))?;
        }
        let previous = old.and_then(|old| old.job_spec());
        Ok(SubmitView {
            newly_sent: newly_sent(previous.as_ref(), spec),
            adopted_epoch,
            warnings,
            ..SubmitView::broadcast(peer, &record, result).await
        })
    }

    /// Checks the databases of a new or updated job. Returns the warnings, or refuses the job if a check fails.
    async fn check(&self, peer: &PeerHandle, spec: &JobSpec) -> Result<Vec<CheckLine>, CommandError> {
        if self.no_check {
            return Ok(Vec::new());
        }
        match live_job(peer, &spec.name) {
            Err(_) => self.check_new(peer, spec).await,
            Ok(old) if self.update && self.allow_missing => check_update(peer, &old, spec, OnMissingTables::Warn).await,
            Ok(old) if self.update => check_update(peer, &old, spec, OnMissingTables::Fail).await,
            Ok(_) => Ok(Vec::new()),
        }
    }

    async fn check_new(&self, peer: &PeerHandle, spec: &JobSpec) -> Result<Vec<CheckLine>, CommandError> {
        // When progress is adopted, the target's tables are expected to have rows already.
        let check = |on_missing| check_job_with(peer, spec, self.adopt, on_missing);
        if self.allow_missing {
            return warnings_or_refusal(check(OnMissingTables::Warn).await);
        }
        let secrets = async { missing_secrets(peer, spec).await.or(()).map_err(CommandError::invalid) };
        let ((), mut checks) = tokio::try_join!(secrets, async { Ok(check(OnMissingTables::Fail).await) })?;
        if checks
            .refusals()
            .0
            .iter()
            .any(|fault| fault.code == ErrorCode::NoTableSelected)
        {
            // Do not ask for privileges on a schema whose name may be misspelled.
            checks
                .0
                .retain(|check| !matches!(check.finding.code, ErrorCode::TargetPrivileges | ErrorCode::InvisibleTables));
        }
        warnings_or_refusal(checks)
    }

    /// Returns whether the job table, in its current state, would accept this job.
    fn would_be_accepted(&self, old: Option<&JobRecord>, json: &Value) -> bool {
        let Some(old) = old else { return true };
        let json = with_standing_requests(json.clone(), old);
        let is_same = old.newest_spec().is_some_and(|(_, entry)| entry.spec == json);
        let is_version = self.expect_version.is_none_or(|version| version == old.version());
        is_same || (self.update && is_version)
    }
}

/// Refuses a job definition that some member does not support, or that conflicts with the other jobs or the database groups.
pub(super) fn check_references(peer: &PeerHandle, new: &Value) -> Result<(), CommandError> {
    require_support(new, peer.view().remaining_members()).map_err(CommandError::invalid)?;
    let fault = JobSpec::deserialize(new)
        .ok()
        .and_then(|spec| reference_fault(peer.jobs(), &spec));
    fault.map_or(Ok(()), |fault| Err(CommandError::invalid(fault)))
}

/// Refuses an update if a switch is running, or if the new definition conflicts with other jobs, the database groups or the job's
/// progress on the target.
pub(super) async fn refuse_update(peer: &PeerHandle, old: &JobRecord, new: &Value) -> Result<(), CommandError> {
    refuse_during_switch(old)?;
    check_references(peer, new)?;
    let mut faults = update_faults(old, new, &peer.view());
    // Skip this check if this version of `peer` cannot parse the spec. The peer that runs the job will reject the spec if
    // necessary.
    if let (Some(before), Ok(new)) = (spec_with_progress(old, &peer.view()), JobSpec::deserialize(new))
        && (&before.tables, &before.selection) != (&new.tables, &new.selection)
    {
        let tables = job_tables(peer.me(), &new).await;
        faults.extend(rule_update_fault(&before.scope(), &new, &tables));
    }
    Diagnostics(faults).or(()).map_err(CommandError::exists)
}

/// Refuses to add the loop guard to an existing job and to create its reverse job in one step. The reverse job could start while
/// the existing job still writes without origin marks.
fn refuse_unguarded(peer: &PeerHandle, spec: &JobSpec) -> Result<(), CommandError> {
    let name = &spec.name;
    let old = live_job(peer, name).ok().and_then(|old| old.job_spec());
    if old.is_none_or(|old| old.has_loop_guard()) {
        return Ok(());
    }
    Err(CommandError::exists(Diagnostic::new(
        ErrorCode::ReplicationLoop,
        format!("job {name}"),
        "the job already exists without a loop guard, so TwoWaySync would replicate its changes back",
        "a new job, or a job with a loop guard",
        format!(
            "run `peer show {name} > job.toml`, set `loop`, `reverse_job` and `on_conflict` under [sink] as in the output of `peer \
             convert FILE`, and run `peer submit job.toml --update --wait`. Then submit this file again"
        ),
    )))
}

/// Reassigns the progress on the target, left by another cluster or incarnation, to the job being submitted.
/// Returns the epoch that was fenced.
async fn adopt(
    peer: &PeerHandle,
    spec: &JobSpec,
    known: Option<&JobRecord>,
    instance: &JobInstanceId,
) -> Result<Option<u64>, CommandError> {
    let (incarnation, instance) = match known {
        None => (Incarnation(1), instance),
        Some(record) if record.is_alive() => (record.incarnation, record.instance()),
        Some(tombstone) => (Incarnation(tombstone.incarnation.0 + 1), instance),
    };
    let job = JobId::new(spec.name.clone(), incarnation);
    let adopted = adopt_in_target(peer, job, instance.clone(), &spec.sink.kind).await;
    let left = "nothing was submitted or adopted";
    let adopted = adopted.map_err(|error| target_error(&spec.name, &spec.sink.kind, left, ("submit", "--adopt"), error))?;
    Ok(adopted.map(|ended| ended.before.epoch.0))
}

fn submit_error(spec: &JobSpec, old: Option<&JobRecord>, error: JobTableError) -> CommandError {
    match (&error, old) {
        (JobTableError::Refused(OperationError::Exists { .. }), Some(old)) => exists_error(spec, old),
        _ => table_error(&spec.name, error),
    }
}

fn exists_error(spec: &JobSpec, old: &JobRecord) -> CommandError {
    let found = old.version();
    let differences = old.newest_spec().map_or_else(Vec::new, |(_, entry)| {
        differences(&entry.spec, &with_standing_requests(to_document(spec), old))
    });
    CommandError::exists(Diagnostic::new(
        ErrorCode::JobExists,
        format!("job {}", spec.name),
        format!(
            "the job already exists at version {found} with different content: {}",
            differences.join("; ")
        ),
        "either a new job name or a job file that matches the existing job",
        "use `--update` to create a new version",
    ))
}

pub(super) async fn next_version(peer: &PeerHandle, name: &JobName, change: JobTableChange) -> Result<SubmitView, CommandError> {
    let changed = peer.jobs().change(name, change).await;
    let (record, is_changed) = changed.map_err(|error| table_error(name, error))?;
    let result = if is_changed {
        SubmitResult::Updated
    } else {
        SubmitResult::Unchanged
    };
    Ok(SubmitView::broadcast(peer, &record, result).await)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmitView {
    pub name: String,
    pub incarnation: u64,
    /// The job's version after the command.
    pub version: u64,
    pub result: SubmitResult,
    /// What leaves the source's site that did not before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub newly_sent: Vec<String>,
    /// Number of peers known to have this version, including the peer that answers.
    pub seen_by: u64,
    pub peers: u64,
    /// The epoch that `--adopt` fenced; `None` if no progress was adopted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_epoch: Option<u64>,
    /// The job had failed before. It uses this version after `peer restart`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_restart: bool,
    /// The job had stopped at a question, to which restarting or resuming it would consent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_consent: bool,
    /// The warnings of the check, and any unmet prerequisites that the job is waiting for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<CheckLine>,
    /// The result for the opposite direction of a DTLE file with `TwoWaySync`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverse: Option<Box<SubmitView>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::AsRefStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum SubmitResult {
    #[default]
    Accepted,
    /// The job already exists with identical text.
    Unchanged,
    Updated,
}

impl SubmitView {
    /// Broadcasts a newly written job version to the other peers, and reports how many peers have it.
    async fn broadcast(peer: &PeerHandle, record: &Arc<JobRecord>, result: SubmitResult) -> Self {
        let seen_by = peer.jobs().broadcast(record).await;
        let peers = peer.view().live_count();
        Self {
            name: record.name.0.clone(),
            incarnation: record.incarnation.0,
            version: record.version(),
            result,
            seen_by: seen_by as u64,
            peers: peers.max(1) as u64,
            newly_sent: Vec::new(),
            adopted_epoch: None,
            needs_restart: record.has_failed(),
            needs_consent: record.consent_request().is_some(),
            warnings: Vec::new(),
            reverse: None,
        }
    }

    pub(super) fn consent_advice(&self) -> String {
        format!(
            "{0} waits for your consent to a change that may lose data. First read `peer status {0}`.",
            self.name
        )
    }
}

impl ResponseText for SubmitView {
    fn text(&self, width: u16) -> String {
        let done = self.result.as_ref();
        let adopted = self.adopted_epoch.map_or_else(String::new, |epoch| {
            format!("resumes from the progress that epoch {epoch} left on the target\n")
        });
        let mut sent = String::new();
        write_newly_sent(&mut sent, &self.newly_sent, width);
        let warnings = check::lines(&self.warnings, width);
        // If no peer can run the job yet, say so first. Otherwise the user would read "accepted" and assume that the job is
        // running.
        let lacks = |check: &&CheckLine| check.side == Side::Cluster && check.finding.severity == Severity::Fail;
        let waits = self.warnings.iter().find(lacks).map_or_else(String::new, |lack| {
            format!(
                "{} is waiting, because no peer can run it yet: see {} below\n",
                self.name, lack.finding.code
            )
        });
        let restart = if self.needs_consent {
            self.consent_advice() + "\n"
        } else if self.needs_restart {
            format!(
                "{0} has failed; run `peer restart {0}` to continue with this version\n",
                self.name
            )
        } else {
            String::new()
        };
        let reverse = self.reverse.as_ref().map_or_else(String::new, |reverse| reverse.text(width));
        format!(
            "{} {done}: version {}, on {} of {} peers\n{sent}{adopted}{restart}{waits}{warnings}{reverse}",
            self.name, self.version, self.seen_by, self.peers
        )
    }
}
