//! The operations of operators and peers on a job. Each operation derives a new record from the record that was read.
//!
//! Called by `actors::job_table::writer`, which owns the actor's counter, stores the result and pushes it to other peers. Every
//! operation allocates a new dot, which identifies it in the history and the causal context. This module reads no clock;
//! timestamps are passed in as text.

use itertools::Itertools;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Incarnation, JobInstanceId, JobName};
use peer_replication::job::skip::{self, REASON_CHARS_MAX, Skip};
use peer_replication::job::{ChosenPeer, Setting, Task, backlog};
use peer_replication::scope::{ALL_TABLES, LOST_PROGRESS, NEW_POSITION};
use peer_replication::serialization::Extra;
use peer_replication::stream::TransactionId;
use peer_schema::sql::name::TableName;
use serde_json::{Map, Value};

use crate::job_table::failure::{CONFLICT_REASON, Cause, Move, SCHEMA_CHANGE_REASON};
use crate::job_table::merge::{
    RESYNCS, claim_order, current_run, effective_spec, merge_history, merge_moves, merge_past, specs_agree,
    with_persistent_fields, with_standing_requests,
};
use crate::job_table::record::{Claim, Dot, HistoryEntry, Hold, HoldKind, JobRecord, SpecEntry};
use crate::job_table::versions::{self, past_specs};
use crate::snapshot::{RestoreOutcome, without_running_cutover};

/// The author of an operation: its identity, its next unused counter, and display information.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Actor {
    /// Chosen randomly each time the peer starts. With a permanent id, a peer whose `data_dir` was rolled back could reuse the
    /// dots of events that it has forgotten.
    pub id: String,
    /// Lower bound for the counter of the next dot.
    pub next: u64,
    /// Name of the peer that received the command, for display.
    pub author: String,
    /// Wall clock as RFC 3339 text, for display.
    pub at: String,
}

impl Actor {
    fn dot(&mut self, record: &mut JobRecord) -> Dot {
        let seen = record.vv.entry(self.id.clone()).or_default();
        *seen = seen.saturating_add(1).max(self.next);
        self.next += 1;
        Dot {
            actor: self.id.clone(),
            counter: *seen,
        }
    }

    pub(crate) fn hold(&self, kind: HoldKind, reason: Redactable) -> Hold {
        Hold {
            kind,
            reason,
            at: self.at.clone(),
            author: self.author.clone(),
            cause: None,
            is_cutover: false,
            is_hidden: false,
            mirror: None,
            extra: Extra::default(),
        }
    }

    fn note(&self, record: &mut JobRecord, dot: Dot, what: &str, note: impl Into<Redactable>) {
        let version = record.version();
        self.record_at(record, version, dot, what, note);
    }

