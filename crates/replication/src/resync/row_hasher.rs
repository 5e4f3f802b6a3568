//! Hashes rows so that the source's and the target's version of a row are equal exactly if the job would write nothing.

use std::borrow::Cow;
use std::hash::Hasher;

use peer_schema::json::stored_text::{self, VERBATIM};
use peer_schema::json::tree;
use peer_schema::row::{Row, RowError, RowLayout};
use peer_schema::table::TableSchema;
use twox_hash::XxHash64;

use crate::stream::resync_step::RowHash;

#[derive(Clone, Debug)]
pub struct RowHasher {
    layout: RowLayout,
    salt: u64,
    /// The source's key, without the origin; `None` for a keyless table.
    key: Option<Vec<usize>>,
    /// The columns that the job writes. The target computes the others, apart from the commit time, which is never compared.
    written: Vec<usize>,
    /// `written`, and the stored generated columns if the table has a key. Without one, the log does not reliably have their values.
    compared: Vec<usize>,
}

impl RowHasher {
    /// `table` has the target's columns.
    pub fn new(table: &TableSchema, salt: u64) -> Self {
        let columns = |is_wanted: &dyn Fn(usize) -> bool| (0..table.columns.len()).filter(|at| is_wanted(*at)).collect();
        let is_written = |at: usize| !table.columns[at].is_generated && table.is_compared(at);
        Self {
            layout: RowLayout::new(table),
            salt,
            key: (table.key.as_ref()).map(|key| key.columns.iter().copied().filter(|at| table.role(*at).is_none()).collect()),
            written: columns(&is_written),
            compared: columns(&|at| {
                is_written(at) || table.key.is_some() && table.columns[at].is_generated && table.is_stored(at)
            }),
        }
    }

    pub fn layout(&self) -> &RowLayout {
        &self.layout
    }

    pub(crate) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// # Errors
    /// The row does not match the table's layout.
    pub fn hash(&self, row: &Row) -> Result<RowHash, RowError> {
        let values = self.layout.values(row)?;
        let digest = self.hash_columns(&values, &self.compared);
        Ok(RowHash {
            identity: self.key.as_ref().map_or(digest, |key| self.hash_columns(&values, key)),
            digest,
        })
    }

    /// Like `hash`, but reads only the key if the table has one, so that the image may be partial.
    pub fn identity(&self, row: &Row) -> Result<u64, RowError> {
        Ok(self.hash_columns(&self.layout.values(row)?, self.key.as_ref().unwrap_or(&self.written)))
    }

    /// Whether two rows are equal apart from the values that the target computes.
    pub fn has_same_input(&self, one: &Row, other: &Row) -> Result<bool, RowError> {
        let hash = |row| Ok::<_, RowError>(self.hash_columns(&self.layout.values(row)?, &self.written));
        Ok(hash(one)? == hash(other)?)
    }

    fn hash_columns(&self, values: &[Option<&[u8]>], columns: &[usize]) -> u64 {
        let mut hasher = XxHash64::with_seed(self.salt);
        for at in columns {
            let Some(value) = values[*at] else {
                hasher.write(&u64::MAX.to_le_bytes());
                continue;
            };
            let value = if self.layout.is_json(*at) {
                json_text(value)
            } else {
                Cow::Borrowed(value)
            };
            hasher.write(&(value.len() as u64).to_le_bytes());
            hasher.write(&value);
        }
        hasher.finish()
    }
}

/// Returns the text of a document, which is the only form that both server families have.
fn json_text(value: &[u8]) -> Cow<'_, [u8]> {
    if let [VERBATIM, text @ ..] = value {
        return Cow::Borrowed(text);
    }
    let text = tree::normal_form(value).and_then(|document| stored_text::of(&document));
    text.map_or(Cow::Borrowed(value), |text| Cow::Owned(text.into_bytes()))
}

/// Returns the bucket of a row among `buckets`, which must not be 0.
pub(crate) fn bucket_of(identity: u64, buckets: u32) -> usize {
    (identity % u64::from(buckets)) as usize
}
