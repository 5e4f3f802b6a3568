//! The progress of a cut-over, stored as a register in its job's record so that any peer can show or resume it.
//!
//! The register does not decide whether the cut-over commits. That is decided by a row on the source
//! (docs/algorithms/cutover.md).

use peer_replication::cutover::{CutoverParams, ServerCommand, SourceViolation};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::{Incarnation, JobInstanceId, JobName, NodeId};
use peer_replication::job::JobSpec;
use peer_replication::job::database::format_address;
use peer_replication::objects::{DefinerLimit, SealKey, ServerObject};
use peer_replication::stream::TransactionSet;
use peer_schema::stable_hash::hex256;
use serde::{Deserialize, Serialize};

use crate::job_table::record::JobRecord;
use crate::job_table::register::{Register, RegisterWrite};

/// The options of `peer switch`, which `peer help switch` explains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverOptions {
    /// Maximum time from blocking writes to the decision.
    pub timeout_ms: u64,
    /// The source is not made read-only.
    pub wait_for_quiet: bool,
    /// Whether views, routines, triggers, events and accounts are migrated to the target.
    pub objects: bool,
    /// Objects are migrated even if their definer has more privileges on the target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_stronger_definers: bool,
    /// Patterns for the objects and accounts that are neither created nor compared.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    pub no_verify: bool,
    /// No job is started in the other direction.
    pub no_failback: bool,
    /// Whether writes are blocked only after the CLI has run `--exec-before`.
    pub has_hook: bool,
}

impl CutoverOptions {
    pub fn definer_limit(&self) -> DefinerLimit {
        DefinerLimit::AsOnSource.lifted_if(self.allow_stronger_definers)
    }
}

/// A global variable of the target that must be `ON` before a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum TargetSetting {
    ReadOnly,
    OfflineMode,
    LogBinTrustFunctionCreators,
}

/// Preparing → (Ready →) Holding → Committed → Opened → Done. A cut-over that fails before Holding ends as Refused. One that
/// fails between Holding and Committed ends as Aborted.
///
/// If two peers write a phase concurrently, the variant declared later wins. For example, `Holding` wins over `Refused`, so a
/// peer that gave up early cannot hide the fact that another peer is blocking writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CutoverPhase {
    /// Applications are not affected yet.
    #[default]
    Preparing,
    /// The cut-over is waiting for `--exec-before`.
    Ready,
    /// The cut-over ended before it blocked any writes.
    Refused,
    /// The source may be read-only.
    Holding,
    /// The source accepts writes again.
    Aborted,
    /// The decision is final, and the source stays closed to writes.
    Committed,
    /// The target accepts writes.
    Opened,
    Done,
    /// An operator purged or promoted the job while the cut-over was waiting for an unreachable server.
    Abandoned,
}

impl CutoverPhase {
    /// Whether the cut-over is unfinished, so that a peer must drive it.
    pub fn is_running(self) -> bool {
        !matches!(self, Self::Refused | Self::Aborted | Self::Done | Self::Abandoned)
    }
}

