//! The record of one job in the job table. It is the unit that peers merge, exchange, store and hash.
//!
//! Created by `job_table::operations`, merged by `job_table::merge`, persisted by `store`, and exchanged by `gossip::table_sync`.
//! Fields that this version does not know are preserved at every level and included in the hash. Timestamps are text for display,
//! and are otherwise used only to break ties.

use std::collections::BTreeMap;
use std::fmt;

use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_replication::ids::{ClusterId, Epoch, Generation, Incarnation, JobId, JobInstanceId, JobName, NodeId, Seq, SourceEpoch};
use peer_replication::job::document::from_document;
use peer_replication::job::skip::Skips;
use peer_replication::job::{JobSpec, SinkStatus, TableCopyState, Task};
use peer_replication::scope::ALL_TABLES;
use peer_replication::serialization::{Extra, is_default};
use peer_schema::stable_hash::hash64;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::job_table::failure::{Cause, Move};

/// Identifies one event by its actor and that actor's counter. Formatted as `actor:counter`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Dot {
    /// See `job_table::operations::Actor::id`.
    pub actor: String,
    /// Grows with each event of that actor.
    pub counter: u64,
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.actor, self.counter)
    }
}

impl From<Dot> for String {
    fn from(dot: Dot) -> Self {
        dot.to_string()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("dot `{found}` is not of the form `actor:counter`")]
pub struct DotError {
    pub found: String,
}

impl TryFrom<String> for Dot {
    type Error = DotError;

    fn try_from(text: String) -> Result<Self, DotError> {
        let error = || DotError { found: text.clone() };
        let (actor, counter) = text.rsplit_once(':').ok_or_else(error)?;
        let counter = counter.parse().map_err(|_| error())?;
        Ok(Self {
            actor: actor.to_owned(),
            counter,
        })
    }
}

/// One version of a job's spec. A record with several live entries has had concurrent edits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SpecEntry {
    /// The spec, verbatim.
    pub spec: Value,
    /// Version number: 1 for the first spec of an incarnation, and otherwise the highest replaced version plus one.
    pub version: u64,
    /// When it was written, as text for display.
    pub at: String,
    /// Name of the peer that received the command, for display.
    pub author: String,
    #[serde(flatten)]
    pub extra: Extra,
}

/// A spec that a newer one replaced, kept for `peer history` and `peer revert`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PastSpec {
    pub dot: Dot,
    pub version: u64,
    /// When it was written, as text for display.
    pub at: String,
    /// Name of the peer that received the command, for display.
    pub author: String,
    /// The spec, verbatim.
    pub spec: Value,
    #[serde(flatten)]
    pub extra: Extra,
}

/// Why a job is held, in descending order of precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::AsRefStr, strum::EnumString)]
#[serde(from = "String", into = "String")]
#[strum(serialize_all = "lowercase")]
pub enum HoldKind {
    Stop,
    /// A fatal error; lifted by `restart`.
    Failed,
    /// The job has completed its work; lifted by `restart`.
    Done,
    Pause,
    /// Concurrent edits that differ in what they replicate.
    #[strum(serialize = "arb")]
    Arbitration,
    /// A kind written by a newer version. It also keeps the job from running.
    #[strum(default, transparent)]
    Other(String),
}

impl HoldKind {
    pub fn as_str(&self) -> &str {
        self.as_ref()
    }

    /// Whether this is a kind that operators set and `resume` lifts.
    pub fn is_manual(&self) -> bool {
        matches!(self, Self::Stop | Self::Pause)
    }
}

impl From<String> for HoldKind {
    fn from(word: String) -> Self {
        Self::from(word.as_str())
    }
}

impl From<HoldKind> for String {
    fn from(kind: HoldKind) -> Self {
        kind.as_str().to_owned()
    }
}

/// A reason why a job must not run. A job runs only if it has no live holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hold {
    pub kind: HoldKind,
    /// Human-readable reason. For a `failed` hold, the error message.
    pub reason: Redactable,
    /// When it was written, as text for display.
    pub at: String,
    /// Name of the peer that received the command, for display.
    pub author: String,
    /// What failed and how; `None` if the hold is not due to an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Box<Cause>>,
    /// Whether a cut-over stopped the job.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cutover: bool,
    /// Whether `nomad job stop -purge` stopped the job, so that Nomad's API no longer lists it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hidden: bool,
    /// `None` unless the job is stopped because another cluster runs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<MirroredFrom>,
    #[serde(flatten)]
    pub extra: Extra,
}

