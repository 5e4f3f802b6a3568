//! Validates the records from other peers, snapshots, mirrors and the store, before they enter the job table.
//!
//! A merge keeps the greater of two counters. A hostile member could therefore send the maximum value once and win every later
//! merge, even after its key is revoked. To prevent this, a record is rejected if a counter exceeds a limit that grows with the
//! clock, so other peers can soon exceed any accepted counter.

use peer_replication::cutover::SourceViolation;
use peer_replication::job::ResolveRequest;
use peer_replication::text::is_label;
use peer_schema::printable::one_line;
use serde::Deserialize;

use crate::alert::delivery::DeliveryReceipt;
use crate::alert::incident::{Incident, IncidentDismissal};
use crate::alert::open_findings::OpenFindings;
use crate::alert::settings::AlertSettings;
use crate::cutover::standby::{OldSource, StandbyReport};
use crate::cutover::state::{Cutover, CutoverAbort, CutoverApproval};
use crate::job_table::database_group::DatabaseGroup;
use crate::job_table::record::{Dot, JobRecord};
use crate::job_table::register::Register;

/// Lower bound of the counter limit, for machines whose clock is not set. As microseconds since 1970, it is a time in 2005.
const LIMIT_MIN: u64 = 1 << 50;

/// Reads a record that another peer has sent. `now_us` is the wall clock in microseconds since 1970.
///
/// # Errors
/// The reason why the record is rejected.
pub fn admit(json: &[u8], now_us: u64) -> Result<JobRecord, String> {
    let record: JobRecord = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    validate(&record, now_us).map(|()| record)
}

/// Checks that commands could have written the record, and can therefore also change or remove it.
///
/// # Errors
/// The reason why the record is rejected.
pub fn validate(record: &JobRecord, now_us: u64) -> Result<(), String> {
    let is_job = record.incarnation.0 > 0 || !record.spec.is_empty();
    let is_misnamed = |group: DatabaseGroup| !is_label(&group.name) || DatabaseGroup::record_name(&group.name) != record.name;
    if is_job && !record.name.is_valid() || DatabaseGroup::of(record).is_some_and(is_misnamed) {
        return Err(format!(
            "the job or group `{:.80}` has an invalid name",
            one_line(&record.name.0)
        ));
    }
    let limit = now_us.max(LIMIT_MIN);
    let of_claim = record
        .claim
        .iter()
        .flat_map(|claim| [claim.epoch.0, claim.src_epoch.0, claim.rewrites, claim.moves]);
    let mut counters = [record.incarnation.0, record.restart]
        .into_iter()
        .chain(record.vv.values().copied())
        .chain(record.spec.values().map(|entry| entry.version))
        .chain(record.history.iter().map(|entry| entry.version))
        .chain(record.past.iter().map(|past| past.version))
        .chain(of_claim);
    if counters.any(|counter| counter > limit) {
        return Err(format!("a counter of job `{}` is implausibly large", record.name));
    }
    let is_seen = |dot: &Dot| record.vv.get(&dot.actor).is_some_and(|seen| *seen >= dot.counter);
    if !record.spec.keys().chain(record.holds.keys()).all(is_seen)
        || record
            .claim
            .as_ref()
            .is_some_and(|claim| claim.incarnation != record.incarnation)
    {
        return Err(format!("the record of job `{}` contradicts itself", record.name));
    }
    let registers = [
        is_valid::<DatabaseGroup>,
        is_valid::<ResolveRequest>,
        is_valid::<OpenFindings>,
        is_valid::<Incident>,
        is_valid::<IncidentDismissal>,
        is_valid::<AlertSettings>,
        is_valid::<DeliveryReceipt>,
        is_valid::<Cutover>,
        is_valid::<CutoverAbort>,
        is_valid::<CutoverApproval>,
        is_valid::<SourceViolation>,
        is_valid::<StandbyReport>,
        is_valid::<OldSource>,
    ];
    if registers.iter().all(|is_valid| is_valid(record, limit)) {
        Ok(())
    } else {
        Err(format!("a register of job `{}` is malformed", record.name))
    }
}

/// Whether each register of type `R` has a valid version. The version is stored twice: as text, which merges compare, and inside
/// the value, which writers increment. Both must be equal and must not exceed `limit`.
fn is_valid<R: Register>(record: &JobRecord, limit: u64) -> bool {
    let mut registers = record.extra.iter().filter(|(field, _)| field.starts_with(R::FIELD));
    registers.all(|(_, register)| {
        let read = <(String, R)>::deserialize(register);
        read.is_ok_and(|(version, value)| value.version() <= limit && version == format!("{:020}", value.version()))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn implausibly_high_versions_are_rejected() {
        let mut honest = json!(JobRecord::default());
        honest["name"] = "orders".into();
        let is_admitted = |field: &str, value| {
            let mut record = honest.clone();
            record[field] = value;
            admit(record.to_string().as_bytes(), 0).is_ok()
        };
        assert!(is_admitted("incarnation", json!(7)) && is_admitted("of_a_newer_version", json!({})));
        assert!(is_admitted("cutover_abort", json!(["00000000000000000002", 2])));
        for (field, value) in [
            ("incarnation", json!(u64::MAX)),
            ("restart", json!(u64::MAX - 1)),
            ("vv", json!({ "peer": u64::MAX })),
            ("cutover_abort", json!(["99999999999999999999", 2])),
            ("group", json!({ "sorts": "after every list" })),
        ] {
            assert!(!is_admitted(field, value), "{field}");
        }
    }

    #[test]
    fn job_that_no_command_can_name_is_rejected() {
        let mut record = json!(JobRecord::default());
        record["incarnation"] = 1.into();
        for (name, is_admitted) in [("orders", true), ("ci deploy", false), ("group:a", false)] {
            record["name"] = name.into();
            assert_eq!(admit(record.to_string().as_bytes(), 0).is_ok(), is_admitted, "{name}");
        }
    }
}
