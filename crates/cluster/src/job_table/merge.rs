//! The merge rules of the job table: how two records of one job are combined, and what the result means.
//!
//! The record with the higher incarnation wins entirely, except for cut-overs. Within one incarnation, the causal context is the
//! pointwise maximum. A spec or hold is kept if both records have it, or if one record has it and the other has not seen it yet.
//! The higher restart count and the newer claim win. History, past specs, moves and skips keep the newest entries from both
//! records. Every part is a join, so merges are commutative, associative and idempotent, and reordered, lost or repeated messages
//! do not matter. Only a peer that has seen a hold can remove it, so a stop is never lost to a concurrent start or edit.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::JobName;
use peer_replication::job::document::{UnreadableJob, from_document, plain_passwords};
use peer_replication::job::update_plan::static_fields;
use peer_replication::job::{JobSpec, skip};
use peer_replication::serialization::{Extra, canonical_json};
use peer_schema::stable_hash::{hash64, hex256};
use serde::Serialize;
use serde_json::{Value, json};

use crate::job_table::failure::{MOVES_MAX, Move, RunId};
use crate::job_table::record::{Claim, Dot, HistoryEntry, HoldKind, JobRecord, PastSpec, SpecEntry};

/// Maximum number of history events per job, at about 150 bytes each. Trades record size against history length (a guess).
pub(crate) const HISTORY_MAX: usize = 32;

/// Maximum number of replaced specs per job, enough to revert a day of bad edits (a guess). `job_table::versions` limits the size
/// of each.
pub const PAST_MAX: usize = 6;

/// Name of the spec field that stores resync requests.
pub(crate) const RESYNCS: &str = "resyncs";
const MISSING_DELETES: &str = "missing_deletes";

/// Spec fields that do not affect which data is replicated. If concurrent edits differ only in these fields, the job keeps
/// running. No resync request is lost, because `with_standing_requests` combines those of all versions.
const LIVE_FIELDS: [&str; 5] = ["link", "apply", "restart", "reschedule", RESYNCS];

/// Returns the join of two records of the same name.
pub fn merge(a: &JobRecord, b: &JobRecord) -> JobRecord {
    debug_assert_eq!(a.name, b.name, "records of two jobs never meet");
    match a.incarnation.cmp(&b.incarnation) {
        Ordering::Greater => return with_persistent_fields(a.clone(), b),
        Ordering::Less => return with_persistent_fields(b.clone(), a),
        Ordering::Equal => {}
    }
    let mut vv = a.vv.clone();
    for (actor, counter) in &b.vv {
        let seen = vv.entry(actor.clone()).or_default();
        *seen = (*seen).max(*counter);
    }
    JobRecord {
        name: a.name.clone(),
        incarnation: a.incarnation,
        instance: a.instance.clone().min(b.instance.clone()),
        vv,
        spec: merge_dotted(&a.spec, &a.vv, &b.spec, &b.vv, prefer_passwords),
        holds: merge_dotted(&a.holds, &a.vv, &b.holds, &b.vv, larger),
        restart: a.restart.max(b.restart),
        history: merge_history(&a.history, &b.history),
        past: merge_past(&a.past, &b.past),
        moves: merge_moves(&a.moves, &b.moves),
        skips: skip::merge(&a.skips, &b.skips),
        claim: newer_claim(a.claim.as_ref(), b.claim.as_ref()).cloned(),
        extra: merge_extra(&a.extra, &b.extra),
    }
}

/// Copies from `earlier` the registers that outlive an incarnation. They are kept because a cut-over that blocks writes must
/// finish even if its job is purged.
pub(crate) fn with_persistent_fields(mut record: JobRecord, earlier: &JobRecord) -> JobRecord {
    let lasting = earlier.extra.iter().filter(|(field, _)| field.starts_with("cutover"));
    record.extra = merge_extra(
        &record.extra,
        &lasting.map(|(field, value)| (field.clone(), value.clone())).collect(),
    );
    record
}

/// Returns the SHA-256 of the record's canonical JSON, including unknown fields. Equal records have equal hashes.
pub fn hash(record: &JobRecord) -> String {
    hex256(canonical_json(record).as_bytes())
}

