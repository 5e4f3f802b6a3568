//! The keys of a fold, each with the digest of its row and the state of its comparison. They are kept in a file.

use std::collections::HashMap;

use peer_flow::disk::{SpillFolder, SpillTable, VALUE_BYTES};
use peer_replication::job::kafka::RecordFormat;
use peer_schema::sql::name::TableName;
use strum::VariantArray;

use crate::client::partition_reader::FetchedRecord;
use crate::error::KafkaError;
use crate::fold::hasher::{KeyId, RecordHasher};
use crate::format::row_owner::RowOwner;
use crate::format::stored::{self, JsonFields, KeyRecord, RecordContent};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoldState {
    /// The source is not known to have the key.
    Unmatched,
    /// The source has the key.
    Matched,
    /// The source has other values, which have yet to be reported.
    Different,
    /// The key got its row after the fold began.
    Fresh,
    /// The key was deleted after the fold began.
    Deleted,
    /// The key had no row when the fold began. Only a fold that tracks partitions keeps such keys.
    Absent,
}

/// How far an owner may exceed its limit during the load, because later records may delete keys.
const PEAK_FACTOR: u64 = 4;

/// The digest of a record that lacks values.
const SHORTENED: u64 = 0;

const STATES: [FoldState; 6] = [
    FoldState::Unmatched,
    FoldState::Matched,
    FoldState::Different,
    FoldState::Fresh,
    FoldState::Deleted,
    FoldState::Absent,
];

/// How a row of the source compares with the fold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowMatch {
    Equal,
    Missing,
    Different,
    /// The topic has the key, but not all of its values.
    Shortened,
}

/// The last record of a key.
#[derive(Debug)]
pub(crate) struct FoundRow {
    pub id: KeyId,
    /// The index of the row's owner.
    pub owner: usize,
    pub partition: u32,
    pub record: FetchedRecord,
    /// The row as a JSON object.
    pub row: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    digest: u64,
    /// The record's timestamp, of which 48 bits are stored.
    time_ms: u64,
    partition: u32,
    /// Has no meaning for a deleted key.
    owner: u32,
    state: FoldState,
}

impl Entry {
    fn to_bytes(self) -> [u8; VALUE_BYTES] {
        let words = [
            self.digest,
            self.time_ms << 16 | self.state as u64,
            u64::from(self.partition) << 32 | u64::from(self.owner),
        ];
        let mut bytes = [0; VALUE_BYTES];
        bytes.copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
        bytes
    }

    fn from_bytes(bytes: [u8; VALUE_BYTES]) -> Self {
        let [digest, stamp, place] = [0, 1, 2].map(|index| u64::from_le_bytes(bytes.as_chunks().0[index]));
        Self {
            digest,
            time_ms: stamp >> 16,
            partition: (place >> 32) as u32,
            owner: place as u32,
            state: STATES[usize::from(stamp as u16)],
        }
    }

    fn is_live(self) -> bool {
        !matches!(self.state, FoldState::Deleted | FoldState::Absent)
    }
}

/// Returns a key's entry after a record. `new` has the state `Deleted` if the record leaves no row of the fold's owners.
///
/// Partitions have no common order. If a row has moved to another partition, a delete therefore applies only to its own, and the
/// later of two rows wins.
fn folded(old: Option<Entry>, new: Entry, is_fresh: bool) -> Option<Entry> {
    let elsewhere = old.filter(|old| old.is_live() && old.partition != new.partition);
    if elsewhere.is_some_and(|old| !new.is_live() || new.time_ms < old.time_ms) {
        return old;
    }
    Some(new).filter(|new| new.is_live() || is_fresh)
}

#[derive(Debug)]
struct Owner {
    rows: RowOwner,
    /// The number of its keys in each state, by the state's discriminant.
    counts: [u64; STATES.len()],
    keys_max: u64,
    is_abandoned: bool,
    has_other_format: bool,
}