/// The state of a mirrored job in the cluster that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredFrom {
    pub cluster_id: ClusterId,
    /// Whether the job has ever committed to its target. If so, the target must have a stored position.
    pub has_begun: bool,
    /// Whether a cut-over was under way, so that the target may have become the primary.
    pub is_switching: bool,
}

/// One event of a job, as `peer history` shows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// Version of the spec when it happened.
    pub version: u64,
    /// When it was written, as text for display.
    pub at: String,
    pub dot: Dot,
    /// The event type, such as `submit`, `edit`, `set`, `revert`, `stop`, `pause`, `failed`, `resume`, `restart` or `purge`.
    pub what: String,
    /// Name of the peer that received the command, for display.
    pub author: String,
    pub note: Redactable,
    #[serde(flatten)]
    pub extra: Extra,
}

/// Names the owner of the sink task, and is written by the peer that acquired the epoch on the target. It is used only for
/// display and for routing requests; the fence row is authoritative.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Claim {
    pub incarnation: Incarnation,
    /// Issued by the fence row.
    pub epoch: Epoch,
    /// Whether the owner released the fence cleanly, so that the next owner need not wait.
    pub is_released: bool,
    /// Sequence number of the latest source task that the owner started.
    pub src_epoch: SourceEpoch,
    pub owner: NodeId,
    pub owner_name: String,
    /// The owner's generation when it made this claim.
    pub generation: Generation,
    /// Peer that runs the source task; `None` if none is chosen yet.
    pub source: Option<NodeId>,
    pub source_name: String,
    /// The instance of the job that the target's progress belongs to.
    pub instance: JobInstanceId,
    /// `server_uuid` of the target that issued the epoch.
    pub target_uuid: String,
    /// The spec entry that the owner is running.
    pub spec: Dot,
    /// Number of times that the claim was rewritten for the same epoch and source, because the owner adopted another spec entry.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rewrites: u64,
    /// When it was acquired, as text for display.
    pub at: String,
    /// Number of times that the sink has moved between peers. Omitted from the stored JSON while 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moves: u64,
    /// `None` until the job's first commit. If this is set and the target has no position, the position has been lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<Box<FirstCommit>>,
    /// The job's progress when its last sink stopped; `None` if unknown, or if a later sink has reached the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<Box<LastProgress>>,
    #[serde(flatten)]
    pub extra: Extra,
}

impl Claim {
    /// Returns the peer that runs `task`.
    pub fn peer_of(&self, task: Task) -> Option<&NodeId> {
        match task {
            Task::Source => self.source.as_ref(),
            Task::Sink => Some(&self.owner),
        }
    }
}

/// The source and target servers at the time of a job's first commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstCommit {
    pub source_uuid: String,
    pub target_uuid: String,
}

/// A job's progress when its sink stopped, for display while the job is not running. The position on the target is authoritative.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastProgress {
    /// The epoch of the sink that ended.
    pub epoch: Epoch,
    /// When the sink ended, by its peer's wall clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// Replication lag when the sink stopped.
    pub lag_ms: u64,
    /// GTIDs committed on the target; empty if the text is too long for the job table.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub applied: String,
    /// Binlog file of the last applied transaction; empty if there was none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub binlog_file: String,
    pub binlog_pos: u64,
    /// The number of the last commit on the target.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seq: Seq,
    /// `server_uuid` of that target.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target_uuid: String,
    /// Whether a table had yet to be copied or resynchronized.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_copying: bool,
}

/// Maximum length of the GTID text in a record, which every peer stores and sends.
const APPLIED_BYTES_MAX: usize = 1000;

impl LastProgress {
    /// Summarizes the last status of a sink that stopped at `at_ms`. Returns `None` if the sink never measured its lag.
    pub fn new(status: &SinkStatus, target_uuid: &str, at_ms: u64) -> Option<Self> {
        let is_short = status.applied.len() <= APPLIED_BYTES_MAX;
        Some(Self {
            epoch: status.epoch,
            at_ms,
            lag_ms: status.lag_ms?,
            applied: if is_short { status.applied.clone() } else { String::new() },
            binlog_file: status.binlog_file.clone(),
            binlog_pos: status.binlog_pos,
            seq: status.seq,
            target_uuid: target_uuid.to_owned(),
            is_copying: status.tables.iter().any(|table| table.state != TableCopyState::Done),
        })
    }

