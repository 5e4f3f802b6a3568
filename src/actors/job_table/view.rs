//! An immutable snapshot of the job table, for all readers.
//!
//! The writer creates it once a change is on disk, and `JobTable` hands it out.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use peer_cluster::access::Caller;
use peer_cluster::alert::{AlertPolicy, Incident};
use peer_cluster::job_table::merge::{hash, table_hash};
use peer_cluster::job_table::{DatabaseGroup, JobRecord, Register};
use peer_replication::ids::JobName;
use peer_replication::job::database::GROUP_PREFIX;
use peer_replication::job::document::names_same_target_servers;
use peer_replication::topology::LastFence;

/// All records that this peer knows, including the tombstones of purged jobs.
#[derive(Clone, Debug, Default)]
pub struct TableView {
    records: BTreeMap<JobName, Entry>,
    /// The digest of the whole table. It is computed lazily, so that a burst of changes does not recompute it for each change.
    root: OnceLock<String>,
    is_stale: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    record: Arc<JobRecord>,
    hash: Arc<str>,
}

impl TableView {
    pub fn new(records: impl IntoIterator<Item = JobRecord>) -> Self {
        let mut view = Self::default();
        for record in records {
            view.insert(record);
        }
        view
    }

    /// Returns the record with this name, even if the job was purged.
    pub fn get(&self, name: &JobName) -> Option<&Arc<JobRecord>> {
        self.records.get(name).map(|entry| &entry.record)
    }

    pub fn record_bytes(&self, name: &JobName) -> Option<Vec<u8>> {
        let record = self.get(name)?;
        Some(serde_json::to_vec(&**record).expect("a record has only text keys"))
    }

    /// Returns all records, sorted by name.
    pub fn records(&self) -> impl Iterator<Item = &Arc<JobRecord>> {
        self.records.values().map(|entry| &entry.record)
    }

    /// Returns the live jobs that `caller` may see.
    pub(crate) fn visible_to(&self, caller: &Caller) -> impl Iterator<Item = &Arc<JobRecord>> {
        self.records()
            .filter(|record| record.is_alive() && caller.covers(&record.name))
    }

    /// Returns the last fences of the jobs that name the same target servers as `job`, including its own.
    pub(crate) fn last_fences(&self, job: &JobName) -> BTreeMap<JobName, LastFence> {
        let Some((_, own)) = self.get(job).and_then(|record| record.newest_spec()) else {
            return BTreeMap::new();
        };
        let last_fence = |record: &Arc<JobRecord>| {
            let claim = record.claim.as_ref()?;
            let fence = || LastFence {
                server_uuid: claim.target_uuid.clone(),
                incarnation: claim.incarnation,
                epoch: claim.epoch,
            };
            names_same_target_servers(&record.newest_spec()?.1.spec, &own.spec).then(|| (record.name.clone(), fence()))
        };
        self.records().filter_map(last_fence).collect()
    }

    /// Returns the database group with this name, if it exists.
    pub fn group(&self, name: &str) -> Option<DatabaseGroup> {
        self.groups().find(|group| group.name == name)
    }

    /// Returns the database groups, sorted by name.
    pub fn groups(&self) -> impl Iterator<Item = DatabaseGroup> {
        let records = self
            .records
            .range(DatabaseGroup::record_name("")..)
            .take_while(|(name, _)| name.0.starts_with(GROUP_PREFIX));
        records
            .filter_map(|(_, entry)| DatabaseGroup::of(&entry.record))
            .filter(|group| !group.members.is_empty())
    }

    /// Returns the latest incident for each combination of subject and alert rule.
    pub fn incidents(&self) -> impl Iterator<Item = Incident> {
        self.records().filter_map(|record| Incident::of(record))
    }

    pub fn alert_policy(&self) -> AlertPolicy {
        AlertPolicy::new(self.records().map(AsRef::as_ref))
    }

    /// Returns the digest of the whole table. Identical tables have the same digest in every build of the program.
    pub fn root_hash(&self) -> &str {
        self.root.get_or_init(|| table_hash(self.hashes()))
    }

    pub fn hashes(&self) -> impl Iterator<Item = (&JobName, &str)> {
        self.records.iter().map(|(name, entry)| (name, &*entry.hash))
    }

    /// Returns whether the last disk write failed, in which case job changes may be missing from this snapshot.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub(super) fn set_stale(&mut self, is_stale: bool) {
        self.is_stale = is_stale;
    }

    pub(crate) fn insert(&mut self, record: JobRecord) {
        let entry = Entry {
            hash: hash(&record).into(),
            record: Arc::new(record),
        };
        self.records.insert(entry.record.name.clone(), entry);
        self.root = OnceLock::new();
    }

    /// Returns the records that were added or replaced since the snapshot `older`, sorted by name. Records are never removed.
    pub(crate) fn changed_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = &'a Arc<JobRecord>> {
        let mut known = older.records.iter().peekable();
        self.records.iter().filter_map(move |(name, entry)| {
            let before = known.next_if(|(known, _)| *known == name);
            let is_same = before.is_some_and(|(_, before)| Arc::ptr_eq(&before.record, &entry.record));
            (!is_same).then_some(&entry.record)
        })
    }

    /// Returns the host and port of each database group's primary, by group name.
    pub fn primaries(&self) -> BTreeMap<String, (String, u16)> {
        self.groups()
            .filter_map(|group| Some((group.name.clone(), group.primary_address()?.clone())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(name: &str, restart: u64) -> JobRecord {
        JobRecord {
            name: JobName(name.into()),
            restart,
            ..JobRecord::default()
        }
    }

    #[test]
    fn lists_only_new_and_changed_records() {
        let older = TableView::new([record("a", 0), record("c", 0), record("d", 0)]);
        let mut newer = older.clone();
        newer.insert(record("b", 0));
        newer.insert(record("c", 1));
        let names: Vec<&str> = newer.changed_since(&older).map(|record| record.name.0.as_str()).collect();
        assert_eq!(names, ["b", "c"]);
        assert_eq!(newer.changed_since(&newer).count(), 0);
        assert_eq!(newer.changed_since(&TableView::default()).count(), 4);
    }

    #[test]
    fn root_hash_tracks_every_change() {
        let older = TableView::new([record("a", 0)]);
        let before = older.root_hash().to_owned();
        let mut newer = older.clone();
        newer.insert(record("a", 1));
        assert_ne!(newer.root_hash(), before);
        assert_eq!(older.root_hash(), before);
        assert_eq!(newer.root_hash(), TableView::new([record("a", 1)]).root_hash());
    }
}