#[derive(Debug)]
pub(crate) struct FoldedKeys {
    hasher: RecordHasher,
    table: SpillTable,
    owners: Vec<Owner>,
    /// The indexes of the owners, by their topics and table names.
    index: HashMap<String, HashMap<TableName, Vec<usize>>>,
    tracks_partitions: bool,
    has_scattered_keys: bool,
}

impl FoldedKeys {
    /// The fold keeps the rows of these owners, but abandons one that has far more keys than its number.
    pub(crate) fn new(format: RecordFormat, owners: Vec<(RowOwner, u64)>, spill: SpillFolder) -> Result<Self, KafkaError> {
        let mut index = HashMap::<_, HashMap<_, Vec<_>>>::new();
        for (number, (owner, _)) in owners.iter().enumerate() {
            let of_topic = index.entry(owner.topic.clone()).or_default();
            of_topic.entry(owner.table.clone()).or_default().push(number);
        }
        let owner = |(rows, keys_max)| Owner {
            rows,
            counts: Default::default(),
            keys_max,
            is_abandoned: false,
            has_other_format: false,
        };
        Ok(Self {
            hasher: RecordHasher {
                format,
                salt: rand::random(),
            },
            table: SpillTable::new(spill)?,
            owners: owners.into_iter().map(owner).collect(),
            index,
            tracks_partitions: false,
            has_scattered_keys: false,
        })
    }

    /// Makes the fold keep deleted keys too, so that `has_scattered_keys` does not depend on the order of the partitions.
    #[must_use]
    pub(crate) fn tracking_partitions(self) -> Self {
        Self {
            tracks_partitions: true,
            ..self
        }
    }

    pub(crate) fn hasher(&self) -> RecordHasher {
        self.hasher
    }

    pub(crate) fn count(&self, owner: usize, state: FoldState) -> u64 {
        self.owners[owner].counts[state as usize]
    }

    /// Whether the owner has too many keys. The fold may then lack some.
    pub(crate) fn is_too_large(&self, owner: usize) -> bool {
        self.owners[owner].is_abandoned || self.count(owner, FoldState::Unmatched) > self.owners[owner].keys_max
    }

    /// Whether the topic has rows of the owner's table that the fold cannot read.
    pub(crate) fn has_other_format(&self, owner: usize) -> bool {
        self.owners[owner].has_other_format
    }

    /// Whether a key had a row in one partition and a record in another, so that its fold depends on the order of reading.
    pub(crate) fn has_scattered_keys(&self) -> bool {
        self.has_scattered_keys
    }

    pub(crate) fn state(&mut self, id: KeyId) -> Result<Option<FoldState>, KafkaError> {
        Ok(self.table.get(id)?.map(|bytes| Entry::from_bytes(bytes).state))
    }

    /// Returns the partition that has a key's row.
    pub(crate) fn partition(&mut self, id: KeyId) -> Result<Option<u32>, KafkaError> {
        let entry = self.table.get(id)?.map(Entry::from_bytes);
        Ok(entry.filter(|entry| entry.is_live()).map(|entry| entry.partition))
    }

    pub(crate) fn set_state(&mut self, id: KeyId, state: FoldState) -> Result<(), KafkaError> {
        self.update(id, |old| old.map(|old| Entry { state, ..old }))
    }

    /// Compares a row of the source with the fold, and records that the source has its key.
    pub(crate) fn compare(&mut self, id: KeyId, digest: u64) -> Result<RowMatch, KafkaError> {
        let mut result = RowMatch::Missing;
        self.update(id, |mut entry| {
            if let Some(entry) = entry.as_mut().filter(|entry| entry.is_live()) {
                result = match entry.digest {
                    SHORTENED => RowMatch::Shortened,
                    own if own == digest => RowMatch::Equal,
                    _ => RowMatch::Different,
                };
                if entry.state == FoldState::Unmatched {
                    entry.state = FoldState::Matched;
                }
            }
            entry
        })?;
        Ok(result)
    }

    /// Whether no more records of the topic are needed.
    pub(super) fn is_abandoned(&self, topic: &str) -> bool {
        self.owners_in(topic).all(|owner| self.owners[owner].is_abandoned)
    }

