//! The sink's side of a comparison: sees the target's rows of one range, one at a time, and computes the answer to a step.

use std::collections::HashMap;

use bytes::Bytes;
use peer_schema::row::image::bitmap;
use peer_schema::row::is_set;

use crate::resync::row_hasher::bucket_of;
use crate::stream::resync_step::RowHash;

/// Compares the target's rows with a summary.
#[derive(Clone, Debug)]
pub struct SummaryMatch {
    /// The source's sum minus the target's, for each bucket.
    balance: Vec<u64>,
}

impl SummaryMatch {
    /// `sums` must not be empty.
    pub fn new(sums: &[u64]) -> Self {
        Self { balance: sums.to_vec() }
    }

    pub fn add(&mut self, row: RowHash) {
        let bucket = bucket_of(row.identity, self.balance.len() as u32);
        self.balance[bucket] = self.balance[bucket].wrapping_sub(row.digest);
    }

    /// Returns the bitmap of the buckets that differ.
    pub fn answer(&self) -> Bytes {
        bitmap(self.balance.len(), |at| self.balance[at] != 0)
    }
}

/// Compares the target's rows with a listing.
#[derive(Clone, Debug)]
pub struct ListingMatch<'a> {
    buckets: u32,
    differing: &'a [u8],
    rows: &'a [RowHash],
    /// For each identity, the last index in `rows` that no row of the target has claimed yet.
    unclaimed: HashMap<u64, Option<u32>>,
    /// For each row, the previous one with the same identity.
    previous: Vec<Option<u32>>,
    is_equal: Vec<bool>,
}

impl<'a> ListingMatch<'a> {
    pub fn new(buckets: u32, differing: &'a [u8], rows: &'a [RowHash]) -> Self {
        let mut unclaimed = HashMap::with_capacity(rows.len());
        let link = |(at, row): (u32, &RowHash)| unclaimed.insert(row.identity, Some(at)).flatten();
        let previous = (0..).zip(rows).map(link).collect();
        Self {
            buckets,
            differing,
            rows,
            unclaimed,
            previous,
            is_equal: vec![false; rows.len()],
        }
    }

    /// Records a row of the target. Returns true if the source does not have it.
    pub fn is_surplus(&mut self, row: RowHash) -> bool {
        if !is_set(self.differing, bucket_of(row.identity, self.buckets)) {
            return false;
        }
        let Some(&Some(at)) = self.unclaimed.get(&row.identity) else {
            return true;
        };
        let at = at as usize;
        self.unclaimed.insert(row.identity, self.previous[at]);
        self.is_equal[at] = self.rows[at].digest == row.digest;
        false
    }

    /// Returns the bitmap of the listed rows that the target lacks, or has with other values.
    pub fn answer(&self) -> Bytes {
        bitmap(self.rows.len(), |at| !self.is_equal[at])
    }
}
