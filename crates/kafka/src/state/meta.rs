//! What a job's meta topic holds, and how that is written as records (docs/algorithms/kafka.md#meta-topic).
//!
//! The meta topic is the Kafka equivalent of `peer_meta` on a MySQL target. Keys are text and values are JSON, so that they are
//! readable in a console consumer.

use std::collections::BTreeMap;

use bytes::Bytes;
use peer_replication::ids::{Epoch, Seq};
use peer_replication::scope::JobScope;
use peer_replication::stream::{
    BinlogPosition, Catalog, CopyRow, Fingerprint, Position, Progress, TransactionId, TransactionSet,
};
use peer_schema::sql::name::{TableName, quoted};
use peer_schema::table::SourceTable;
use peer_upgrade::Unreadable;
use peer_upgrade::meta_topic::upgrade_record;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::state::fence::FenceRecord;
use crate::state::ledger::Ledger;

/// The key of the marker record that a new owner writes in order to find the end of the topic. The record's value is the
/// transactional id and a random number.
pub(crate) const TAKEOVER: &str = "takeover";
const FENCE: &str = "fence";
const PROGRESS: &str = "progress";
const TABLES: &str = "tables";
const PARTITIONS: &str = "partitions";
const REMOVED: &str = "removed";
const DORMANT: &str = "dormant";
const ENCODING: &str = "encoding";
const SOURCE: &str = "source";
const PAUSED: &str = "paused";
const TOPIC_PREFIX: &str = "topic/";
const TABLE_PREFIX: &str = "table/";
/// The number of removed or dormant tables in one record, which keeps it far below a megabyte.
const TABLES_PER_RECORD: usize = 500;

/// A purged job leaves its records behind, and so what it knows about them.
fn survives_purge(key: &str) -> bool {
    [FENCE, ENCODING, SOURCE].contains(&key)
        || [TOPIC_PREFIX, TABLE_PREFIX, REMOVED, DORMANT]
            .iter()
            .any(|prefix| key.starts_with(prefix))
}

/// A record to write: its key, and its value or `None` for a tombstone.
pub(crate) type MetaRecord = (String, Option<Bytes>);

/// Partially committed source transactions, keyed by GTID, with the number of committed changes per table.
pub(crate) type SplitTransactions = BTreeMap<String, Vec<(TableName, u64)>>;

/// A required record is missing or cannot be parsed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its record `{0}` is missing or cannot be read")]
pub struct CorruptMeta(String);

/// The last value of each key of a meta topic.
#[derive(Clone, Debug, Default)]
pub struct MetaContent(BTreeMap<String, Bytes>);

#[derive(Serialize, Deserialize)]
struct ProgressValue {
    commit_seq: Seq,
    epoch: Epoch,
    updated_at_ms: u64,
    gtid_set: Position,
    fingerprint: Fingerprint,
    source_uuid: String,
    position: BinlogPosition,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    split: SplitTransactions,
}

/// The value of the record that lists, in order, which tables have a definition record and which have a copy record. It also
/// holds the job's scope and catalog.
#[derive(Serialize, Deserialize)]
struct TablesValue {
    tables: Vec<TableName>,
    copied: Vec<TableName>,
    scope: Option<Box<JobScope>>,
    catalog: Catalog,
}

impl From<BTreeMap<String, Bytes>> for MetaContent {
    fn from(mut values: BTreeMap<String, Bytes>) -> Self {
        values.remove(TAKEOVER);
        Self(values)
    }
}

impl MetaContent {
    /// Converts the records of an earlier release, and returns those that have changed, for the next commit.
    ///
    /// # Errors
    /// A later release has written the topic, or one of its records has an unknown shape.
    pub(crate) fn upgrade(&mut self) -> Result<Vec<MetaRecord>, Unreadable> {
        // The converted records are committed together, so all are current if the fence is.
        if self
            .0
            .get(FENCE)
            .map_or(Ok(None), |fence| upgrade_record(FENCE, fence))?
            .is_none()
        {
            return Ok(Vec::new());
        }
        let mut records = Vec::new();
        for (key, value) in &self.0 {
            records.extend(upgrade_record(key, value)?.map(|converted| (key.clone(), Some(converted.into()))));
        }
        self.apply(records.clone());
        Ok(records)
    }

