//! Detects transactions that the source reports as executed but never delivers in its binlog stream.
//!
//! That happens after `SET GLOBAL gtid_purged`, and after a reset of the binary log under an open dump. Without this check the lag
//! would grow for ever, and status could not name a cause.

use crate::stream::transaction_set::TransactionSet;

/// Consecutive heartbeats, one a second, for which a gap must persist.
const HEARTBEATS_MIN: u32 = 5;

#[derive(Debug, Default)]
pub struct GapDetector {
    /// The transactions that the source had executed at an earlier heartbeat, all of which the stream must deliver.
    expected: TransactionSet,
    heartbeats: u32,
}

impl GapDetector {
    /// Processes a heartbeat, and returns the missing transactions once a gap is certain. `is_idle` means that the end of the
    /// log has not moved since the previous heartbeat.
    pub fn observe(&mut self, executed: &TransactionSet, read: &TransactionSet, is_idle: bool) -> Option<TransactionSet> {
        let missing = self.expected.subtract(read);
        if missing.is_empty() {
            (self.expected, self.heartbeats) = (executed.clone(), 0);
            return None;
        }
        // The log is in commit order, so once a later transaction has been read, the missing ones can no longer arrive.
        let is_overtaken = !read.is_subset_of(&self.expected);
        self.heartbeats = if is_idle || is_overtaken { self.heartbeats + 1 } else { 0 };
        (self.heartbeats >= HEARTBEATS_MIN).then_some(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap_after(executed: &str, read: &str, is_idle: bool) -> Option<TransactionSet> {
        let set = |ranges| TransactionSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{ranges}")).unwrap();
        let mut detector = GapDetector::default();
        (0..20).find_map(|_| detector.observe(&set(executed), &set(read), is_idle))
    }

    #[test]
    fn gap_requires_idle_or_overtaken_stream() {
        assert_eq!(gap_after("1-9", "1-5", false), None);
        assert_eq!(gap_after("1-9", "1-9", true), None);
        assert_eq!(gap_after("1-9", "1-5", true).map(|missing| missing.count()), Some(4));
        assert_eq!(gap_after("1-9", "1-5:10", false).map(|missing| missing.count()), Some(4));
    }
}