/// The latest cut-over that one peer started for a job. It survives a purge of the job, because it may be blocking writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cutover {
    /// Sequence number among the cut-overs of all jobs with this name, starting at 1.
    pub number: u32,
    pub initiator: NodeId,
    /// `CutoverParams::id`.
    pub id: String,
    pub incarnation: Incarnation,
    pub instance: JobInstanceId,
    /// The job's spec when the cut-over was checked; `None` once the cut-over has ended.
    pub spec: Option<Box<JobSpec>>,
    /// The job's schemas on the source.
    pub schemas: Vec<String>,
    /// The source's `gtid_executed` once the cut-over was decided. After a commit, the target must apply all of these
    /// transactions.
    pub closed_at: TransactionSet,
    /// The source transactions that the target was known to have when the commit was requested; `None` if unknown.
    pub drained: Option<TransactionSet>,
    /// The target's own `gtid_executed` when the commit was requested. If the server at the target's address later lacks any of
    /// these transactions, it is not opened for writes.
    pub target_executed: TransactionSet,
    pub uses_offline_mode: bool,
    /// The job keeps its position as a file and offset, even if the source has GTIDs by now.
    pub has_file_position: bool,
    pub phase: CutoverPhase,
    /// Incremented on each write of this register, to order the writes within a phase.
    pub revision: u16,
    pub options: CutoverOptions,
    /// The peer that drives the cut-over, for as long as that peer is alive.
    pub driver: NodeId,
    /// Host and port of the source when the cut-over began. Later changes to `hosts` or a database group do not affect it. For a
    /// promotion, it is the primary of the old site as a peer last found it.
    pub source: (String, u16),
    pub target: (String, u16),
    /// Whether the target was read-only when the cut-over began.
    pub was_target_read_only: bool,
    pub was_source_writable: bool,
    /// Whether the source is still read-only although the cut-over was aborted, which means that someone else made it read-only.
    pub has_lost_source: bool,
    /// Whether this is a promotion, which no peer drives, and which has only the phases `Committed` and `Done`. Its `closed_at` is the
    /// job's last position.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_promotion: bool,
    /// Whether accounts are migrated with the other objects.
    #[serde(default)]
    pub has_accounts: bool,
    /// The key of the objects that are stored on the target for this cut-over; `None` if there are none.
    #[serde(default)]
    pub objects_key: Option<SealKey>,
    /// What to tell the operator about the accounts' privileges at the end.
    #[serde(default)]
    pub closing_note: String,
    /// The digest of the source's stored programs when the cut-over was checked; empty unless objects are migrated.
    pub source_digest: String,
    /// Like `source_digest`, for the target once the objects are created.
    pub target_digest: String,
    /// The events that are to run on the target instead of the source.
    pub events: Vec<ServerObject>,
    /// The time just before writes were blocked, in milliseconds since 1970.
    pub held_at_ms: u64,
    /// How long neither server accepted writes. `None` while writes are still blocked, or if they were never blocked.
    pub held_ms: Option<u64>,
    /// A one-sentence description of each completed step.
    pub steps: Vec<String>,
    /// Why the cut-over failed, or what it is waiting for; `None` if nothing is wrong.
    pub fault: Option<Diagnostic>,
}

impl Cutover {
    /// Returns `host:port` of the source. Advice names servers so, because a cut-over swaps their roles.
    pub fn source_address(&self) -> String {
        format_address(&self.source.0, self.source.1)
    }

    pub fn target_address(&self) -> String {
        format_address(&self.target.0, self.target.1)
    }

    /// Returns the command whose results are `source_digest` and `target_digest`.
    pub fn digest_command(&self) -> ServerCommand {
        ServerCommand::DigestPrograms {
            schemas: self.schemas.clone(),
            exclude: self.options.exclude.clone(),
        }
    }

    /// Returns the latest cut-over that each peer started, across all incarnations.
    pub fn all(record: &JobRecord) -> impl Iterator<Item = Self> {
        let keys = record.extra.keys().filter_map(|field| field.strip_prefix(Self::FIELD));
        keys.filter_map(|key| Self::for_key(record, key))
    }

    /// Returns the cut-over that determines the job's state. A committed cut-over is preferred, then a running one, then the most
    /// recent one.
    pub fn current(record: &JobRecord) -> Option<Self> {
        let relevant =
            Self::all(record).filter(|cutover| cutover.incarnation == record.incarnation || cutover.phase.is_running());
        relevant.max_by_key(|cutover| {
            (
                cutover.phase >= CutoverPhase::Committed,
                // A promotion may be begun through one peer and finished through another.
                cutover.is_promotion && cutover.phase == CutoverPhase::Done,
                cutover.phase.is_running(),
                cutover.number,
            )
        })
    }

    /// Returns the job's promotion, finished or not.
    pub fn promotion(record: &JobRecord) -> Option<Self> {
        Self::current(record).filter(|cutover| cutover.is_promotion && cutover.incarnation == record.incarnation)
    }

    /// Whether this is the failback job of a promotion, and what only the old source has is not saved yet.
    pub fn awaits_rejoin(record: &JobRecord) -> bool {
        record.has_cutover_hold() && Self::current(record).is_none_or(|cutover| cutover.phase < CutoverPhase::Committed)
    }

    /// Makes this the next cut-over of a job. `nonce` tells apart two that peers begin at the same time.
    pub fn assign_to(&mut self, record: &JobRecord, nonce: u32) {
        let last = Self::all(record).map(|earlier| earlier.number).max();
        self.number = last.unwrap_or(0).saturating_add(1);
        self.incarnation = record.incarnation;
        self.instance = record.instance().clone();
        self.id = format!("{}/{}/{}-{nonce:x}", record.name, self.instance, self.number);
    }

