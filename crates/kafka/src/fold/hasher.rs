//! Hashes the keys and rows of records, so that two rows are equal exactly if a consumer would not notice the second.

use std::hash::Hasher;
use std::num::NonZeroU128;

use peer_replication::job::kafka::RecordFormat;
use twox_hash::XxHash64;

use crate::format::bare_row::BareRow;
use crate::format::row_owner::RowOwner;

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
    pub(crate) fn row<'a>(self, owner: &RowOwner, fields: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
        let compared = fields.filter(|(name, json)| *json != "null" && owner.commit_times.iter().all(|time| time != name));
        compared.fold(0, |sum, (name, json)| {
            hash_pair(self.salt, name, json.as_bytes()).wrapping_add(sum)
        })
    }

    /// Returns the key and the digest that the fold would have for a row's record.
    pub(crate) fn bare_row(self, owner: &RowOwner, row: &BareRow) -> (KeyId, u64) {
        (self.key(&owner.topic, &row.key), self.row(owner, row.fields()))
    }
}

fn hash_pair(seed: u64, name: &str, value: &[u8]) -> u64 {
    let mut hasher = XxHash64::with_seed(seed);
    hasher.write(&(name.len() as u32).to_le_bytes());
    hasher.write(name.as_bytes());
    hasher.write(value);
    hasher.finish()
}