    pub(super) fn has_keys(&self, topic: &str, owners: &[usize], states: &[FoldState]) -> bool {
        let mut wanted = self.owners_in(topic).filter(|owner| owners.contains(owner));
        wanted.any(|owner| states.iter().any(|state| self.count(owner, *state) > 0))
    }

    pub(super) fn fold(
        &mut self,
        topic: &str,
        partition: u32,
        records: &[FetchedRecord],
        is_fresh: bool,
    ) -> Result<(), KafkaError> {
        for record in records {
            let changes = stored::read(self.hasher.format, record.key.as_deref(), record.value.as_deref());
            if changes.iter().all(|change| matches!(change.content, RecordContent::Other)) {
                self.note_other_format(topic, record);
            }
            for change in changes {
                let row = self.owned_row(topic, record, &change);
                let (owner, digest) = row.unwrap_or_default();
                let new = Entry {
                    digest,
                    time_ms: u64::try_from(record.time_ms).unwrap_or_default() & (u64::MAX >> 16),
                    partition,
                    owner: owner as u32,
                    state: match row {
                        None => FoldState::Deleted,
                        Some(_) if is_fresh => FoldState::Fresh,
                        Some(_) => FoldState::Unmatched,
                    },
                };
                // Another writer's new row is no evidence that the source has deleted the key.
                let is_fresh = is_fresh && (row.is_some() || matches!(change.content, RecordContent::Delete));
                self.fold_entry(self.hasher.key(topic, &change.key), new, is_fresh)?;
                let peak_max = || self.owners[owner].keys_max.saturating_mul(PEAK_FACTOR);
                if row.is_some() && !is_fresh && self.count(owner, FoldState::Unmatched) > peak_max() {
                    self.owners[owner].is_abandoned = true;
                }
            }
        }
        Ok(())
    }

    /// See `TopicFold::find_rows`. Any record with the digest of a key's row serves as its last.
    pub(super) fn find_rows(
        &mut self,
        topic: &str,
        partition: u32,
        records: &[FetchedRecord],
        owners: &[usize],
        states: &[FoldState],
    ) -> Result<Vec<FoundRow>, KafkaError> {
        let mut found = Vec::new();
        for record in records {
            for change in stored::read(self.hasher.format, record.key.as_deref(), record.value.as_deref()) {
                let RecordContent::Row { row, .. } = change.content else {
                    continue;
                };
                let id = self.hasher.key(topic, &change.key);
                let entry = self.table.get(id)?.map(Entry::from_bytes);
                let Some(entry) = entry.filter(|entry| entry.partition == partition && states.contains(&entry.state)) else {
                    continue;
                };
                let owner = entry.owner as usize;
                if owners.contains(&owner) && self.owned_row(topic, record, &change) == Some((owner, entry.digest)) {
                    found.push(FoundRow {
                        id,
                        owner,
                        partition,
                        record: record.clone(),
                        row: row.get().to_owned(),
                    });
                }
            }
        }
        Ok(found)
    }

    /// Marks the owners of whose table the record may have a row. The job's own format must have found none.
    fn note_other_format(&mut self, topic: &str, record: &FetchedRecord) {
        // In Debezium's format, only rows have keys. This record may be in Avro, or a row without its envelope.
        if self.hasher.format == RecordFormat::DebeziumJson && record.key.is_some() {
            for owner in self.owners.iter_mut().filter(|owner| owner.rows.topic == topic) {
                owner.has_other_format = true;
            }
            return;
        }
        let read = |format: &RecordFormat| stored::read(*format, record.key.as_deref(), record.value.as_deref());
        for change in RecordFormat::VARIANTS.iter().flat_map(read) {
            let RecordContent::Row { table, .. } = change.content else {
                continue;
            };
            for owner in self
                .index
                .get(topic)
                .and_then(|tables| tables.get(&table))
                .into_iter()
                .flatten()
            {
                self.owners[*owner].has_other_format = true;
            }
        }
    }

