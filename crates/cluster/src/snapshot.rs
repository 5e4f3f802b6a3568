//! A snapshot of the cluster's own state, its file format, and the rules for restoring it (docs/operations/snapshots.md).
//!
//! A snapshot contains no positions, because the targets store those. `commands::cluster::snapshot` takes and restores snapshots,
//! and `cli::snapshot` handles the files.

use std::collections::BTreeSet;

use peer_replication::diagnostic::redactable::{Audience, rendered};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::formats;
use peer_replication::ids::{ClusterId, JobName, NodeId};
use peer_replication::job::database::Secret;
use peer_replication::job::document::plain_passwords;
use peer_schema::stable_hash::hex256;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::access::provenance::Provenance;
use crate::access::revocation::RevocationList;
use crate::access::token::TokenTable;
use crate::alert::incident::Incident;
use crate::cutover::state::{Cutover, CutoverPhase};
use crate::job_table::database_group::DatabaseGroup;
use crate::job_table::record::JobRecord;
use crate::job_table::register::Register;
use crate::record_admission;

/// Maximum size of a snapshot file. A job with its history takes a few kilobytes, so thousands of jobs fit.
pub const SNAPSHOT_BYTES_MAX: usize = 32 << 20;
/// Prefix of the first line. The rest of that line is the checksum of the remaining file. The number is the same in every format,
/// so that a standby cluster of format 5 can mirror an upgraded one.
const HEADER: &str = "peer-snapshot 1 sha256:";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SnapshotOrigin {
    /// The cluster id under which the targets store the jobs' positions.
    pub cluster_id: ClusterId,
    /// When the snapshot was taken, as RFC 3339 UTC.
    pub at: String,
    /// The cluster's members when the snapshot was taken.
    pub peers: BTreeSet<NodeId>,
}

/// One peer's copy of the jobs, database groups, alert settings, tokens and revocations.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterSnapshot {
    format: u64,
    origin: SnapshotOrigin,
    records: Vec<JobRecord>,
    tokens: TokenTable,
    revocations: RevocationList,
    /// Names of the secrets that replace the removed passwords.
    secrets: BTreeSet<String>,
}

impl ClusterSnapshot {
    /// Takes a snapshot. Incidents and last known positions are omitted, because they would be stale when restored.
    pub fn new(origin: SnapshotOrigin, mut records: Vec<JobRecord>, tokens: TokenTable, revocations: RevocationList) -> Self {
        records.retain(|record| Incident::of(record).is_none());
        for claim in records.iter_mut().filter_map(|record| record.claim.as_mut()) {
            claim.last = None;
        }
        Self {
            format: formats::SNAPSHOT,
            origin,
            records,
            tokens,
            revocations,
            secrets: BTreeSet::new(),
        }
    }

    /// Replaces each password with the name of a secret, and drops earlier job versions that contain a password.
    pub fn remove_passwords(&mut self) {
        for record in &mut self.records {
            // Blank the passwords in the registers too, because a running cut-over stores its own copy of the job spec there.
            for (_, password) in record.extra.values_mut().flat_map(plain_passwords) {
                *password = json!(Secret::default());
            }
            record.past.retain_mut(|past| plain_passwords(&mut past.spec).is_empty());
            for (side, password) in record.spec.values_mut().flat_map(|entry| plain_passwords(&mut entry.spec)) {
                // Truncate the job name, because the name of a secret has at most 64 characters.
                let name = format!("{:.57}-{side}", record.name.0);
                *password = json!(Secret::Named(name.clone()));
                self.secrets.insert(name);
            }
        }
    }

