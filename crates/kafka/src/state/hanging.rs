//! What to do about a hanging transaction: one that its coordinator has ended, but that is still open in a partition.
//!
//! Kafka does not write a transaction's commit or abort marker to a partition that has no leader. The next marker with the
//! same transactional id then applies to that transaction's records too, so a later commit would publish aborted records
//! (docs/algorithms/kafka.md#hanging). Used by `meta_topic` at each takeover.

/// Records from an earlier producer of the job that are not followed by a transaction marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HangingTransaction {
    pub topic: String,
    pub partition: u32,
    pub start_offset: i64,
    /// The producer epoch of the last record.
    pub producer_epoch: i32,
}

/// The most recent transaction with a given transactional id. The coordinator does not remember earlier transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastTransaction {
    /// The producer epoch of the transaction's records, which is unique to that transaction.
    pub producer_epoch: i32,
    pub is_committed: bool,
}

impl HangingTransaction {
    /// Returns whether these records belong to `last`. If not, it is no longer known whether they were committed or aborted.
    pub(crate) fn is_part_of(&self, last: LastTransaction) -> bool {
        last.producer_epoch == self.producer_epoch
    }
}
