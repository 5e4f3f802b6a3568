//! The record of one job in the job table: what is merged, pushed, stored and hashed.
//!
//! Made by `core::job::operations`, joined by `core::job::merge`, kept by `store`, exchanged by `gossip::table_sync`. Fields
//! that this version does not know survive at every level and count in the hash. Times here are text for display; no
//! decision reads them except to break a tie between equals.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::core::ids::{Epoch, Generation, Incarnation, JobId, JobInstanceId, JobName, NodeId, SourceEpoch};
use crate::core::job::failure::{Cause, Move};
use crate::core::job::skip::Skips;
use crate::core::job::spec::JobSpec;
use crate::core::job::status::SinkStatus;
use crate::core::redactable::Redactable;
use crate::core::stable_hash::hash64;

/// Fields of a newer version, kept as they came.
pub type Extra = Map<String, Value>;

/// Names one event: the actor that made it and its counter. Written `actor:counter`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Dot {
    /// See `core::job::operations::Actor::id`.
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

impl FromStr for Dot {
    type Err = DotError;

    fn from_str(text: &str) -> Result<Self, DotError> {
        let error = || DotError { found: text.to_owned() };
        let (actor, counter) = text.rsplit_once(':').ok_or_else(error)?;
        let counter = counter.parse().map_err(|_| error())?;
        Ok(Self {
            actor: actor.to_owned(),
            counter,
        })
    }
}

impl TryFrom<String> for Dot {
    type Error = DotError;

    fn try_from(text: String) -> Result<Self, DotError> {
        text.parse()
    }
}

/// One written spec. More than one live entry means concurrent edits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SpecEntry {
    /// The spec, verbatim.
    pub spec: Value,
    /// 1 for the first of an incarnation, then one more than any it replaced.
    pub version: u64,
    /// When it was written, as text for display.
    pub at: String,
    /// Name of the peer that was asked, for display.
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
    /// Name of the peer that was asked, for display.
    pub author: String,
    /// The spec, verbatim.
    pub spec: Value,
    #[serde(flatten)]
    pub extra: Extra,
}

/// Why a job is held. Stronger ones first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum HoldKind {
    Stop,
    /// A fatal error; lifted by `restart`.
    Failed,
    /// All that the job was to do is done; lifted by `restart`.
    Done,
    Pause,
    /// Concurrent edits that differ in what they replicate.
    Arbitration,
    /// A kind this version does not know: holds too.
    Other(String),
}

impl HoldKind {
    pub fn as_str(&self) -> &str {
        match self {
            Self::Stop => "stop",
            Self::Failed => "failed",
            Self::Done => "done",
            Self::Pause => "pause",
            Self::Arbitration => "arb",
            Self::Other(word) => word,
        }
    }

    /// True for the holds of operators, which `resume` lifts.
    pub fn is_manual(&self) -> bool {
        matches!(self, Self::Stop | Self::Pause)
    }
}

impl From<String> for HoldKind {
    fn from(word: String) -> Self {
        match word.as_str() {
            "stop" => Self::Stop,
            "failed" => Self::Failed,
            "done" => Self::Done,
            "pause" => Self::Pause,
            "arb" => Self::Arbitration,
            _ => Self::Other(word),
        }
    }
}

impl From<HoldKind> for String {
    fn from(kind: HoldKind) -> Self {
        kind.as_str().to_owned()
    }
}

/// One reason not to run. A job runs only without live holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hold {
    pub kind: HoldKind,
    /// In words; the error's text for `failed`.
    pub reason: Redactable,
    /// When it was written, as text for display.
    pub at: String,
    /// Name of the peer that was asked, for display.
    pub author: String,
    /// What failed and how; `None` if the hold is not due to an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Box<Cause>>,
    /// Whether a cut-over stopped the job.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cutover: bool,
    #[serde(flatten)]
    pub extra: Extra,
}

/// One event of a job, as `peer history` shows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// Version of the spec when it happened.
    pub version: u64,
    /// When it was written, as text for display.
    pub at: String,
    pub dot: Dot,
    /// `submit`, `edit`, `set`, `revert`, `stop`, `pause`, `failed`, `resume`, `restart`, `purge`.
    pub what: String,
    /// Name of the peer that was asked, for display.
    pub author: String,
    pub note: Redactable,
    #[serde(flatten)]
    pub extra: Extra,
}

