//! What to do about a hanging transaction: one that its coordinator has ended, but that is still open in a partition.
//!
//! Kafka skips the marker of a partition that has no leader. The next marker of the same transactional id then decides those records too, so a
//! commit would publish aborted records (docs/algorithms/kafka.md#hanging). Used by `kafka::meta_topic` at each takeover.

/// Records of an earlier producer of the job that no marker follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HangingTransaction {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The offset of the first record.
    pub start_offset: i64,
    /// The producer epoch of the last record.
    pub producer_epoch: i32,
}

/// The last transaction of a transactional id, which is the only one that its coordinator remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastTransaction {
    /// The producer epoch of its records, which no other transaction has.
    pub producer_epoch: i32,
    /// Whether it was committed or aborted.
    pub is_committed: bool,
}

impl HangingTransaction {
    /// Returns whether the missing marker is a commit; `None` if nobody knows that any more.
    #[must_use]
    pub fn was_committed(&self, last: Option<LastTransaction>) -> Option<bool> {
        last.filter(|last| last.producer_epoch == self.producer_epoch)
            .map(|last| last.is_committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_same_transaction_tells_which_marker_is_missing() {
        let hanging = HangingTransaction {
            topic: "t".into(),
            partition: 0,
            start_offset: 7,
            producer_epoch: 26,
        };
        let after = |producer_epoch, is_committed| {
            hanging.was_committed(Some(LastTransaction {
                producer_epoch,
                is_committed,
            }))
        };
        assert_eq!(
            [
                after(26, false),
                after(26, true),
                after(27, false),
                hanging.was_committed(None)
            ],
            [Some(false), Some(true), None, None]
        );
    }
}
