//! What the job table records about a target's ability to take over, and about the old source afterwards
//! (docs/algorithms/promotion.md).

use peer_replication::cutover::SourceViolation;
use peer_replication::cutover::failback::can_keep_objects;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::JobSpec;
use peer_replication::objects::{Inventory, ItemOutcome, SealKey};
use peer_replication::stream::TransactionSet;
use serde::{Deserialize, Serialize};

use crate::job_table::record::JobRecord;
use crate::job_table::register::Register;

/// The result of the last reconciliation of a job with `objects = true`. The peer of the sink task writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyReport {
    pub revision: u64,
    /// The key of the objects that are stored on the target; `None` if none have been stored yet.
    pub key: Option<SealKey>,
    /// When those objects were read from the source, in RFC 3339.
    pub read_at: String,
    /// What exists on the target, what is only stored, and what is left out. Each is a list such as `2 views, 1 trigger`, or empty.
    pub current: String,
    pub stored: String,
    pub excluded: String,
    /// What a takeover may need although nothing is known to be wrong, as short phrases.
    #[serde(default)]
    pub caveats: Vec<String>,
    /// Why the target could not take over with all objects; `None` if no reason is known.
    pub obstacle: Option<String>,
    /// Whether `obstacle` has kept the objects from being stored, so that the source may have newer ones.
    pub is_stale: bool,
}

impl Register for StandbyReport {
    const FIELD: &'static str = "standby";

    fn version(&self) -> u64 {
        self.revision
    }
}

impl StandbyReport {
    /// Returns the report, unless the job keeps no objects or has been retired.
    pub fn of_job(record: &JobRecord, spec: &JobSpec) -> Option<Self> {
        Self::of(record).filter(|_| spec.keeps_objects() && !record.has_cutover_hold())
    }

    /// Sets `current`, `stored` and `excluded`.
    pub fn count(&mut self, inventory: &Inventory) {
        self.current = inventory.summary(ItemOutcome::Verified);
        self.stored = inventory.summary(ItemOutcome::Pending);
        self.excluded = inventory.summary(ItemOutcome::Excluded);
    }

    /// Returns the report if the job has stored its objects.
    pub fn with_objects(record: &JobRecord) -> Option<Self> {
        Self::of(record).filter(|report| report.key.is_some())
    }

    /// Says in one line what becomes of the objects of the job's schemas; `None` for a job whose target is not a copy of whole schemas.
    pub fn describe(record: &JobRecord, spec: &JobSpec) -> Option<String> {
        if spec.sink.as_mysql().is_none() || !can_keep_objects(spec) || record.has_cutover_hold() {
            return None;
        }
        if !spec.keeps_objects() {
            return Some("not replicated: views, routines, triggers, events and accounts".to_owned());
        }
        let Some(report) = Self::with_objects(record) else {
            return Some("not stored on the target yet".to_owned());
        };
        let accounts = if spec.keeps_accounts() { "" } else { "accounts" };
        let parts = [
            ("on the target", report.current.as_str()),
            ("stored for a takeover", &report.stored),
            ("left out", &report.excluded),
            ("not replicated", accounts),
        ];
        let parts = parts.iter().filter(|(_, list)| !list.is_empty());
        let mut parts: Vec<String> = parts.map(|(label, list)| format!("{label}: {list}")).collect();
        parts.push(format!("as of {:.19}Z", report.read_at));
        parts.extend(report.caveats);
        Some(parts.join("; "))
    }
}

/// The old source of a promotion, once a peer has reached it again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSource {
    pub revision: u16,
    pub is_writable: bool,
    /// The server's position when `peer rejoin` had saved what only it has; `None` before that.
    pub rejoined_at: Option<TransactionSet>,
}

impl Register for OldSource {
    const FIELD: &'static str = "old_source";

    fn version(&self) -> u64 {
        u64::from(self.rejoined_at.is_some()) << 16 | u64::from(self.revision)
    }
}

/// Returns why the old source of a switched or promoted job needs an operator.
pub fn old_source_fault(record: &JobRecord) -> Option<(ErrorCode, String)> {
    if let Some(violation) = SourceViolation::of(record) {
        return Some((ErrorCode::ClosedSourceWritten, violation.text));
    }
    let returned = OldSource::of(record).filter(|old| old.rejoined_at.is_none())?;
    let text = if returned.is_writable {
        "The old source accepts writes, which do not reach the new primary."
    } else {
        "The old source is read-only, and does not follow the new primary."
    };
    Some((ErrorCode::OldSourceReturned, text.to_owned()))
}
