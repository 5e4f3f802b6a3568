//! What to do about a hanging transaction: one that its coordinator has ended, but that is still open in a partition.
//!
//! Kafka skips the marker of a partition that has no leader. The next marker of the same transactional id then decides those records too, so a
//! commit would publish aborted records (docs/algorithms/kafka.md#hanging). Used by `kafka::meta_topic` at each takeover.

/// Records of an earlier producer of the job that no marker follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HangingTransaction {
    pub topic: String,
    pub partition: u32,
    pub start_offset: i64,
    /// The producer epoch of the last record.
    pub producer_epoch: i32,
}

/// The last transaction of a transactional id, which is the only one that its coordinator remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastTransaction {
    /// The producer epoch of its records, which no other transaction has.
    pub producer_epoch: i32,
    pub is_committed: bool,
}

impl HangingTransaction {
    /// Returns whether these records belong to that transaction. If not, nobody knows any more which marker is missing.
    pub fn is_part_of(&self, last: LastTransaction) -> bool {
        last.producer_epoch == self.producer_epoch
    }
}
