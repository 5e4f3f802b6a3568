//! The items with which a chunk is compared with the target instead of being sent, and the sink's answers
//! (docs/algorithms/resync.md).
//!
//! `resync::held_chunks` produces the steps and consumes the answers. `peer_mysql::sink::resync` does the reverse.

use bincode::{BorrowDecode, Decode, Encode};
use bytes::Bytes;
use peer_schema::row::{Key, Row};
use peer_schema::table::SchemaId;
use serde::{Deserialize, Serialize};

use crate::stream::transaction_set::TransactionSet;

/// One step for one chunk. It describes the source at its own point in the stream.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(decode_context = "Bytes")]
pub struct ResyncStep {
    pub chunk: ComparedChunk,
    /// See `TxnPart::acknowledged`.
    pub acknowledged: Option<TransactionSet>,
    pub content: StepContent,
}

impl ResyncStep {
    /// Whether the chunk has at least one bucket, and a summary has one sum for each.
    pub(crate) fn has_valid_buckets(&self) -> bool {
        let buckets = self.chunk.buckets as usize;
        match &self.content {
            _ if buckets == 0 => false,
            StepContent::Summary(sums) => sums.len() == buckets,
            StepContent::Listing { .. } | StepContent::Rows { .. } => true,
        }
    }
}

/// Identifies a chunk in all its steps.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ComparedChunk {
    pub table: SchemaId,
    /// Unique within a subscription.
    pub id: u64,
    /// The seed of all hashes.
    pub salt: u64,
    /// The exclusive lower bound of the key range. `None` if the chunk begins with the first row.
    pub low: Option<Key>,
    /// The inclusive upper bound of the key range. `None` if the chunk ends with the last row.
    pub high: Option<Key>,
    /// The number of buckets; at least 1.
    pub buckets: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(decode_context = "Bytes")]
pub enum StepContent {
    /// The sum of the digests in each bucket. The answer marks the buckets that differ.
    Summary(Vec<u64>),
    /// All rows of the buckets that the bitmap `differing` marks. The answer marks the rows that the target needs.
    Listing { differing: Vec<u8>, rows: Vec<RowHash> },
    /// The rows that the target needs. Many rows of a keyless table take several steps.
    Rows {
        rows: Vec<Row>,
        /// The number of rows that were compared, for progress display.
        compared: u64,
        /// Whether this completes the table.
        is_last: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RowHash {
    /// The hash of the row's key, or its digest if the table has no key.
    pub identity: u64,
    /// The hash of the row's values.
    pub digest: u64,
}

/// The sink's answer to a summary or a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResyncAnswer {
    /// `ComparedChunk::id`.
    pub chunk: u64,
    /// One bit for each bucket or listed row.
    pub marked: Bytes,
}

/// What the last resynchronization of a table has found on the target so far, in rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResyncCounts {
    /// Inserted or updated.
    pub written: u64,
    pub deleted: u64,
    /// Rows that the source does not have, and that were kept because the job does not own them.
    pub left: u64,
}

impl ResyncCounts {
    pub(crate) fn is_zero(&self) -> bool {
        *self == Self::default()
    }

    pub fn add(&mut self, other: Self) {
        self.written += other.written;
        self.deleted += other.deleted;
        self.left += other.left;
    }
}
