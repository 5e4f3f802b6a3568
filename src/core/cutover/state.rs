//! How far a cut-over is, as a register of its job's record: any peer can show it, and go on with it.
//!
//! Whether it succeeds is not decided here but by a row on the source (docs/algorithms/cutover.md).

use serde::{Deserialize, Serialize};

use crate::core::cutover::server_order::ServerObject;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::{JobName, NodeId};
use crate::core::job::record::JobRecord;
use crate::core::job::register::Register;
use crate::core::redactable::Redactable;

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
    pub no_way_back: bool,
}

/// Preparing → Refused, or Preparing → Holding → Aborted, or Preparing → Holding → Committed → Opened → Done.
///
/// Where two peers wrote at once, the phase that stands later here wins. So a peer that gave up early never hides that another one holds the writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CutoverPhase {
    /// Applications notice nothing yet.
    #[default]
    Preparing,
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
}

impl CutoverPhase {
    /// Whether a peer has to work on it.
    pub fn is_running(self) -> bool {
        !matches!(self, Self::Refused | Self::Aborted | Self::Done)
    }
}

/// The last cut-over of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cutover {
    /// Counts the job's cut-overs, from 1.
    pub number: u16,
    pub phase: CutoverPhase,
    /// Counts the writes of this register.
    pub revision: u32,
    pub options: CutoverOptions,
    /// The peer that works on it for as long as it lives.
    pub driver: NodeId,
    /// Host and port of the source when it began, whatever `hosts` or a group say later.
    pub source: (String, u16),
    pub target: (String, u16),
    /// Applications could not write to the target when it began.
    pub was_target_read_only: bool,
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
    /// Whether the job was switched, and so never runs again.
    pub(crate) fn has_retired(record: &JobRecord) -> bool {
        !record.holds.is_empty() && Self::of(record).is_some_and(|cutover| cutover.phase == CutoverPhase::Done)
    }
}

impl Register for Cutover {
    const FIELD: &'static str = "cutover";

    fn version(&self) -> u64 {
        u64::from(self.number) << 40 | (self.phase as u64) << 32 | u64::from(self.revision)
    }
}

/// An operator wants the cut-over of this number given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CutoverAbort(pub u16);

impl Register for CutoverAbort {
    const FIELD: &'static str = "cutover_abort";

    fn version(&self) -> u64 {
        self.0.into()
    }
}

/// Returns what keeps a job from being switched.
pub(crate) fn obstacle(job: &JobName, found: impl Into<Redactable>, expected: &str, fix: impl Into<Redactable>) -> Fault {
    Fault::new(ErrorCode::CutoverFailed, format!("switch of job {job}"), found, expected, fix)
}