    /// Returns the fence; `None` if the topic is empty.
    ///
    /// # Errors
    /// The topic has records but no fence, so it may not belong to peer.
    pub fn fence(&self) -> Result<Option<FenceRecord>, CorruptMeta> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let mut fence: FenceRecord = self.value(FENCE)?;
        if let Ok(progress) = self.value::<ProgressValue>(PROGRESS) {
            fence.record_commit(progress.epoch, progress.updated_at_ms);
        }
        Ok(Some(fence))
    }

    /// Returns the job's progress, which is empty if the topic has only a fence.
    ///
    /// # Errors
    /// A record is missing or cannot be read.
    pub fn progress(&self) -> Result<(Progress, SplitTransactions), CorruptMeta> {
        if self.0.keys().all(|key| survives_purge(key)) {
            return Ok(Default::default());
        }
        let (stored, names): (ProgressValue, TablesValue) = (self.value(PROGRESS)?, self.value(TABLES)?);
        self.value::<BTreeMap<String, u32>>(PARTITIONS)?;
        let progress = Progress {
            seq: stored.commit_seq,
            executed: stored.gtid_set,
            fingerprint: stored.fingerprint,
            source_uuid: stored.source_uuid,
            position: stored.position,
            tables: names
                .tables
                .iter()
                .map(|name| self.value(&key_of("table", name)))
                .collect::<Result<_, _>>()?,
            copy: names
                .copied
                .iter()
                .map(|name| self.value(&key_of("copy", name)))
                .collect::<Result<_, _>>()?,
            scope: names.scope,
            catalog: names.catalog,
            unfinished: gtids_of(&stored.split),
            ..Progress::default()
        };
        Ok((progress, stored.split))
    }

    /// Returns the number of partitions of each topic to which the job writes.
    pub fn partitions(&self) -> BTreeMap<String, u32> {
        self.value(PARTITIONS).unwrap_or_default()
    }

    pub(crate) fn ledger(&self) -> Result<Ledger, CorruptMeta> {
        let topic = |key: &String| {
            let name = key.strip_prefix(TOPIC_PREFIX)?;
            Some(self.value(key).map(|state| (name.to_owned(), state)))
        };
        Ok(Ledger {
            topics: self.0.keys().filter_map(topic).collect::<Result<_, _>>()?,
            removed: self.values::<Vec<_>>(REMOVED)?.concat(),
            dormant: self.values::<Vec<_>>(DORMANT)?.concat(),
            encoding: self.optional(ENCODING)?,
            source: self.optional(SOURCE)?,
            paused: self.optional(PAUSED)?,
        })
    }

    /// Returns all table definitions. Until a new job has begun, these are its purged predecessor's.
    pub(crate) fn stored_tables(&self) -> Result<Vec<SourceTable>, CorruptMeta> {
        self.values(TABLE_PREFIX)
    }

    /// Returns tombstones for every key that does not survive a purge.
    pub(crate) fn tombstones(&self) -> Vec<MetaRecord> {
        self.0
            .keys()
            .filter(|key| !survives_purge(key))
            .map(|key| (key.clone(), None))
            .collect()
    }

    /// Returns the records that bring the topic's table definitions and copy state in line with `progress`. They also store the
    /// partition counts and the ledger.
    pub(crate) fn table_records(
        &self,
        progress: &Progress,
        partitions: &BTreeMap<String, u32>,
        ledger: &Ledger,
    ) -> Vec<MetaRecord> {
        let names = TablesValue {
            tables: progress.tables.iter().map(|table| table.name.clone()).collect(),
            copied: progress.copy.iter().map(|row| row.table.clone()).collect(),
            scope: progress.scope.clone(),
            catalog: progress.catalog.clone(),
        };
        let replaced = self.0.keys().filter(|key| *key != FENCE && *key != PROGRESS);
        let mut records: BTreeMap<_, _> = replaced.map(|key| (key.clone(), None)).collect();
        records.extend([record(TABLES, &names), record(PARTITIONS, partitions)]);
        records.extend(
            ledger
                .topics
                .iter()
                .map(|(name, state)| record(&format!("{TOPIC_PREFIX}{name}"), state)),
        );
        records.extend(list_records(REMOVED, &ledger.removed));
        records.extend(list_records(DORMANT, &ledger.dormant));
        records.extend(ledger.encoding.iter().map(|encoding| record(ENCODING, encoding)));
        records.extend(ledger.source.iter().map(|source| record(SOURCE, source)));
        records.extend(ledger.paused.iter().map(|paused| record(PAUSED, paused)));
        records.extend(
            progress
                .tables
                .iter()
                .map(|table| record(&key_of("table", &table.name), table)),
        );
        records.extend(progress.copy.iter().map(copy_record));
        records
            .into_iter()
            .filter(|(key, value)| self.0.get(key) != value.as_ref())
            .collect()
    }

    /// Updates the content with records that have been committed.
    pub(crate) fn apply(&mut self, records: Vec<MetaRecord>) {
        for (key, value) in records {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
    }

    /// Returns the values of all keys with this prefix.
    fn values<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<T>, CorruptMeta> {
        let keys = self.0.keys().filter(|key| key.starts_with(prefix));
        keys.map(|key| self.value(key)).collect()
    }

    fn optional<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, CorruptMeta> {
        self.0.contains_key(key).then(|| self.value(key)).transpose()
    }

    fn value<T: DeserializeOwned>(&self, key: &str) -> Result<T, CorruptMeta> {
        let value = self.0.get(key).and_then(|value| serde_json::from_slice(value).ok());
        value.ok_or_else(|| CorruptMeta(key.to_owned()))
    }
}

/// Returns the GTIDs of the partially committed transactions.
pub(crate) fn gtids_of(split: &SplitTransactions) -> TransactionSet {
    split.keys().filter_map(|text| TransactionId::parse(text).ok()).collect()
}