    fn record_at(&self, record: &mut JobRecord, version: u64, dot: Dot, what: &str, note: impl Into<Redactable>) {
        let at = self.at.clone();
        let author = self.author.clone();
        let entry = HistoryEntry {
            version,
            at,
            dot,
            what: what.into(),
            author,
            note: note.into(),
            extra: Extra::default(),
        };
        record.history = merge_history(&record.history, &[entry]);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// A job with this name already exists with a different spec, and must be updated instead.
    #[error("the job already exists with a different definition, at version {found}")]
    Exists { found: u64 },
    /// The job was purged or never existed.
    #[error("no such job")]
    Absent,
    /// The job was edited after the caller read it.
    #[error("job is at version {found}, expected {expected}")]
    VersionMoved { found: u64, expected: u64 },
    /// The job's holds changed after the caller read them.
    #[error("the job's state has changed since you read it: the job was paused, stopped or resumed, or it failed")]
    HoldsChanged,
    /// The job has conflicting concurrent versions, and the operation would implicitly choose one of them.
    #[error("{count} concurrent versions differ in what they replicate")]
    Undecided { count: usize },
    /// The requested version is no longer stored, or is ambiguous.
    #[error(transparent)]
    Version(#[from] versions::VersionError),
}

#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "made once per command and taken apart at once")]
pub enum WriteResult {
    /// The spec is identical, so there is nothing to store.
    Unchanged,
    Changed(JobRecord),
}

/// Creates a job, or a new incarnation of a purged job. `instance` is 128 newly generated random bits.
pub fn submit(
    current: Option<&JobRecord>,
    name: &JobName,
    spec: Value,
    instance: JobInstanceId,
    actor: &mut Actor,
) -> Result<WriteResult, OperationError> {
    if let Some(old) = current.filter(|record| record.is_alive()) {
        let spec = with_standing_requests(spec, old);
        let is_same = !old.spec.is_empty() && old.spec.values().all(|entry| entry.spec == spec);
        return if is_same {
            Ok(WriteResult::Unchanged)
        } else {
            Err(OperationError::Exists { found: old.version() })
        };
    }
    let incarnation = Incarnation(current.map_or(1, |record| record.incarnation.0 + 1));
    let mut record = JobRecord {
        name: name.clone(),
        incarnation,
        instance,
        ..JobRecord::default()
    };
    let dot = actor.dot(&mut record);
    record.spec.insert(dot.clone(), entry(spec, 1, actor));
    actor.note(&mut record, dot, "submit", "");
    Ok(WriteResult::Changed(current.into_iter().fold(record, with_persistent_fields)))
}

/// Replaces all live specs with `spec`. Holds are unchanged.
pub fn edit(
    record: &JobRecord,
    spec: Value,
    expect_version: Option<u64>,
    actor: &mut Actor,
) -> Result<WriteResult, OperationError> {
    let record = require_live(record)?;
    let found = record.version();
    if let Some(expected) = expect_version.filter(|expected| *expected != found) {
        return Err(OperationError::VersionMoved { found, expected });
    }
    let spec = with_standing_requests(spec, &record);
    Ok(replace(record, spec, actor, "edit", ""))
}

/// Requests a resync of `tables`, or of all tables if there are none, by writing a new version. Also restarts a job that has failed or
/// completed. Fails while concurrent versions differ in what they replicate.
pub fn resync(record: &JobRecord, tables: &[TableName], actor: &mut Actor) -> Result<WriteResult, OperationError> {
    let (mut record, mut spec) = resolved_spec(record)?;
    let version = record.version() + 1;
    let errors = || record.holds.values().filter_map(|hold| Some(&hold.cause.as_ref()?.error));
    let has_failed = errors().next().is_some();
    let mut requests: Vec<(String, u64)> = tables.iter().map(|table| (table.to_string(), version)).collect();
    if tables.is_empty() {
        requests.push((ALL_TABLES.into(), version));
        if errors().any(|error| backlog::needs_new_position(error.code(), error.diagnostics.primary().fix.remedy())) {
            requests.push((NEW_POSITION.into(), version));
        }
        // The permission expires with the next epoch, which a running job may never reach.
        if !record.holds.is_empty() {
            requests.push((LOST_PROGRESS.into(), record.claimed_epoch().0));
        }
    }
    if let Some(fields) = spec.as_object_mut() {
        let orders = fields.entry(RESYNCS).or_insert_with(|| Value::Object(Map::new()));
        if let Some(orders) = orders.as_object_mut() {
            orders.extend(requests.into_iter().map(|(key, value)| (key, value.into())));
        }
    }
    // A restart would approve a schema change that waits for an operator, unless the job now continues after that change.
    if has_failed && (tables.is_empty() || record.consent_request().is_none()) {
        record = restart(&record, actor)?;
    }
    let note = if tables.is_empty() {
        "all tables".to_owned()
    } else {
        tables.iter().join(", ")
    };
    Ok(replace(record, spec, actor, "resync", &note))
}

/// Applies `settings` to the effective spec and writes a new version. Fails while concurrent versions differ in what they
/// replicate.
pub fn set(record: &JobRecord, settings: &[Setting], actor: &mut Actor) -> Result<WriteResult, OperationError> {
    let (record, mut spec) = resolved_spec(record)?;
    for setting in settings {
        setting.apply_to(&mut spec);
    }
    Ok(replace(record, spec, actor, "set", &settings.iter().join(", ")))
}

/// Writes a new version that sets or clears the peer that an operator chose for `task`.
pub fn prefer(
    record: &JobRecord,
    task: Task,
    chosen: Option<ChosenPeer>,
    actor: &mut Actor,
) -> Result<WriteResult, OperationError> {
    let (record, mut spec) = resolved_spec(record)?;
    let note = match &chosen {
        Some(ChosenPeer { name, is_moving: true }) => format!("the {} task goes to {name}", task.as_str()),
        Some(ChosenPeer { name, .. }) => format!("the {} task prefers {name}", task.as_str()),
        None => format!("the {} task prefers no peer", task.as_str()),
    };
    if let Some(section) = spec.get_mut(task.as_str()).and_then(Value::as_object_mut) {
        section.remove("chosen");
        section.extend(chosen.map(|peer| ("chosen".to_owned(), serde_json::json!(peer))));
    }
    Ok(replace(record, spec, actor, "move", &note))
}

/// Returns the record and its effective spec. Fails if concurrent versions differ in what they replicate.
fn resolved_spec(record: &JobRecord) -> Result<(JobRecord, Value), OperationError> {
    let record = require_live(record)?;
    let base = effective_spec(&record).filter(|_| specs_agree(&record));
    let (_, base) = base.ok_or(OperationError::Undecided {
        count: record.spec.len(),
    })?;
    let spec = with_standing_requests(base.spec.clone(), &record);
    Ok((record, spec))
}

/// Writes the spec of an earlier version as a new version.
pub fn revert(record: &JobRecord, version: u64, actor: &mut Actor) -> Result<WriteResult, OperationError> {
    let record = require_live(record)?;
    let spec = with_standing_requests(versions::spec_of(&record, version)?.clone(), &record);
    Ok(replace(record, spec, actor, "revert", &format!("to version {version}")))
}

/// Makes `spec` the only live spec, and moves the replaced specs to `past`.
pub(crate) fn replace(mut record: JobRecord, spec: Value, actor: &mut Actor, what: &str, note: &str) -> WriteResult {
    if record.spec.len() == 1 && record.spec.values().all(|entry| entry.spec == spec) {
        return WriteResult::Unchanged;
    }
    let next = record.version() + 1;
    let dot = actor.dot(&mut record);
    record.past = merge_past(&record.past, &past_specs(&record.spec));
    record.spec.clear();
    record.spec.insert(dot.clone(), entry(spec, next, actor));
    actor.note(&mut record, dot, what, note);
    WriteResult::Changed(record)
}

/// Adds a hold to the job. It replaces the record's holds of the same kind, so that repeated stops do not accumulate.
pub fn hold(record: &JobRecord, kind: HoldKind, reason: &str, actor: &mut Actor) -> Result<JobRecord, OperationError> {
    add_hold(record, actor.hold(kind, reason.into()), actor)
}

/// Stops a job whose cut-over is committed.
pub fn retire(record: &JobRecord, reason: &str, actor: &mut Actor) -> Result<JobRecord, OperationError> {
    let hold = Hold {
        is_cutover: true,
        ..actor.hold(HoldKind::Stop, reason.into())
    };
    add_hold(record, hold, actor)
}

/// Stops a job and hides it from Nomad's API. The job's position is kept, which matches DTLE's behavior after a purge.
pub fn hide(record: &JobRecord, actor: &mut Actor) -> Result<JobRecord, OperationError> {
    let hold = Hold {
        is_hidden: true,
        ..actor.hold(HoldKind::Stop, "purged through Nomad's API".into())
    };
    add_hold(record, hold, actor)
}

pub(crate) fn add_hold(record: &JobRecord, new: Hold, actor: &mut Actor) -> Result<JobRecord, OperationError> {
    let mut record = require_live(record)?;
    let dot = actor.dot(&mut record);
    record.holds.retain(|_, hold| {
        hold.kind != new.kind || hold.cause.is_some() != new.cause.is_some() || hold.mirror.is_some() != new.mirror.is_some()
    });
    actor.note(&mut record, dot.clone(), new.kind.as_str(), &new.reason);
    record.holds.insert(dot, new);
    Ok(record)
}

/// Adds a hold to a job that ended with an error. The hold is `done` if no work remains, a pause for a conflict or schema change,
/// and `failed` otherwise. Does nothing if the job was edited, restarted or purged since the failure.
pub fn fail(
    record: &JobRecord,
    reason: impl Into<Redactable>,
    cause: Cause,
    actor: &mut Actor,
) -> Result<WriteResult, OperationError> {
    if current_run(&require_live(record)?).as_ref() != Some(&cause.run) {
        return Ok(WriteResult::Unchanged);
    }
    let (kind, reason) = match cause.error.code() {
        ErrorCode::JobCompleted => (HoldKind::Done, reason.into()),
        ErrorCode::RowConflict => (HoldKind::Pause, CONFLICT_REASON.into()),
        ErrorCode::DdlPaused => (HoldKind::Pause, SCHEMA_CHANGE_REASON.into()),
        ErrorCode::KafkaMissingDeletes => (HoldKind::Pause, "consumers may miss deletes".into()),
        _ => (HoldKind::Failed, reason.into()),
    };
    let hold = Hold {
        cause: Some(Box::new(cause)),
        ..actor.hold(kind, reason)
    };
    Ok(WriteResult::Changed(add_hold(record, hold, actor)?))
}

/// Records that a peer gave up the sink so that another peer can try. A move from another incarnation is ignored.
pub fn record_move(record: &JobRecord, made: Move) -> JobRecord {
    let mut record = record.clone();
    if record.is_alive() && made.run.incarnation == record.incarnation {
        record.moves = merge_moves(&record.moves, &[made]);
    }
    record
}

/// Implements `resume`: lifts all pauses and stops in the record, but not failures. Lifting the pause before a schema change
/// approves that change.
pub fn release(record: &JobRecord, actor: &mut Actor) -> Result<JobRecord, OperationError> {
    let mut record = require_live(record)?;
    let dot = actor.dot(&mut record);
    let asks = |hold: &Hold| {
        hold.cause
            .as_ref()
            .is_some_and(|cause| cause.error.code() == ErrorCode::DdlPaused)
    };
    record.restart += u64::from(record.holds.values().any(|hold| hold.kind.is_manual() && asks(hold)));
    record.holds.retain(|_, hold| !hold.kind.is_manual());
    actor.note(&mut record, dot, "resume", "");
    Ok(record)
}

/// Asks the owner to restart its tasks. Also lifts the holds that were caused by a failure, completion, a conflict or a schema
/// change. Holds set by operators remain.
pub fn restart(record: &JobRecord, actor: &mut Actor) -> Result<JobRecord, OperationError> {
    let mut record = require_live(record)?;
    let dot = actor.dot(&mut record);
    record
        .holds
        .retain(|_, hold| !matches!(hold.kind, HoldKind::Failed | HoldKind::Done) && hold.cause.is_none());
    record.restart += 1;
    actor.note(&mut record, dot, "restart", "");
    Ok(record)
}

/// Adds a request to skip one source transaction. An existing request for that transaction is left unchanged.
pub fn skip(record: &JobRecord, gtid: &TransactionId, reason: &str, actor: &mut Actor) -> Result<WriteResult, OperationError> {
    let mut record = require_live(record)?;
    let text = gtid.to_string();
    if record.current_skips().contains_key(&text) {
        return Ok(WriteResult::Unchanged);
    }
    let order = Skip {
        at: actor.at.clone(),
        author: actor.author.clone(),
        reason: reason.chars().take(REASON_CHARS_MAX).collect(),
        resync: record.last_full_resync(),
        extra: Extra::default(),
    };
    let note = format!("{text}, {}", order.reason);
    record.skips = skip::merge(&record.skips, &[(text, order)].into());
    let dot = actor.dot(&mut record);
    actor.note(&mut record, dot, "skip", &note);
    Ok(WriteResult::Changed(record))
}

/// Ends the incarnation. The tombstone keeps the history and the cut-overs.
pub fn purge(record: &JobRecord, actor: &mut Actor) -> Result<JobRecord, OperationError> {
    let old = require_live(record)?;
    let mut gone = JobRecord {
        name: old.name.clone(),
        incarnation: Incarnation(old.incarnation.0 + 1),
        ..JobRecord::default()
    };
    gone.history = old.history.clone();
    let dot = actor.dot(&mut gone);
    actor.record_at(&mut gone, old.version(), dot, "purge", "");
    Ok(with_persistent_fields(gone, &old))
}

/// Returns the record to write for a restore; `None` if the cluster already has a record with this name. A job that could still
/// run is restored as paused, because it may have been stopped or changed since the snapshot was taken.
pub fn restore(saved: JobRecord, current: Option<&JobRecord>, actor: &mut Actor) -> Option<JobRecord> {
    match RestoreOutcome::of(&saved, current) {
        RestoreOutcome::Restored => Some(without_running_cutover(saved)),
        RestoreOutcome::Paused | RestoreOutcome::SwitchInterrupted => hold(
            &without_running_cutover(saved),
            HoldKind::Pause,
            "restored from a snapshot",
            actor,
        )
        .ok(),
        _ => None,
    }
}

/// Records the owner of the sink. A claim is ignored if it is for another incarnation or is not newer than the current claim.
pub fn claim(record: &JobRecord, claim: Claim) -> JobRecord {
    let mut record = record.clone();
    let is_newer = record.claim.as_ref().is_none_or(|known| claim_order(known, &claim).is_lt());
    if record.is_alive() && claim.incarnation == record.incarnation && is_newer {
        record.claim = Some(claim);
    }
    record
}

fn require_live(record: &JobRecord) -> Result<JobRecord, OperationError> {
    if record.is_alive() {
        Ok(record.clone())
    } else {
        Err(OperationError::Absent)
    }
}

fn entry(spec: Value, version: u64, actor: &Actor) -> SpecEntry {
    SpecEntry {
        spec,
        version,
        at: actor.at.clone(),
        author: actor.author.clone(),
        extra: Extra::default(),
    }
}
