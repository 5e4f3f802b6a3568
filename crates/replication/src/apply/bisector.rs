//! Isolates the conflicting changes of a transaction with few attempts.
//!
//! Pure. Used by `peer_mysql::sink::conflicts::resolver`. The batch size halves after a failure and doubles after a success, so one
//! conflict among n changes costs O(log n) attempts, and a run of conflicts costs one attempt each.

use std::ops::Range;

#[derive(Debug)]
pub struct Bisector {
    left: Range<usize>,
    size: usize,
    /// The end index of the last batch that failed. The batch size does not grow until this index is reached, because a
    /// conflict is known to lie before it.
    suspect_end: usize,
}

impl Bisector {
    pub fn over(changes: Range<usize>) -> Self {
        Self {
            size: changes.len(),
            left: changes,
            suspect_end: 0,
        }
    }

    /// The changes to attempt next; `None` when all are done.
    pub fn batch(&self) -> Option<Range<usize>> {
        let end = self.left.end.min(self.left.start + self.size);
        (!self.left.is_empty()).then_some(self.left.start..end)
    }

    /// Records that the batch was applied without a conflict.
    pub fn succeeded(&mut self) {
        self.left.start = self.left.end.min(self.left.start + self.size);
        self.size = match self.suspect_end.saturating_sub(self.left.start) {
            0 => self.size * 2,
            suspects => suspects.div_ceil(2),
        };
    }

    /// Records a failed batch. A batch of several changes was rolled back; a batch of one change was resolved as a conflict.
    pub fn failed(&mut self) {
        match self.batch() {
            Some(batch) if batch.len() > 1 => (self.size, self.suspect_end) = (batch.len() / 2, batch.end),
            _ => (self.left.start, self.size, self.suspect_end) = (self.left.start + 1, 1, 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of attempts, and asserts that each change is done once and in order.
    fn attempts(changes: usize, is_conflict: impl Fn(usize) -> bool) -> usize {
        let mut stride = Bisector::over(0..changes);
        let mut done = Vec::new();
        let mut attempts = 0;
        while let Some(batch) = stride.batch() {
            attempts += 1;
            let is_clean = !batch.clone().any(&is_conflict);
            if is_clean || batch.len() == 1 {
                done.extend(batch);
            }
            if is_clean { stride.succeeded() } else { stride.failed() }
        }
        assert!(done.into_iter().eq(0..changes));
        attempts
    }

    #[test]
    fn attempts_scale_with_conflict_count() {
        assert_eq!(attempts(0, |_| false), 0);
        assert_eq!(attempts(10_000, |_| false), 1);
        for conflict in [0, 1, 4_999, 7_777, 9_999] {
            assert!(attempts(10_000, |at| at == conflict) < 45);
        }
        assert!(attempts(10_000, |_| true) < 10_020);
    }
}