/// Who owns the sink task, as written by the one that acquired the epoch at the target. Display and choice of whom to
/// ask only: the fence row is the truth.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Claim {
    pub incarnation: Incarnation,
    /// Issued by the fence row.
    pub epoch: Epoch,
    /// The owner released the fence in good order: nobody has to wait for it.
    pub is_released: bool,
    /// Number of the source task it started last.
    pub src_epoch: SourceEpoch,
    pub owner: NodeId,
    pub owner_name: String,
    /// Which start of that peer this was.
    pub generation: Generation,
    /// Peer that runs the source task; `None` if none is chosen yet.
    pub source: Option<NodeId>,
    pub source_name: String,
    /// The instance of the job that the target's progress belongs to.
    pub instance: JobInstanceId,
    /// `server_uuid` of the target that issued the epoch.
    pub target_uuid: String,
    /// The spec entry that runs.
    pub spec: Dot,
    /// Times this was written anew for the same epoch and source, because the owner took up another spec entry.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub rewrites: u64,
    /// When it was acquired, as text for display.
    pub at: String,
    /// How often the sink has moved from one peer to another. Absent in the stored text before the first time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub moves: u64,
    /// `None` until the job has committed. After that, a target without progress has lost it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<Box<FirstCommit>>,
    /// How far the job was when its last sink ended; `None` if that is unknown, or if a later sink has reached the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<Box<LastProgress>>,
    #[serde(flatten)]
    pub extra: Extra,
}

/// The servers between which a job made its first commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstCommit {
    pub source_uuid: String,
    pub target_uuid: String,
}

/// How far a job was when its sink ended, for people who look at it while nothing runs. The target has the truth.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastProgress {
    /// When the sink ended, by its peer's wall clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// How far behind the target was then.
    pub lag_ms: u64,
    /// GTIDs committed on the target; empty if the text is too long for the job table.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub applied: String,
    /// Binlog file of the last applied transaction; empty if there was none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub binlog_file: String,
    pub binlog_pos: u64,
}

/// Longest text of GTIDs in the job table, which every peer keeps and sends.
const APPLIED_BYTES_MAX: usize = 1000;

impl LastProgress {
    /// What is kept of the last status of a sink that ended at `at_ms`; `None` if it never knew its lag.
    pub fn of(status: &SinkStatus, at_ms: u64) -> Option<Self> {
        let is_short = status.applied.len() <= APPLIED_BYTES_MAX;
        Some(Self {
            at_ms,
            lag_ms: status.lag_ms?,
            applied: if is_short { status.applied.clone() } else { String::new() },
            binlog_file: status.binlog_file.clone(),
            binlog_pos: status.binlog_pos,
        })
    }

    /// How far behind the target is now that nothing has been written since: it grows while the job stands.
    pub fn lag_ms(&self, now_ms: u64) -> u64 {
        self.lag_ms.saturating_add(now_ms.saturating_sub(self.at_ms))
    }
}

/// One job name: its instance, what is asked of it, and its owner. `core::job::merge` has the rules by which two records become one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JobRecord {
    /// The job's name; the key.
    pub name: JobName,
    /// Causal length: odd lives, even is purged; the larger one replaces the whole rest.
    pub incarnation: Incarnation,
    /// The smallest instance proposed for this incarnation; ask `instance()`.
    pub instance: JobInstanceId,
    /// Causal context: the events of each actor that this record has seen.
    pub vv: BTreeMap<String, u64>,
    /// Specs nobody has replaced yet.
    pub spec: BTreeMap<Dot, SpecEntry>,
    /// Holds nobody has lifted yet.
    pub holds: BTreeMap<Dot, Hold>,
    /// How often an operator asked for a restart.
    pub restart: u64,
    /// The last events, newest first.
    pub history: Vec<HistoryEntry>,
    /// The last replaced specs, newest first. Absent in the stored text when there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub past: Vec<PastSpec>,
    /// The last times the sink was given up for other peers, newest first; written while the job limits them. Absent in the
    /// stored text when there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Move>,
    /// Source transactions that an operator skipped. Absent in the stored text when there are none.
    #[serde(default, skip_serializing_if = "Skips::is_empty")]
    pub skips: Skips,
    pub claim: Option<Claim>,
    #[serde(flatten)]
    pub extra: Extra,
}

