//! Converts the registers of a job record whose shape has changed: cut-overs, verdicts and incidents.

use peer_cluster::alert::{Incident, OpenFindings};
use peer_cluster::cutover::{Cutover, CutoverPhase};
use peer_cluster::job_table::{HoldKind, JobRecord, Register};
use peer_replication::scope::ALL_TABLES;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::fields::EditFields;
use crate::job_document;
use crate::unreadable::Unreadable;

/// Format 2 had one cut-over for each job, instead of one for each peer that began one.
const SINGLE_CUTOVER: &str = "cutover";

pub(crate) fn upgrade(record: &mut JobRecord) -> Result<(), Unreadable> {
    if let Some(incident) = value_of(record, Incident::FIELD) {
        incident.set_default("relapses", 0);
    }
    if let Some(verdict) = value_of(record, OpenFindings::FIELD) {
        convert_verdict(verdict);
    }
    let fields = record
        .extra
        .keys()
        .filter(|field| has_old_cutover(field, &record.extra[*field]));
    for field in fields.cloned().collect::<Vec<_>>() {
        convert_cutover(record, &field)?;
    }
    Ok(())
}

/// Whether a cut-over of formats 2 to 4 is unfinished in this record, which has not been converted yet.
pub(crate) fn has_unfinished_old_cutover(record: &Value) -> bool {
    let mut registers = record.as_object().into_iter().flatten();
    registers.any(|(field, register)| {
        has_old_cutover(field, register) && CutoverPhase::deserialize(&register[1]["phase"]).is_ok_and(CutoverPhase::is_running)
    })
}

fn has_old_cutover(field: &str, register: &Value) -> bool {
    (field == SINGLE_CUTOVER || field.starts_with(Cutover::FIELD)) && register[1].get("missing").is_some()
}

fn value_of<'a>(record: &'a mut JobRecord, field: &str) -> Option<&'a mut Value> {
    record.extra.get_mut(field)?.get_mut(1)
}

/// The old verdict did not name a table. It was cleared only by a comparison of all tables, like the entry for `ALL_TABLES`.
fn convert_verdict(verdict: &mut Value) {
    let Some(differs) = verdict.take_field("differs") else {
        return;
    };
    let finding = json!({"verdict": "different", "found_at": "", "resync_version": 0, "needs_definition_check": true});
    let tables = if differs == true {
        json!({ ALL_TABLES: finding })
    } else {
        json!({})
    };
    verdict.set("tables", tables);
}

fn convert_cutover(record: &mut JobRecord, field: &str) -> Result<(), Unreadable> {
    let mut old = record.extra.remove(field).unwrap_or_default()[1].take();
    if let Some(document) = old.get_mut("spec") {
        job_document::upgrade(document)?;
    }
    if let Some(options) = old.get_mut("options") {
        options.rename(&[("no_way_back", "no_failback")]);
        options.set_default("has_hook", false);
    }
    old.set_default("initiator", old["driver"].clone());
    old.set_default("incarnation", json!(record.incarnation));
    old.set_default("instance", json!(record.instance()));
    for (name, value) in json!(Cutover::default()).as_object().into_iter().flatten() {
        old.set_default(name, value.clone());
    }
    let cutover =
        Cutover::deserialize(old).map_err(|error| Unreadable::json(format!("the switch of job {}", record.name), &error))?;
    if field == SINGLE_CUTOVER && cutover.phase == CutoverPhase::Done {
        for hold in record.holds.values_mut().filter(|hold| hold.kind == HoldKind::Stop) {
            hold.is_cutover = true;
        }
    }
    let write = cutover.publication(record.incarnation);
    *record = write
        .apply(&record.name, Some(record))
        .expect("the incarnation is the record's own");
    Ok(())
}
