//! Compares a table without a key in bounded memory (docs/algorithms/resync.md#no-key).
//!
//! Used by `held_chunks`. Such a table has no ranges, so each pass reads all of it. If its rows do not fit in memory, a pass holds
//! only those of some buckets. The table is read again while any other bucket differs.

use bytes::Bytes;
use peer_schema::row::image::bitmap;
use peer_schema::row::{Row, is_set};

use crate::resync::row_hasher::bucket_of;
use crate::stream::resync_step::RowHash;

/// The number of buckets of a table that does not fit in memory. Its summary takes 512 KiB.
const BUCKETS: usize = 1 << 16;
/// Memory for the rows of one pass.
const HELD_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 32 << 20 };
/// Memory for the rows of one bucket, which cannot be divided. Only identical rows can fill it.
const BUCKET_BYTES_MAX: u64 = 128 << 20;
/// Memory for a held row in addition to `Row::memory_bytes`.
const ROW_OVERHEAD_BYTES: u64 = 128;

/// The number of rows, and the sums of their digests by bucket.
type TableSummary = (u64, Vec<u64>);

#[derive(Debug)]
pub(crate) struct KeylessPass {
    /// The buckets that may still differ; `None` as long as all rows have fitted in memory.
    pending: Option<Bytes>,
    /// Whether a row that differs may have moved to a bucket that is not pending.
    may_have_moved: bool,
    /// Only rows of buckets below this number are held.
    limit: usize,
    rows: Vec<(RowHash, Row)>,
    bytes: u64,
    /// The number of all rows of this pass, and the sums of their digests by bucket.
    count: u64,
    sums: Vec<u64>,
}

impl Default for KeylessPass {
    fn default() -> Self {
        Self {
            pending: None,
            may_have_moved: false,
            limit: BUCKETS,
            rows: Vec::new(),
            bytes: 0,
            count: 0,
            sums: Vec::new(),
        }
    }
}

impl KeylessPass {
    fn is_pending(&self, bucket: usize) -> bool {
        self.pending.as_ref().is_none_or(|pending| is_set(pending, bucket))
    }

    pub(crate) fn add(&mut self, rows: Vec<(RowHash, Row)>) {
        self.sums.resize(BUCKETS, 0);
        self.count += rows.len() as u64;
        for (hash, row) in rows {
            let at = bucket(hash);
            self.sums[at] = self.sums[at].wrapping_add(hash.digest);
            if at < self.limit && self.is_pending(at) {
                self.bytes += weight(&row);
                self.rows.push((hash, row));
            }
        }
        if self.bytes <= HELD_BYTES {
            return;
        }
        self.pending.get_or_insert_with(|| bitmap(BUCKETS, |_| true));
        let first = (0..BUCKETS).find(|at| self.is_pending(*at)).unwrap_or(0);
        // At least one pending bucket is held, so that each pass makes progress.
        while self.bytes > HELD_BYTES && self.limit > first + 1 {
            self.limit -= (self.limit - first).div_ceil(4);
            let limit = self.limit;
            self.rows.retain(|(hash, _)| bucket(*hash) < limit);
            self.bytes = self.rows.iter().map(|(_, row)| weight(row)).sum();
        }
    }

    /// Whether the rows of a single bucket do not fit in memory.
    pub(crate) fn is_overfull(&self) -> bool {
        self.bytes > BUCKET_BYTES_MAX
    }

    /// Records a change between two passes whose effect on the rows is unknown.
    pub(crate) fn record_unknown_change(&mut self) {
        self.may_have_moved = self.pending.is_some();
    }

    /// Ends the reading, and returns the held rows. Unless these are all rows, also returns the summary of all rows.
    pub(crate) fn take(&mut self) -> (Vec<(RowHash, Row)>, Option<TableSummary>) {
        self.bytes = 0;
        let of_all_rows = (std::mem::take(&mut self.count), std::mem::take(&mut self.sums));
        (std::mem::take(&mut self.rows), self.pending.is_some().then_some(of_all_rows))
    }

    /// Takes the bitmap of the differing buckets, and returns those that this pass can correct.
    pub(crate) fn narrow(&mut self, differing: &Bytes) -> Bytes {
        if self.pending.is_none() {
            return differing.clone();
        }
        let is_held = |at| at < self.limit && self.is_pending(at);
        let held = bitmap(BUCKETS, |at| is_held(at) && is_set(differing, at));
        // A corrected bucket may still differ, for example by rows that the job does not own.
        let is_left = |at| !is_held(at) && (self.may_have_moved || self.is_pending(at));
        self.pending = Some(bitmap(BUCKETS, |at| is_left(at) && is_set(differing, at)));
        held
    }

    /// Records that the held buckets are now equal. Returns false if another pass is needed.
    pub(crate) fn finish(&mut self) -> bool {
        *self = Self {
            pending: self.pending.take().filter(|left| left.iter().any(|bits| *bits != 0)),
            ..Self::default()
        };
        self.pending.is_none()
    }
}

fn bucket(hash: RowHash) -> usize {
    bucket_of(hash.identity, BUCKETS as u32)
}

fn weight(row: &Row) -> u64 {
    row.memory_bytes() + ROW_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_differing_bucket_is_corrected_once_in_bounded_memory() {
        let hash = |number: u64| RowHash {
            identity: number * 61,
            digest: number,
        };
        let differing = bitmap(BUCKETS, |at| at % 122 == 0);
        let mut pass = KeylessPass::default();
        let mut corrected = Vec::new();
        loop {
            pass.add((0..1000).map(|number| (hash(number), Row(Bytes::new()))).collect());
            let (rows, of_all_rows) = pass.take();
            assert!(rows.len() < 24 && of_all_rows.is_some_and(|(count, _)| count == 1000));
            let held = pass.narrow(&differing);
            let hashes = rows.iter().map(|(hash, _)| *hash);
            corrected.extend(hashes.filter(|hash| is_set(&held, bucket(*hash))).map(|hash| hash.digest));
            if pass.finish() {
                break;
            }
        }
        assert_eq!(corrected, (0..1000).step_by(2).collect::<Vec<_>>());
    }

    #[test]
    fn row_that_a_cascade_moves_between_passes_is_not_missed() {
        let mut pass = KeylessPass::default();
        let rows = (0..1000).map(|identity| (RowHash { identity, digest: 1 }, Row(Bytes::new())));
        pass.add(rows.collect());
        pass.take();
        pass.narrow(&bitmap(BUCKETS, |at| at == 900));
        assert!(!pass.finish());
        pass.record_unknown_change();
        pass.narrow(&bitmap(BUCKETS, |at| at == 5));
        assert!(!pass.finish() && pass.is_pending(5));
    }
}