    fn fold_entry(&mut self, id: KeyId, new: Entry, is_fresh: bool) -> Result<(), KafkaError> {
        let absent = self.tracks_partitions.then_some(Entry {
            state: FoldState::Absent,
            ..new
        });
        let mut is_scattered = false;
        self.update(id, |old| {
            is_scattered = old.is_some_and(|old| old.partition != new.partition && (old.is_live() || new.is_live()));
            folded(old, new, is_fresh).or(absent)
        })?;
        self.has_scattered_keys |= is_scattered;
        Ok(())
    }

    /// Returns the owner and the digest of a record's row; `None` if it has no row of one of the fold's owners.
    fn owned_row(&self, topic: &str, record: &FetchedRecord, change: &KeyRecord<'_>) -> Option<(usize, u64)> {
        let RecordContent::Row { table, row } = &change.content else {
            return None;
        };
        let candidates = self.index.get(topic)?.get(table)?;
        let fields = stored::fields(row.get());
        let is_owner = |owner: &Owner| !owner.is_abandoned && has_origin(&fields, &owner.rows);
        let number = *candidates.iter().find(|number| is_owner(&self.owners[**number]))?;
        let digest = if record.is_shortened {
            SHORTENED
        } else {
            let fields = fields.iter().map(|(name, json)| (&**name, json.get()));
            self.hasher.row(&self.owners[number].rows, fields)
        };
        Some((number, digest))
    }

    fn owners_in(&self, topic: &str) -> impl Iterator<Item = usize> {
        self.index.get(topic).into_iter().flat_map(HashMap::values).flatten().copied()
    }

    fn update(&mut self, id: KeyId, change: impl FnOnce(Option<Entry>) -> Option<Entry>) -> Result<(), KafkaError> {
        let owners = &mut self.owners;
        let counted = |old: Option<[u8; VALUE_BYTES]>| {
            let old = old.map(Entry::from_bytes);
            let new = change(old);
            if let Some(old) = old {
                owners[old.owner as usize].counts[old.state as usize] -= 1;
            }
            if let Some(new) = new {
                owners[new.owner as usize].counts[new.state as usize] += 1;
            }
            new.map(Entry::to_bytes)
        };
        Ok(self.table.update(id, counted)?)
    }
}

/// Canal writes an integer as a string, and the other formats as a number.
fn has_origin(fields: &JsonFields<'_>, owner: &RowOwner) -> bool {
    let is_equal =
        |json: &str, text: &str| json == text || serde_json::from_str::<String>(json).is_ok_and(|string| string == text);
    let has_value =
        |(name, text): &(String, String)| fields.iter().any(|(field, json)| field == name && is_equal(json.get(), text));
    owner.origin.iter().all(has_value)
}

#[cfg(test)]
mod tests {
    use itertools::Itertools;

    use super::*;

    fn entry(partition: u32, time_ms: u64, state: FoldState) -> Entry {
        Entry {
            digest: time_ms,
            time_ms,
            partition,
            owner: 7,
            state,
        }
    }

    #[test]
    fn entry_survives_its_encoding() {
        for state in STATES {
            let entry = entry(u32::MAX, u64::MAX >> 16, state);
            assert_eq!(Entry::from_bytes(entry.to_bytes()), entry);
        }
    }

    #[test]
    fn row_that_moved_between_partitions_is_found_in_any_reading_order() {
        use FoldState::{Deleted, Unmatched};
        let partitions = [
            vec![entry(0, 1, Unmatched), entry(0, 2, Deleted), entry(0, 4, Unmatched)],
            vec![entry(1, 2, Unmatched), entry(1, 3, Deleted)],
            vec![entry(2, 3, Unmatched), entry(2, 4, Deleted)],
        ];
        for order in partitions.iter().permutations(3) {
            let last = order.into_iter().flatten().fold(None, |old, new| folded(old, *new, false));
            assert_eq!(last, Some(entry(0, 4, Unmatched)));
        }
    }
}