/// Returns the hash of a whole job table, computed from (name, record hash) pairs in any order.
pub fn table_hash<'a>(records: impl IntoIterator<Item = (&'a JobName, &'a str)>) -> String {
    let sorted: BTreeMap<_, _> = records.into_iter().collect();
    let lines: Vec<String> = sorted.into_iter().map(|(name, hash)| format!("{name} {hash}\n")).collect();
    hex256(lines.concat().as_bytes())
}

/// The spec a job should run with.
#[derive(Clone, Debug, PartialEq)]
pub struct RunSpec {
    /// Identifies the spec entry. The owner stores this dot in its claim.
    pub dot: Dot,
    pub version: u64,
    /// The spec, verbatim.
    pub spec: Value,
    pub is_conflict: bool,
}

impl RunSpec {
    /// Deserializes the spec. An error means that a newer version of `peer` wrote it, so this peer cannot run the job.
    pub fn job_spec(&self) -> Result<JobSpec, UnreadableJob> {
        from_document(&self.spec)
    }
}

/// Why a job does not run.
#[derive(Clone, Debug, PartialEq)]
pub struct Held {
    /// The strongest live hold.
    pub kind: HoldKind,
    pub reason: Redactable,
    /// The newest spec, for display; `None` only in a damaged record.
    pub spec: Option<Value>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum EffectiveState {
    /// Purged.
    Absent,
    Held(Held),
    Run(RunSpec),
}

pub fn effective(record: &JobRecord) -> EffectiveState {
    if !record.is_alive() {
        return EffectiveState::Absent;
    }
    let choice = choose_spec(record);
    let is_conflict = !matches!(&choice, Choice::Agreed(_));
    let strongest = record.holds.iter().min_by_key(|(dot, hold)| (&hold.kind, *dot));
    if let Some((_, hold)) = strongest {
        return EffectiveState::Held(held(record, hold.kind.clone(), hold.reason.clone()));
    }
    match choice {
        Choice::Agreed(dot) | Choice::Preferred(dot) => {
            let entry = &record.spec[dot];
            EffectiveState::Run(RunSpec {
                dot: dot.clone(),
                version: entry.version,
                spec: with_standing_requests(entry.spec.clone(), record),
                is_conflict,
            })
        }
        Choice::Undecided => {
            let reason = format!(
                "{} concurrent versions differ in what they replicate; edit the job once more",
                record.spec.len()
            );
            EffectiveState::Held(held(record, HoldKind::Arbitration, reason.into()))
        }
    }
}

/// Returns `spec` with what commands have added to the live versions: the resync requests, and the topics that may miss deletes. Job
/// files lack them, so an edit or a concurrent command would otherwise drop them.
pub fn with_standing_requests(mut spec: Value, record: &JobRecord) -> Value {
    let live = || record.spec.values().map(|entry| &entry.spec);
    let mut orders: Option<BTreeMap<&String, u64>> = None;
    for (table, version) in live().filter_map(|spec| spec.get(RESYNCS)?.as_object()).flatten() {
        let known = orders.get_or_insert_default().entry(table).or_default();
        *known = version.as_u64().unwrap_or_default().max(*known);
    }
    if let Some(fields) = spec.as_object_mut() {
        fields.extend(orders.map(|orders| (RESYNCS.to_owned(), json!(orders))));
    }
    let listed = |spec: &Value| spec["sink"][MISSING_DELETES].as_array().cloned().unwrap_or_default();
    let mut topics = listed(&spec);
    for topic in live().flat_map(listed) {
        if topic != "*" && !topics.contains(&topic) {
            topics.push(topic);
        }
    }
    if !topics.is_empty() && spec["sink"]["kind"] == "kafka" {
        spec["sink"][MISSING_DELETES] = topics.into();
    }
    spec
}

fn held(record: &JobRecord, kind: HoldKind, reason: Redactable) -> Held {
    Held {
        kind,
        reason,
        spec: record.newest_spec().map(|(_, entry)| entry.spec.clone()),
    }
}

/// The result of choosing among concurrent specs.
enum Choice<'a> {
    /// One spec, or several with the same content.
    Agreed(&'a Dot),
    /// The specs differ. The job runs this one until an operator replaces them all with another edit.
    Preferred(&'a Dot),
    /// The specs differ in what they replicate, and none of them is running.
    Undecided,
}

fn choose_spec(record: &JobRecord) -> Choice<'_> {
    let Some((newest, entry)) = record.newest_spec() else {
        return Choice::Undecided;
    };
    if record.spec.values().all(|other| other.spec == entry.spec) {
        return Choice::Agreed(newest);
    }
    if specs_agree(record) {
        // The edits were concurrent, so version numbers cannot order them. Choose the one with the later timestamp.
        let later = record.spec.iter().max_by_key(|(dot, entry)| (&entry.at, *dot));
        return later.map_or(Choice::Undecided, |(dot, _)| Choice::Preferred(dot));
    }
    running_spec(record).map_or(Choice::Undecided, Choice::Preferred)
}

/// Whether all live specs replicate the same data, that is, differ only in `LIVE_FIELDS`.
pub(crate) fn specs_agree(record: &JobRecord) -> bool {
    let mut meanings = record.spec.values().map(|entry| without_live_fields(&entry.spec));
    meanings.next().is_some_and(|first| meanings.all(|meaning| meaning == first))
}

/// Returns the live spec that the owner runs. If that spec was replaced, returns a live spec that replicates the same data.
fn running_spec(record: &JobRecord) -> Option<&Dot> {
    let claim = record.claim.as_ref().filter(|claim| !claim.is_released)?;
    if let Some((dot, _)) = record.spec.get_key_value(&claim.spec) {
        return Some(dot);
    }
    let replaced = record.past.iter().find(|past| past.dot == claim.spec)?;
    let meaning = without_live_fields(&replaced.spec);
    let same = record
        .spec
        .iter()
        .filter(|(_, entry)| without_live_fields(&entry.spec) == meaning);
    same.max_by_key(|(dot, entry)| (&entry.at, *dot)).map(|(dot, _)| dot)
}

/// Returns the spec that runs, or would run if the job had no holds. Returns `None` while concurrent versions are unresolved.
pub(crate) fn effective_spec(record: &JobRecord) -> Option<(&Dot, &SpecEntry)> {
    match choose_spec(record) {
        Choice::Agreed(dot) | Choice::Preferred(dot) => record.spec.get_key_value(dot),
        Choice::Undecided => None,
    }
}

fn without_live_fields(spec: &Value) -> Value {
    let mut spec = spec.clone();
    if let Some(map) = spec.as_object_mut() {
        map.retain(|key, _| !LIVE_FIELDS.contains(&key.as_str()));
    }
    spec
}

/// Keeps an entry if both records have it, or if one has it and the other has not yet seen the event that added it.
fn merge_dotted<T: Clone>(
    a: &BTreeMap<Dot, T>,
    a_seen: &BTreeMap<String, u64>,
    b: &BTreeMap<Dot, T>,
    b_seen: &BTreeMap<String, u64>,
    break_tie: for<'a> fn(&'a T, &'a T) -> &'a T,
) -> BTreeMap<Dot, T> {
    let mut joined = BTreeMap::new();
    for (dot, entry) in a {
        match b.get(dot) {
            Some(other) => joined.insert(dot.clone(), break_tie(entry, other).clone()),
            None if !covers(b_seen, dot) => joined.insert(dot.clone(), entry.clone()),
            None => None,
        };
    }
    for (dot, entry) in b {
        if !a.contains_key(dot) && !covers(a_seen, dot) {
            joined.insert(dot.clone(), entry.clone());
        }
    }
    joined
}

fn covers(seen: &BTreeMap<String, u64>, dot: &Dot) -> bool {
    seen.get(&dot.actor).is_some_and(|counter| *counter >= dot.counter)
}

/// Breaks a tie deterministically. Two entries with the same dot differ only if an actor misbehaved, and all peers must still
/// choose the same entry.
fn larger<'a, T: Serialize>(a: &'a T, b: &'a T) -> &'a T {
    if canonical_json(a) >= canonical_json(b) { a } else { b }
}

/// Like [`larger`], but a spec that was restored from a snapshot without passwords loses against its original.
fn prefer_passwords<'a>(a: &'a SpecEntry, b: &'a SpecEntry) -> &'a SpecEntry {
    if a == b {
        return a;
    }
    let passwords = |entry: &SpecEntry| plain_passwords(&mut entry.spec.clone()).len();
    match passwords(a).cmp(&passwords(b)) {
        Ordering::Greater => a,
        Ordering::Less => b,
        Ordering::Equal => larger(a, b),
    }
}

/// Merges two histories and keeps the most recent events, newest first.
pub(crate) fn merge_history(a: &[HistoryEntry], b: &[HistoryEntry]) -> Vec<HistoryEntry> {
    merge_newest(a, b, HISTORY_MAX, |entry| (entry.version, &entry.at, &entry.dot))
}

/// Merges two lists of replaced specs and returns the most recent entries, sorted newest first.
pub(crate) fn merge_past(a: &[PastSpec], b: &[PastSpec]) -> Vec<PastSpec> {
    merge_newest(a, b, PAST_MAX, |past| (past.version, &past.at, &past.dot))
}

/// Merges two lists, and returns the `max` distinct entries with the largest keys, largest first. The entries' JSON breaks ties,
/// so that all peers keep the same entries.
pub(crate) fn merge_newest<'a, T: Clone + Serialize, K: Ord>(
    a: &'a [T],
    b: &'a [T],
    max: usize,
    key: impl Fn(&'a T) -> K,
) -> Vec<T> {
    let sorted: BTreeMap<_, _> = a
        .iter()
        .chain(b)
        .map(|entry| ((key(entry), canonical_json(entry)), entry))
        .collect();
    sorted.into_values().rev().take(max).cloned().collect()
}

/// Returns the claim with the higher epoch. Within one epoch, a released claim wins, then the claim with the newer source task,
/// then the claim that was rewritten more often.
fn newer_claim<'a>(a: Option<&'a Claim>, b: Option<&'a Claim>) -> Option<&'a Claim> {
    match (a, b) {
        (Some(a), Some(b)) => Some(if claim_order(a, b) == Ordering::Less { b } else { a }),
        (one, None) | (None, one) => one,
    }
}

/// Compares claims; the newer claim is greater. The order is total, so all peers choose the same claim.
pub fn claim_order(a: &Claim, b: &Claim) -> Ordering {
    let key = |c: &Claim| (c.incarnation, c.epoch, c.is_released, c.src_epoch, c.rewrites, c.generation);
    key(a)
        .cmp(&key(b))
        .then_with(|| a.owner.cmp(&b.owner))
        .then_with(|| canonical_json(a).cmp(&canonical_json(b)))
}

/// Merges unknown fields. If both records have a field, the value with the greater JSON text wins.
pub(crate) fn merge_extra(a: &Extra, b: &Extra) -> Extra {
    let mut joined = a.clone();
    for (key, value) in b {
        match joined.get(key) {
            Some(mine) if canonical_json(mine) >= canonical_json(value) => {}
            _ => {
                joined.insert(key.clone(), value.clone());
            }
        }
    }
    joined
}

/// Returns how many moves of this run were made within the interval before `now_ms`.
pub fn moves_of(record: &JobRecord, run: &RunId, now_ms: u64, interval: Duration) -> u32 {
    let since = now_ms.saturating_sub(u64::try_from(interval.as_millis()).unwrap_or(u64::MAX));
    let counts = |made: &&Move| made.run == *run && made.at_ms > since;
    u32::try_from(record.moves.iter().filter(counts).count()).unwrap_or(u32::MAX)
}

/// Merges two lists of moves and keeps the most recent, newest first.
pub fn merge_moves(a: &[Move], b: &[Move]) -> Vec<Move> {
    merge_newest(a, b, MOVES_MAX, |made| made.at_ms)
}

/// Returns the record's current run, even if the job is held. Returns `None` if the job is purged or has unresolved
/// concurrent versions.
pub fn current_run(record: &JobRecord) -> Option<RunId> {
    let (_, entry) = effective_spec(record).filter(|_| record.is_alive())?;
    Some(RunId {
        incarnation: record.incarnation,
        restart: record.restart,
        work: format!("{:016x}", hash64(&[canonical_json(&static_fields(&entry.spec)).as_bytes()])),
    })
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;
