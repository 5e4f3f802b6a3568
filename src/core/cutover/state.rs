//! How far a cut-over is, as a register of its job's record: any peer can show it, and go on with it.
//!
//! Whether it succeeds is not decided here but by a row on the source (docs/algorithms/cutover.md).

use serde::{Deserialize, Serialize};

use crate::core::cutover::server_order::{CutoverTerms, ServerObject};
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{Incarnation, JobInstanceId, JobName, NodeId};
use crate::core::job::record::JobRecord;
use crate::core::job::register::{Register, RegisterWrite};
use crate::core::job::spec::JobSpec;
use crate::core::redactable::Redactable;
use crate::core::stable_hash::hex256;
use crate::core::stream::gtid_set::GtidSet;

/// What the operator asked for; `peer help switch` explains each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverOptions {
    /// The longest time from holding the writes to the decision.
    pub timeout_ms: u64,
    /// The source is not made read-only.
    pub wait_for_quiet: bool,
    /// Views, routines, triggers, events and accounts are carried.
    pub objects: bool,
    pub no_verify: bool,
    /// No job is started in the other direction.
    pub no_failback: bool,
    /// Writes are held only after the command line has run `--exec-before`.
    pub has_hook: bool,
}

/// Preparing → (Ready →) Holding → Committed → Opened → Done. It ends as Refused before Holding, and as Aborted before Committed.
///
/// Where two peers wrote at once, the phase that stands later here wins. So a peer that gave up early never hides that another one holds the writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CutoverPhase {
    /// Applications notice nothing yet.
    #[default]
    Preparing,
    /// It waits for `--exec-before`.
    Ready,
    /// It ended before any write was held.
    Refused,
    /// The source may be read-only.
    Holding,
    /// The source takes writes again.
    Aborted,
    /// The source stays closed.
    Committed,
    /// The target takes writes.
    Opened,
    Done,
    /// It waited for a lost server, and an operator has purged the job.
    Abandoned,
}

impl CutoverPhase {
    /// Whether a peer has to work on it.
    pub fn is_running(self) -> bool {
        !matches!(self, Self::Refused | Self::Aborted | Self::Done | Self::Abandoned)
    }
}

/// The last cut-over that one peer has begun for a job. It outlives a purge of the job, because it may be holding writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cutover {
    /// Counts the cut-overs of all jobs of this name, from 1.
    pub number: u32,
    pub initiator: NodeId,
    /// `CutoverTerms::id`.
    pub id: String,
    pub incarnation: Incarnation,
    pub instance: JobInstanceId,
    /// The job as it was checked; `None` once the cut-over has ended.
    pub spec: Option<Box<JobSpec>>,
    /// The `hosts` with which the job that this one reverses read the target; empty if it had one host.
    pub target_hosts: Vec<(String, u16)>,
    /// The job's schemas on the source.
    pub schemas: Vec<String>,
    /// The source's `gtid_executed` when it was closed.
    pub closed_at: GtidSet,
    /// What the target was known to have when the commit was requested; `None` if that is unknown.
    pub drained: Option<GtidSet>,
    /// The target's own `gtid_executed` at that time. A server without these transactions is not opened.
    pub target_executed: GtidSet,
    pub uses_offline_mode: bool,
    pub phase: CutoverPhase,
    /// Counts the writes of this register.
    pub revision: u16,
    pub options: CutoverOptions,
    /// The peer that works on it for as long as it lives.
    pub driver: NodeId,
    /// Host and port of the source when it began, whatever `hosts` or a group say later.
    pub source: (String, u16),
    pub target: (String, u16),
    /// Applications could not write to the target when it began.
    pub was_target_read_only: bool,
    pub was_source_writable: bool,
    /// It was aborted, and somebody else has closed the source.
    pub has_lost_source: bool,
    /// The objects that the target is to get.
    pub missing: Vec<ServerObject>,
    /// The events that are to run on the target instead of the source.
    pub events: Vec<ServerObject>,
    /// When the writes were about to be held, in milliseconds since 1970.
    pub held_at_ms: u64,
    /// How long neither side took writes; `None` until one does again, or if none were held.
    pub held_ms: Option<u64>,
    /// What was done, a sentence for each step.
    pub steps: Vec<String>,
    /// Why it failed, or what it is waiting for; `None` if nothing is wrong.
    pub fault: Option<Fault>,
}

