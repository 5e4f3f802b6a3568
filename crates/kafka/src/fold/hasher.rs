//! Hashes the keys and rows of records, so that two rows are equal exactly if a consumer would not notice the second.

use std::hash::Hasher;
use std::num::NonZeroU128;

use peer_replication::job::kafka::RecordFormat;
use twox_hash::XxHash64;

use crate::format::record::Record;
use crate::format::row_owner::RowOwner;
use crate::format::stored::{self, JsonFields, RecordContent};

/// The hash of a topic's name and a record key.
pub(crate) type KeyId = NonZeroU128;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordHasher {
    pub format: RecordFormat,
    pub salt: u64,
}

impl RecordHasher {
    pub(crate) fn key(self, topic: &str, key: &[u8]) -> KeyId {
        let [high, low] = [self.salt, !self.salt].map(|seed| u128::from(hash_pair(seed, topic, key)));
        NonZeroU128::new(high << 64 | low).unwrap_or(NonZeroU128::MAX)
    }

    /// The digest does not depend on the order of the columns. An absent column equals one that is NULL.
    pub(crate) fn row(self, owner: &RowOwner, fields: &JsonFields<'_>) -> u64 {
        let compared = fields
            .iter()
            .filter(|(name, value)| value.get() != "null" && !owner.commit_times.contains(name));
        compared.fold(0, |sum, (name, value)| {
            hash_pair(self.salt, name, value.get().as_bytes()).wrapping_add(sum)
        })
    }

    /// Returns the key and the digest of a record that the encoder has made for a row; `None` if it has no key.
    pub(crate) fn record(self, owner: &RowOwner, record: &Record) -> Option<(KeyId, u64)> {
        let change = stored::read(self.format, record.key.as_deref(), record.value.as_deref()).pop()?;
        let RecordContent::Row { row, .. } = change.content else {
            return None;
        };
        Some((
            self.key(&owner.topic, &change.key),
            self.row(owner, &stored::fields(row.get())),
        ))
    }
}

fn hash_pair(seed: u64, name: &str, value: &[u8]) -> u64 {
    let mut hasher = XxHash64::with_seed(seed);
    hasher.write(&(name.len() as u32).to_le_bytes());
    hasher.write(name.as_bytes());
    hasher.write(value);
    hasher.finish()
}