impl JobRecord {
    pub fn job_id(&self) -> JobId {
        JobId {
            name: self.name.clone(),
            incarnation: self.incarnation,
        }
    }

    /// True while the incarnation lives; a purged one is a tombstone.
    pub fn is_alive(&self) -> bool {
        self.incarnation.0 % 2 == 1
    }

    /// Whether it is the tombstone of a job. A record of incarnation 0 holds only registers.
    pub fn is_purged(&self) -> bool {
        !self.is_alive() && self.incarnation.0 > 0
    }

    /// Which instance the target must hold: the claim's once one exists, else the smallest proposed.
    pub fn instance(&self) -> &JobInstanceId {
        self.claim.as_ref().map_or(&self.instance, |claim| &claim.instance)
    }

    /// How far the job was when a sink last ended; `None` if that is unknown, or if the job is done or purged and so cannot fall behind.
    pub fn last_progress(&self) -> Option<&LastProgress> {
        let can_lag = self.is_alive() && self.holds.values().all(|hold| hold.kind != HoldKind::Done);
        self.claim.as_ref().filter(|_| can_lag)?.last.as_deref()
    }

    /// Returns a digest that changes whenever a hold is put or lifted, or the name goes to another job.
    pub fn holds_digest(&self) -> String {
        let dots = Vec::from_iter(self.holds.keys().map(Dot::to_string)).join(",");
        format!("{:016x}", hash64(&[&self.incarnation.0.to_le_bytes(), dots.as_bytes()]))
    }

    /// The newest spec entry by (version, time text, dot).
    pub fn newest_spec(&self) -> Option<(&Dot, &SpecEntry)> {
        self.spec
            .iter()
            .max_by(|(a, x), (b, y)| (x.version, &x.at, a).cmp(&(y.version, &y.at, b)))
    }

    /// Returns the newest spec with its types; `None` if the job is purged, or a newer version wrote it.
    pub fn job_spec(&self) -> Option<JobSpec> {
        JobSpec::deserialize(&self.newest_spec()?.1.spec).ok()
    }

    /// The version that operators see; 0 if the job is purged.
    pub fn version(&self) -> u64 {
        self.newest_spec().map_or(0, |(_, entry)| entry.version)
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Returns JSON with sorted keys and no spaces: equal values give equal text in every build.
pub fn canonical_json(value: &Value) -> String {
    let mut text = String::new();
    write_canonical(value, &mut text);
    text
}

fn write_canonical(value: &Value, text: &mut String) {
    match value {
        Value::Object(map) => {
            let mut keys: Vec<&String> = map.keys().collect();
            keys.sort();
            text.push('{');
            for (at, key) in keys.into_iter().enumerate() {
                if at > 0 {
                    text.push(',');
                }
                text.push_str(&Value::String(key.clone()).to_string());
                text.push(':');
                write_canonical(&map[key], text);
            }
            text.push('}');
        }
        Value::Array(items) => {
            text.push('[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    text.push(',');
                }
                write_canonical(item, text);
            }
            text.push(']');
        }
        scalar => text.push_str(&scalar.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_a_newer_version_survive_at_every_level() {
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
    fn a_job_that_stands_falls_behind_by_the_clock() {
        let status = SinkStatus {
            lag_ms: Some(500),
            applied: "u:1-9,".repeat(1000),
            ..SinkStatus::default()
        };
        let last = LastProgress::of(&status, 10_000).expect("the lag was known");
        assert_eq!((last.lag_ms(10_000), last.lag_ms(70_000), last.lag_ms(0)), (500, 60_500, 500));
        assert_eq!(last.applied, "", "too long for a record");
        assert_eq!(LastProgress::of(&SinkStatus::default(), 1), None);
    }

    #[test]
    fn a_dot_reads_back() {
        let dot = Dot {
            actor: "n:1".into(),
            counter: 7,
        };
        assert_eq!(dot.to_string().parse(), Ok(dot));
        assert!("x".parse::<Dot>().is_err());
    }
}