impl Cutover {
    /// Returns the last cut-over of each peer, of whatever incarnation.
    pub(crate) fn all(record: &JobRecord) -> impl Iterator<Item = Self> {
        let keys = record.extra.keys().filter_map(|field| field.strip_prefix(Self::FIELD));
        keys.filter_map(|key| Self::of_key(record, key))
    }

    /// Returns the cut-over that determines the state of the job: a committed one, else a running one, else the last.
    pub(crate) fn current(record: &JobRecord) -> Option<Self> {
        let relevant =
            Self::all(record).filter(|cutover| cutover.incarnation == record.incarnation || cutover.phase.is_running());
        relevant.max_by_key(|cutover| {
            (
                cutover.phase >= CutoverPhase::Committed,
                cutover.phase.is_running(),
                cutover.number,
            )
        })
    }

    /// Whether the job was switched, and so never runs again.
    pub(crate) fn has_retired(record: &JobRecord) -> bool {
        !record.holds.is_empty() && Self::current(record).is_some_and(|cutover| cutover.phase == CutoverPhase::Done)
    }

    /// Whether it is decided or aborted, and waits for a server.
    pub(crate) fn is_stuck(&self, record: &JobRecord) -> bool {
        let is_over = self.phase == CutoverPhase::Committed || CutoverAbort::of(record) == Some(CutoverAbort(self.number));
        self.phase.is_running() && is_over && self.fault.is_some()
    }

    /// Returns the record in which the cut-overs that are stuck have ended. A purge does that, so that they stop retrying.
    pub(crate) fn abandon_stuck(record: &JobRecord) -> JobRecord {
        Self::all(record)
            .filter(|cutover| cutover.is_stuck(record))
            .fold(record.clone(), |record, cutover| {
                let abandoned = Self {
                    phase: CutoverPhase::Abandoned,
                    ..cutover
                };
                abandoned
                    .publication(record.incarnation)
                    .apply(&record.name, Some(&record))
                    .unwrap_or(record)
            })
    }

    /// Returns the change that writes it to a record of this incarnation.
    pub(crate) fn publication(&self, incarnation: Incarnation) -> RegisterWrite {
        let spec = self.spec.clone().filter(|_| self.phase.is_running());
        Self { spec, ..self.clone() }.write_key(incarnation, &self.initiator.0)
    }

    /// Two drivers of one cut-over submit the same instance.
    pub(crate) fn failback_instance(&self) -> JobInstanceId {
        JobInstanceId(hex256(self.id.as_bytes())[..32].to_owned())
    }

    pub(crate) fn terms(&self) -> CutoverTerms {
        CutoverTerms {
            id: self.id.clone(),
            holds_writes: !self.options.wait_for_quiet,
            was_source_writable: self.was_source_writable,
            has_failback: !self.options.no_failback,
            uses_offline_mode: self.uses_offline_mode,
            events: self.events.clone(),
        }
    }
}

impl Register for Cutover {
    const FIELD: &'static str = "cutover/";

    fn version(&self) -> u64 {
        u64::from(self.number) << 20 | (self.phase as u64) << 16 | u64::from(self.revision)
    }
}

/// An operator wants the cut-over of this number given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CutoverAbort(pub u32);

impl Register for CutoverAbort {
    const FIELD: &'static str = "cutover_abort";

    fn version(&self) -> u64 {
        self.0.into()
    }
}

/// `--exec-before` has succeeded for the cut-over of this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CutoverProceed(pub u32);

impl Register for CutoverProceed {
    const FIELD: &'static str = "cutover_proceed";

    fn version(&self) -> u64 {
        self.0.into()
    }
}

/// The first sign that the old source of a switched job is not closed, as a sentence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceBreach {
    /// A write was found. Otherwise the server was found writable.
    pub is_write: bool,
    pub text: String,
}

impl Register for SourceBreach {
    const FIELD: &'static str = "source_breach";

    fn version(&self) -> u64 {
        self.is_write.into()
    }
}

/// Returns what keeps a job from being switched.
pub(crate) fn obstacle(job: &JobName, found: impl Into<Redactable>, expected: &str, fix: impl Into<Redactable>) -> Fault {
    Fault::new(ErrorCode::CutoverFailed, format!("switch of job {job}"), found, expected, fix)
}
