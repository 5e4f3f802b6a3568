//! Converts a record of the job table, from the store or from a snapshot.
//!
//! A record of format 5 keeps its hash, so that its peers and upgraded peers can share one job table.

use peer_cluster::job_table::{Cause, JobRecord};
use peer_cluster::record_admission;
use serde::Deserialize;
use serde_json::Value;

use crate::fields::EditFields;
use crate::unreadable::Unreadable;
use crate::{job_document, registers};

/// The short names of formats 1 and 2.
const NAMES: [(&str, &str); 3] = [("inc", "incarnation"), ("life", "instance"), ("boot", "generation")];

/// Whether a peer of formats 1 to 4 has sent this record. A merge could replace a converted definition with its old form.
pub fn is_outdated(record: &JobRecord) -> bool {
    let live = record.spec.values().map(|entry| &entry.spec);
    live.chain(record.past.iter().map(|past| &past.spec))
        .any(job_document::is_outdated)
}

/// Returns the record in the current format.
///
/// # Errors
/// The record, one of its definitions or one of its registers has an unknown shape.
pub(crate) fn upgrade(mut json: Value) -> Result<JobRecord, Unreadable> {
    let object = format!("the record of job {}", json["name"].as_str().unwrap_or("without a name"));
    json.rename(&NAMES);
    if let Some(claim) = json.get_mut("claim") {
        claim.rename(&NAMES);
    }
    if let Some(last) = json.pointer_mut("/claim/last") {
        last.set_default("epoch", 0);
        last.set_default("binlog_pos", 0);
    }
    for made in json.children("moves") {
        made.rename(&NAMES);
    }
    for hold in json.children("holds") {
        convert_cause(hold);
    }
    for field in ["spec", "past"] {
        for document in json.children(field).into_iter().filter_map(|entry| entry.get_mut("spec")) {
            job_document::upgrade(document)?;
        }
    }
    let mut record = JobRecord::deserialize(json).map_err(|error| Unreadable::json(&object, &error))?;
    registers::upgrade(&mut record)?;
    // The limit on counters depends on the clock, and is checked at every start.
    record_admission::validate(&record, u64::MAX).map_err(|reason| Unreadable::damaged(&object, reason))?;
    Ok(record)
}

/// A cause only details the hold's reason, so the hold is complete without one that cannot be read.
fn convert_cause(hold: &mut Value) {
    let Some(mut cause) = hold.take_field("cause") else { return };
    cause.rename(&NAMES);
    if let Some(error) = cause.get_mut("error") {
        error.set_default("fix", "");
    }
    if Cause::deserialize(&cause).is_ok() {
        hold.set("cause", cause);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use peer_cluster::alert::OpenFindings;
    use peer_cluster::cutover::Cutover;
    use peer_cluster::job_table::Register;
    use peer_cluster::job_table::merge::hash;
    use peer_replication::verify::Verdict;
    use serde_json::json;

    use super::*;
    use crate::job_document::tests::old_document;

    /// A stopped job of format 2.
    pub(crate) fn old_record() -> Value {
        json!({
            "name": "orders", "inc": 1, "life": "aa", "vv": {"a": 2}, "restart": 0, "history": [], "claim": null,
            "spec": {"a:1": {"spec": old_document(), "version": 1, "at": "t", "author": "sh-1"}},
            "holds": {"a:2": {"kind": "stop", "reason": "", "at": "t", "author": "sh-1"}},
        })
    }

    /// `old_record` with a cut-over in this phase.
    pub(crate) fn switched_record(phase: &str) -> Value {
        let mut record = old_record();
        let options =
            json!({"timeout_ms": 1, "wait_for_quiet": false, "objects": false, "no_verify": false, "no_way_back": true});
        let cutover = json!({
            "number": 1, "phase": phase, "revision": 7, "options": options, "driver": "n1", "source": ["db1", 3306],
            "target": ["db2", 3306], "was_target_read_only": true, "missing": [], "events": [], "held_at_ms": 5, "held_ms": 1,
            "steps": [], "fault": null,
        });
        record["cutover"] = json!(["00000001125281431559", cutover]);
        record
    }

    #[test]
    fn records_of_format_5_keep_their_hashes() {
        for line in include_str!("../../../tests/golden/v1/job-table.txt").lines() {
            let (digest, json) = line.split_once(' ').expect(line);
            let record = upgrade(serde_json::from_str(json).expect(json)).expect(json);
            assert_eq!(hash(&record), digest);
            assert!(!is_outdated(&record));
        }
    }

    #[test]
    fn switched_job_never_runs_again() {
        let record = upgrade(switched_record("done")).expect("converts");
        assert!(Cutover::is_retired(&record) && record.has_cutover_hold());
        assert!(Cutover::current(&record).expect("a cut-over").options.no_failback);
        assert_eq!(upgrade(json!(record)), Ok(record));
    }

    #[test]
    fn known_difference_stays_open() {
        for (differs, expected) in [(true, Some(Verdict::Different)), (false, None)] {
            let mut old = old_record();
            old["verdict"] = json!(["00000000000000000003", {"version": 3, "differs": differs}]);
            let record = upgrade(old).expect("converts");
            assert_eq!(OpenFindings::of(&record).expect("a register").verdict(), expected);
        }
    }

    #[test]
    fn error_quotes_no_password() {
        let mut old = old_record();
        old["spec"]["a:1"]["spec"]["source"]["endpoint"]["port"] = json!("hush");
        let error = upgrade(old).expect_err("is refused").to_string();
        assert!(error.contains("orders") && !error.contains("hush"), "{error}");
    }

    #[test]
    fn definition_from_an_older_peer_is_recognized() {
        let mut old = old_record();
        old.rename(&NAMES);
        assert!(is_outdated(&JobRecord::deserialize(old).expect("format 3 has these names")));
    }
}