pub(crate) fn fence_record(fence: &FenceRecord) -> MetaRecord {
    record(FENCE, fence)
}

pub(crate) fn copy_record(row: &CopyRow) -> MetaRecord {
    record(&key_of("copy", &row.table), row)
}

/// Returns the record that stores the stream's progress, written by the owner of `epoch` at `at_ms`.
pub(crate) fn progress_record(progress: &Progress, split: &SplitTransactions, epoch: Epoch, at_ms: u64) -> MetaRecord {
    let value = ProgressValue {
        commit_seq: progress.seq,
        epoch,
        updated_at_ms: at_ms,
        gtid_set: progress.executed.clone(),
        fingerprint: progress.fingerprint.clone(),
        source_uuid: progress.source_uuid.clone(),
        position: progress.position.clone(),
        split: split.clone(),
    };
    record(PROGRESS, &value)
}

/// Returns the records of a list of tables, whose keys are numbered.
fn list_records(prefix: &str, tables: &[impl Serialize]) -> Vec<MetaRecord> {
    let parts = tables.chunks(TABLES_PER_RECORD).enumerate();
    parts
        .map(|(number, part)| record(&format!("{prefix}/{number}"), &part))
        .collect()
}

fn record(key: &str, value: &impl Serialize) -> MetaRecord {
    (
        key.to_owned(),
        Some(
            serde_json::to_vec(value)
                .expect("these values have only text and number keys")
                .into(),
        ),
    )
}

/// Returns the record key for a table. The names are quoted, because either of them may contain a dot.
fn key_of(kind: &str, name: &TableName) -> String {
    format!("{kind}/{}.{}", quoted(&name.schema), quoted(&name.table))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::row_owner::RowOwner;
    use crate::state::fence::tests::first;
    use crate::state::ledger::{RemovedTable, RuleFacts};
    use peer_schema::table::TableSchema;

    fn written() -> (MetaContent, Progress) {
        let names = [TableName::new("a.b", "c"), TableName::new("a", "b.c")];
        let progress = Progress {
            seq: Seq(7),
            copy: vec![CopyRow::started(names[1].clone(), Some(3))],
            tables: names
                .map(|name| SourceTable::from(TableSchema::new(name, Vec::new(), 0)))
                .to_vec(),
            ..Progress::default()
        };
        let mut content = MetaContent::default();
        content.apply(vec![
            fence_record(&first()),
            progress_record(&progress, &BTreeMap::new(), Epoch(1), 0),
        ]);
        content.apply(content.table_records(&progress, &BTreeMap::new(), &Ledger::default()));
        (content, progress)
    }

    #[test]
    fn progress_round_trips_with_incremental_writes() {
        let (content, mut progress) = written();
        assert_eq!(content.progress().unwrap().0, progress);
        progress.tables.remove(0);
        let records = content.table_records(&progress, &BTreeMap::new(), &Ledger::default());
        let keys: Vec<_> = records.iter().map(|(key, value)| (key.as_str(), value.is_some())).collect();
        assert_eq!(keys, [("table/`a.b`.`c`", false), ("tables", true)]);
    }

    #[test]
    fn purge_leaves_the_definitions_until_a_new_job_begins() {
        let (mut content, progress) = written();
        content.apply(content.tombstones());
        assert!(content.progress().unwrap().0.is_fresh());
        assert_eq!(content.stored_tables().unwrap().len(), progress.tables.len());
        content.apply(content.table_records(&Progress::default(), &BTreeMap::new(), &Ledger::default()));
        assert_eq!(content.stored_tables().unwrap(), []);
    }

    #[test]
    fn dropped_schema_of_many_tables_fits_in_the_meta_topic() {
        let removed = |number: usize| RemovedTable {
            owner: RowOwner {
                topic: format!("orders.tenants.table_{number}"),
                table: TableName::new("tenants", format!("table_{number}")),
                origin: Vec::new(),
                commit_times: Vec::new(),
            },
            rule: RuleFacts::default(),
            key: Some("0123456789abcdef".into()),
            is_requested: false,
            is_stale: false,
        };
        let ledger = Ledger {
            removed: (0..10_000).map(removed).collect(),
            ..Ledger::default()
        };
        let (mut content, progress) = written();
        content.apply(content.table_records(&progress, &BTreeMap::new(), &ledger));
        assert!(content.0.values().all(|value| value.len() < 1_000_000));
        assert_eq!(content.ledger().unwrap().removed.len(), 10_000);
        // Format 7 has all of them in one record.
        content.apply(content.table_records(&progress, &BTreeMap::new(), &Ledger::default()));
        content.apply(vec![record(REMOVED, &[removed(0)])]);
        assert_eq!(content.ledger().unwrap().removed, [removed(0)]);
    }

    #[test]
    fn missing_record_is_not_treated_as_new_job() {
        for key in written().0.0.into_keys().filter(|key| key != PARTITIONS) {
            let mut content = written().0;
            content.0.remove(&key);
            assert_eq!(content.fence().and(content.progress()).err(), Some(CorruptMeta(key)));
        }
    }
}