    /// Reduces the snapshot to what another cluster needs to mirror the jobs selected by `is_wanted`. Unless it contains
    /// passwords, the result may be shown to a viewer of those jobs.
    pub fn retain_jobs(&mut self, is_wanted: impl Fn(&JobName) -> bool) {
        let is_job = |record: &JobRecord| record.name.is_valid() && is_wanted(&record.name);
        let specs = self
            .records
            .iter()
            .filter(|record| is_job(record))
            .filter_map(JobRecord::job_spec);
        let mut groups = BTreeSet::new();
        for spec in specs {
            groups.extend(spec.groups().map(DatabaseGroup::record_name));
        }
        let kept = self
            .records
            .iter()
            .filter(|record| is_job(record) || groups.contains(&record.name));
        self.records = kept.filter_map(for_mirror).collect();
        (self.tokens, self.revocations) = Default::default();
        let names: Vec<_> = self.records.iter().map(|record| format!("{:.57}", record.name.0)).collect();
        self.secrets.retain(|secret| {
            secret
                .rsplit_once('-')
                .is_some_and(|(job, _)| names.iter().any(|name| name == job))
        });
    }

    pub fn encode(&self) -> String {
        let body = serde_json::to_string(self).expect("it has only text keys") + "\n";
        format!("{HEADER}{}\n{body}", hex256(body.as_bytes()))
    }

    pub fn has_incident(&self) -> bool {
        self.records.iter().any(|record| Incident::of(record).is_some())
    }

    /// Validates the records like those that a member sends. `now_us` is the wall clock in microseconds since 1970.
    ///
    /// # Errors
    /// The first invalid record.
    pub fn validate_records(&self, now_us: u64) -> Result<(), Diagnostic> {
        let mut records = self.records.iter();
        let checked = records.try_for_each(|record| record_admission::validate(record, now_us));
        checked.map_err(|found| refusal(&found, "records that a peer has written", "use a different snapshot"))
    }

    /// Checks that the peer named `peer`, with its current `revocations`, can restore this snapshot.
    ///
    /// # Errors
    /// The snapshot belongs to another cluster, or would revoke that peer.
    pub fn check_for(&self, cluster: &ClusterId, peer: &str, mut revocations: RevocationList) -> Result<(), Diagnostic> {
        if *cluster != self.origin.cluster_id {
            return Err(refusal(
                &format!("a snapshot of cluster {}", self.origin.cluster_id.0),
                &format!("a snapshot of cluster {}", cluster.0),
                "start the peers with the key of the snapshot's cluster",
            ));
        }
        revocations.merge(self.revocations.clone(), &Provenance::default());
        if revocations.has_name(peer) {
            let found = format!("the snapshot revokes `{peer}`, the peer that received this request");
            return Err(refusal(
                &found,
                "a peer that stays in the cluster",
                "send the request to a peer with a different name",
            ));
        }
        Ok(())
    }

    pub fn origin(&self) -> &SnapshotOrigin {
        &self.origin
    }

    /// Returns the records of the job table, including tombstones.
    pub fn records(&self) -> &[JobRecord] {
        &self.records
    }

    /// Returns the token table, which contains only the tokens' digests.
    pub fn tokens(&self) -> &TokenTable {
        &self.tokens
    }

    pub fn revocations(&self) -> &RevocationList {
        &self.revocations
    }

    /// Returns the names of the secrets that replace the removed passwords.
    pub fn secrets(&self) -> &BTreeSet<String> {
        &self.secrets
    }
}

/// Returns the JSON of a snapshot file, which `peer_upgrade::snapshot` reads.
///
/// # Errors
/// The file is corrupt, too large, or not a snapshot.
pub fn checked_body(text: &str) -> Result<&str, Diagnostic> {
    if text.len() > SNAPSHOT_BYTES_MAX {
        return Err(invalid_file(&format!("more than {SNAPSHOT_BYTES_MAX} bytes")));
    }
    let parts = text.strip_prefix(HEADER).and_then(|rest| rest.split_once('\n'));
    let (checksum, body) = parts.ok_or_else(|| invalid_file(&format!("the first line is not `{HEADER}…`")))?;
    if checksum != hex256(body.as_bytes()) {
        return Err(invalid_file("the file is damaged: its checksum does not match"));
    }
    Ok(body)
}