    /// Returns the current lag: the lag when the sink stopped, plus the time since then.
    pub fn lag_ms(&self, now_ms: u64) -> u64 {
        self.lag_ms.saturating_add(now_ms.saturating_sub(self.at_ms))
    }
}

/// The shared state of one job name: its instance, specs, holds and owner. `job_table::merge` defines how two records are merged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JobRecord {
    /// The job's name; the key.
    pub name: JobName,
    /// Odd while the job exists, and even once it is purged. In a merge, the record with the higher incarnation replaces the
    /// other.
    pub incarnation: Incarnation,
    /// The instance id generated when the job was submitted. If it was submitted on several peers concurrently, the smallest id
    /// wins. Use `instance()` for the id that is in effect.
    pub instance: JobInstanceId,
    /// Causal context: the events of each actor that this record has seen.
    pub vv: BTreeMap<String, u64>,
    /// The live specs, which no later edit has replaced.
    pub spec: BTreeMap<Dot, SpecEntry>,
    /// The live holds, which have not been lifted.
    pub holds: BTreeMap<Dot, Hold>,
    /// Number of restarts that operators have requested.
    pub restart: u64,
    /// The last events, newest first.
    pub history: Vec<HistoryEntry>,
    /// The most recently replaced specs, newest first. Omitted from the stored JSON if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub past: Vec<PastSpec>,
    /// The most recent moves of the sink to other peers, newest first. Recorded only while the job limits its moves, and omitted
    /// from the stored JSON if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Move>,
    /// Source transactions that an operator skipped. Omitted from the stored JSON if empty.
    #[serde(default, skip_serializing_if = "Skips::is_empty")]
    pub skips: Skips,
    pub claim: Option<Claim>,
    #[serde(flatten)]
    pub extra: Extra,
}

impl JobRecord {
    pub fn job_id(&self) -> JobId {
        JobId::new(self.name.clone(), self.incarnation)
    }