    /// Whether the job was switched or promoted, and so never runs again.
    pub fn is_retired(record: &JobRecord) -> bool {
        !record.holds.is_empty() && Self::current(record).is_some_and(|cutover| cutover.phase == CutoverPhase::Done)
    }

    /// Whether the cut-over is committed or being aborted, but cannot finish because it is waiting for a server.
    pub fn is_stuck(&self, record: &JobRecord) -> bool {
        let is_over = self.phase == CutoverPhase::Committed || CutoverAbort::of(record) == Some(CutoverAbort(self.number));
        self.phase.is_running() && is_over && (self.fault.is_some() || self.is_promotion)
    }

    /// Returns the unfinished switches of the job that this promotion must abandon. It overwrites that of its own initiator.
    pub fn superseded_switches(&self, record: &JobRecord) -> Vec<Self> {
        let is_unfinished = |other: &Self| !other.is_promotion && other.phase.is_running();
        let is_superseded = |other: &Self| other.incarnation == self.incarnation && other.initiator != self.initiator;
        Self::all(record).filter(is_unfinished).filter(is_superseded).collect()
    }

    #[must_use]
    pub fn abandoned(self) -> Self {
        Self {
            phase: CutoverPhase::Abandoned,
            ..self
        }
    }

    /// Returns the record with all stuck cut-overs marked as abandoned. A purge calls this so that they stop retrying.
    pub fn abandon_stuck(record: &JobRecord) -> JobRecord {
        Self::all(record)
            .filter(|cutover| cutover.is_stuck(record))
            .fold(record.clone(), |record, cutover| {
                cutover
                    .abandoned()
                    .publication(record.incarnation)
                    .apply(&record.name, Some(&record))
                    .unwrap_or(record)
            })
    }

    /// Returns the register write that stores this state in a record of `incarnation`.
    pub fn publication(&self, incarnation: Incarnation) -> RegisterWrite {
        let spec = self.spec.clone().filter(|_| self.phase.is_running());
        Self { spec, ..self.clone() }.write_key(incarnation, &self.initiator.0)
    }

    /// Returns the failback job's instance id. It is derived from the cut-over's id, so that two concurrent drivers submit the
    /// same instance.
    pub fn failback_instance(&self) -> JobInstanceId {
        JobInstanceId(hex256(self.id.as_bytes())[..32].to_owned())
    }

    pub fn terms(&self) -> CutoverParams {
        CutoverParams {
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

/// An operator's request to abort the cut-over with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverAbort(pub u32);

impl Register for CutoverAbort {
    const FIELD: &'static str = "cutover_abort";

    fn version(&self) -> u64 {
        self.0.into()
    }
}

/// `--exec-before` has succeeded for the cut-over of this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutoverApproval(pub u32);

impl Register for CutoverApproval {
    const FIELD: &'static str = "cutover_proceed";

    fn version(&self) -> u64 {
        self.0.into()
    }
}

impl Register for SourceViolation {
    const FIELD: &'static str = "source_breach";

    fn version(&self) -> u64 {
        self.is_write.into()
    }
}

/// Returns a fault that explains why a job cannot be switched.
pub fn switch_refused(job: &JobName, found: impl Into<Redactable>, expected: &str, fix: impl Into<Action>) -> Diagnostic {
    let fix = fix.into().for_job(job);
    Diagnostic::new(ErrorCode::CutoverFailed, format!("switch of job {job}"), found, expected, fix)
}

/// Returns a fault that explains why a job's target cannot take over.
pub fn promotion_refused(job: &JobName, found: impl Into<Redactable>, fix: impl Into<Action>) -> Diagnostic {
    let fix = fix.into().for_job(job);
    Diagnostic::new(ErrorCode::PromotionFailed, format!("promotion of job {job}"), found, "", fix)
}

/// Returns a fault that explains why the old source of a promoted job cannot follow the new primary.
pub fn rejoin_refused(job: &JobName, found: impl Into<Redactable>, fix: impl Into<Action>) -> Diagnostic {
    let fix = fix.into().for_job(job);
    Diagnostic::new(ErrorCode::PromotionFailed, format!("old source of job {job}"), found, "", fix)
}