pub fn invalid_file(found: &str) -> Diagnostic {
    refusal(
        found,
        "an unmodified file written by `peer cluster snapshot save`",
        "use a different snapshot",
    )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreOutcome {
    /// The record was restored as saved. Applies to database groups, alert settings, tombstones and already switched jobs.
    Restored,
    /// The job was restored as paused, and waits for `resume`.
    Paused,
    /// The job was restored as paused, and its unfinished switch is not continued.
    SwitchInterrupted,
    /// The job is stopped here, with the same spec as in the other cluster.
    Mirrored,
    /// The mirrored job was purged or switched in the other cluster, and is purged here.
    Removed,
    /// The record already exists in the cluster, and is left unchanged.
    Kept,
    /// The job was purged after the snapshot was taken.
    Purged,
    /// The cluster has switched the job.
    Switched,
}

impl RestoreOutcome {
    /// Returns the outcome of restoring a saved record. `current` is `None` if the cluster has no record with that name.
    pub fn of(saved: &JobRecord, current: Option<&JobRecord>) -> Self {
        match current {
            Some(current) if saved.is_alive() && current.incarnation > saved.incarnation => Self::Purged,
            Some(current) if Cutover::is_retired(current) => Self::Switched,
            Some(_) => Self::Kept,
            None if saved.is_alive() && running_cutover(saved).is_some() => Self::SwitchInterrupted,
            None if saved.is_alive() && !Cutover::is_retired(saved) => Self::Paused,
            None => Self::Restored,
        }
    }
}

/// Ends any running cut-over in a restored record. Otherwise a peer would resume the cut-over and make the source read-only,
/// possibly days after the snapshot was taken.
pub(crate) fn without_running_cutover(mut record: JobRecord) -> JobRecord {
    while let Some(mut cutover) = running_cutover(&record) {
        // A committed switch stays committed. Any other switch is set to `Refused`, the lowest final phase. If a surviving peer
        // knows the real outcome, its record then wins the merge.
        cutover.phase = if cutover.phase >= CutoverPhase::Committed {
            CutoverPhase::Done
        } else {
            CutoverPhase::Refused
        };
        cutover
            .steps
            .push("the job was restored from a snapshot; check which server accepts writes".to_owned());
        let Some(key) = record
            .extra
            .keys()
            .find(|key| key.strip_prefix(Cutover::FIELD) == Some(&cutover.initiator.0))
            .cloned()
        else {
            break;
        };
        record.extra.remove(&key);
        record = cutover
            .publication(record.incarnation)
            .apply(&record.name, Some(&record))
            .expect("the incarnation is the record's own");
    }
    record
}

/// Returns the parts of a record that `mirror` reads, without any values from rows.
fn for_mirror(record: &JobRecord) -> Option<JobRecord> {
    let mut extra = record.extra.clone();
    extra.retain(|field, _| field == DatabaseGroup::FIELD || field.starts_with(Cutover::FIELD));
    let needed = JobRecord {
        name: record.name.clone(),
        incarnation: record.incarnation,
        instance: record.instance.clone(),
        vv: record.vv.clone(),
        spec: record.spec.clone(),
        holds: record.holds.clone(),
        skips: record.skips.clone(),
        claim: record.claim.clone(),
        extra,
        ..JobRecord::default()
    };
    rendered(&needed, Audience::Viewer).map_or(Some(needed), |json| serde_json::from_value(json).ok())
}

fn running_cutover(record: &JobRecord) -> Option<Cutover> {
    Cutover::all(record).find(|cutover| cutover.phase.is_running())
}

pub fn refusal(found: &str, expected: &str, fix: &str) -> Diagnostic {
    Diagnostic::new(ErrorCode::InvalidSnapshot, "snapshot", found, expected, fix)
}

#[cfg(test)]
mod tests {
    use peer_replication::diagnostic::redactable::Redactable;
    use peer_replication::ids::{Incarnation, JobName};
    use peer_replication::text::Label;

    use super::*;
    use crate::job_table::merge::merge;
    use crate::job_table::operations::{Actor, restore};
    use crate::job_table::record::{Dot, HoldKind, SpecEntry};

    fn job() -> JobRecord {
        let spec = json!({"sink": {"password": "hush"}});
        JobRecord {
            name: JobName("orders".into()),
            incarnation: Incarnation(1),
            spec: [(
                Dot::default(),
                SpecEntry {
                    spec,
                    ..SpecEntry::default()
                },
            )]
            .into(),
            ..JobRecord::default()
        }
    }

    fn snapshot() -> ClusterSnapshot {
        let origin = SnapshotOrigin {
            cluster_id: ClusterId("ours".into()),
            at: String::new(),
            peers: BTreeSet::new(),
        };
        let mut revocations = RevocationList::default();
        revocations.revoke("1", Label::parse("lost").expect("a label"), &[], &Provenance::default());
        ClusterSnapshot::new(origin, vec![job()], TokenTable::default(), revocations)
    }

    #[test]
    fn truncated_or_modified_file_is_rejected() {
        let text = snapshot().encode();
        let body = checked_body(&text).expect("is intact");
        assert!(serde_json::from_str::<ClusterSnapshot>(body).expect("parses") == snapshot());
        for at in 0..text.len() {
            assert!(checked_body(&text[..at]).is_err(), "cut at {at}");
            assert!(
                checked_body(&format!("{}~{}", &text[..at], &text[at + 1..])).is_err(),
                "changed at {at}"
            );
        }
    }

    #[test]
    fn another_cluster_and_a_revoked_peer_cannot_restore() {
        let may = |cluster: &str, peer| {
            snapshot()
                .check_for(&ClusterId(cluster.into()), peer, RevocationList::default())
                .is_ok()
        };
        assert_eq!(
            [may("ours", "one"), may("theirs", "one"), may("ours", "lost")],
            [true, false, false]
        );
    }

    #[test]
    fn rejoining_peer_keeps_passwords_after_restore() {
        let mut saved = snapshot();
        saved.remove_passwords();
        assert!(!saved.encode().contains("hush"));
        assert_eq!(merge(&saved.records[0], &job()), job());
        assert_eq!(merge(&job(), &saved.records[0]), job());
    }

    #[test]
    fn snapshot_for_a_mirror_has_no_row_values_or_revocations() {
        let mut saved = snapshot();
        let actor = Actor {
            id: "peer".into(),
            next: 1,
            author: String::new(),
            at: String::new(),
        };
        let hold = actor.hold(HoldKind::Failed, Redactable::sensitive("salary"));
        saved.records[0].holds.insert(Dot::default(), hold);
        saved.retain_jobs(|_| true);
        let text = saved.encode();
        assert!(
            text.contains("orders") && !text.contains("salary") && !text.contains("lost"),
            "{text}"
        );
    }

    #[test]
    fn restore_neither_continues_nor_undoes_a_switch() {
        let in_phase = |record: &JobRecord, phase| {
            let write = Cutover {
                phase,
                incarnation: record.incarnation,
                ..Cutover::default()
            }
            .publication(record.incarnation);
            write.apply(&record.name, Some(record)).expect("the same incarnation")
        };
        let mut actor = Actor {
            id: "new".into(),
            next: 1,
            author: String::new(),
            at: String::new(),
        };
        for decided in [CutoverPhase::Committed, CutoverPhase::Opened] {
            assert!(restore(in_phase(&job(), decided), None, &mut actor).is_some_and(|restored| Cutover::is_retired(&restored)));
        }
        let saved = in_phase(&job(), CutoverPhase::Holding);
        let restored = restore(saved.clone(), None, &mut actor).expect("the name is free");
        assert_eq!((running_cutover(&restored), restored.holds.len()), (None, 1));
        let switched = in_phase(&restored, CutoverPhase::Done);
        assert_eq!(RestoreOutcome::of(&saved, Some(&switched)), RestoreOutcome::Switched);
        assert_eq!(restore(saved, Some(&switched), &mut actor), None);
    }
}