    /// Returns a number that increases with every event of the job, such as a pause, a resume, a restart or an update.
    pub fn event_count(&self) -> u64 {
        self.vv.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Whether a cut-over has stopped the job, so that an operator cannot resume it.
    pub fn has_cutover_hold(&self) -> bool {
        self.holds.values().any(|hold| hold.is_cutover)
    }

    /// Whether the job exists. The record of a purged job remains as a tombstone.
    pub fn is_alive(&self) -> bool {
        self.incarnation.0 % 2 == 1
    }

    /// Whether a fatal error holds the job until `peer restart`.
    pub fn has_failed(&self) -> bool {
        self.holds.values().any(|hold| hold.kind == HoldKind::Failed)
    }

    /// Returns the stop to which restarting or resuming the job would consent. No other command may do that on the operator's behalf.
    pub fn consent_request(&self) -> Option<&Diagnostic> {
        let causes = self.holds.values().filter_map(|hold| hold.cause.as_ref());
        causes
            .map(|cause| cause.error.diagnostics.primary())
            .find(|stop| stop.code == ErrorCode::DdlPaused || stop.fix.remedy().is_some_and(Remedy::is_consent))
    }

    /// Whether this record is the tombstone of a purged job. A record with incarnation 0 is not a tombstone, because it holds
    /// only registers.
    pub fn is_purged(&self) -> bool {
        !self.is_alive() && self.incarnation.0 > 0
    }

    /// Returns the instance id that the target must have. This is the id in the claim if there is a claim, and otherwise the
    /// `instance` field.
    pub fn instance(&self) -> &JobInstanceId {
        self.claim.as_ref().map_or(&self.instance, |claim| &claim.instance)
    }

    /// Returns the job's progress when its last sink stopped; `None` if unknown, or if the job is done or purged and so cannot
    /// lag.
    pub fn last_progress(&self) -> Option<&LastProgress> {
        let can_lag = self.is_alive() && self.holds.values().all(|hold| hold.kind != HoldKind::Done);
        self.claim.as_ref().filter(|_| can_lag)?.last.as_deref()
    }

    /// Whether the job was purged through Nomad's API. Such a purge only hides the job and keeps its position.
    pub fn is_hidden(&self) -> bool {
        self.holds.values().any(|hold| hold.is_hidden)
    }

    /// Returns the job's state in the cluster that runs it; `None` unless `peer cluster mirror` maintains this job.
    pub fn mirrored_from(&self) -> Option<&MirroredFrom> {
        self.holds.values().find_map(|hold| hold.mirror.as_ref())
    }

    /// The epoch of the job's last owner in this cluster; 0 if it has had none.
    pub fn claimed_epoch(&self) -> Epoch {
        self.claim.as_ref().map_or(Epoch(0), |claim| claim.epoch)
    }

    /// Returns a digest that changes whenever a hold is added or lifted, or the name is reused for another job.
    pub fn holds_digest(&self) -> String {
        let dots = self.holds.keys().map(Dot::to_string).collect::<Vec<_>>().join(",");
        format!("{:016x}", hash64(&[&self.incarnation.0.to_le_bytes(), dots.as_bytes()]))
    }

    /// The newest spec entry by (version, time text, dot).
    pub fn newest_spec(&self) -> Option<(&Dot, &SpecEntry)> {
        self.spec
            .iter()
            .max_by(|(a, x), (b, y)| (x.version, &x.at, a).cmp(&(y.version, &y.at, b)))
    }

    /// Deserializes the newest spec. Returns `None` if the job is purged, or if a newer version of `peer` wrote the spec.
    pub fn job_spec(&self) -> Option<JobSpec> {
        from_document(&self.newest_spec()?.1.spec).ok()
    }

    /// The version that operators see; 0 if the job is purged.
    pub fn version(&self) -> u64 {
        self.newest_spec().map_or(0, |(_, entry)| entry.version)
    }

    /// Returns the version that last requested a resync of all tables, or 0.
    pub(crate) fn last_full_resync(&self) -> u64 {
        let requests = self
            .spec
            .values()
            .filter_map(|entry| entry.spec["resyncs"][ALL_TABLES].as_u64());
        requests.max().unwrap_or(0)
    }

    /// Returns the requests to skip a transaction that are still valid.
    pub fn current_skips(&self) -> Skips {
        let mut skips = self.skips.clone();
        skips.retain(|_, skip| skip.resync >= self.last_full_resync());
        skips
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::serialization::canonical_json;

    use super::*;

    #[test]
    fn unknown_fields_survive_at_every_level() {
        let text = r#"{"name":"orders","incarnation":1,"instance":"aa","vv":{"a":3},"future":{"x":[1,2]},
            "spec":{"a:1":{"spec":{"k":1},"version":1,"at":"t","author":"me","note":"n"}},
            "holds":{"a:2":{"kind":"guard","reason":"r","at":"t","author":"me","until":9}},"restart":0,
            "history":[{"version":1,"at":"t","dot":"a:1","what":"submit","author":"me","note":"","z":true}],
            "claim":{"incarnation":1,"epoch":4,"is_released":false,"src_epoch":1,"owner":"n1","owner_name":"bj-1","generation":2,"source":null,
                     "source_name":"","instance":"aa","target_uuid":"u","spec":"a:1","at":"t","weight":7}}"#;
        let value: Value = serde_json::from_str(text).expect("is JSON");
        let record: JobRecord = serde_json::from_value(value.clone()).expect("reads");
        assert_eq!(
            record.holds.values().next().map(|h| h.kind.clone()),
            Some(HoldKind::Other("guard".into()))
        );
        let back = serde_json::to_value(&record).expect("writes");
        assert_eq!(canonical_json(&back), canonical_json(&value));
    }

    #[test]
    fn stopped_job_lag_grows_with_time() {
        let status = SinkStatus {
            lag_ms: Some(500),
            applied: "u:1-9,".repeat(1000),
            ..SinkStatus::default()
        };
        let last = LastProgress::new(&status, "u", 10_000).expect("the lag was known");
        assert_eq!((last.lag_ms(10_000), last.lag_ms(70_000), last.lag_ms(0)), (500, 60_500, 500));
        assert_eq!(last.applied, "", "too long for a record");
        assert_eq!(LastProgress::new(&SinkStatus::default(), "u", 1), None);
    }

    #[test]
    fn dot_round_trips() {
        let dot = Dot {
            actor: "n:1".into(),
            counter: 7,
        };
        assert_eq!(Dot::try_from(dot.to_string()), Ok(dot));
        assert!(Dot::try_from("x".to_owned()).is_err());
    }
}
