//! Transactions of the source that have nothing to write, and that the target's progress does not hold yet.
//!
//! Kept by `applier`: they are committed with the next group or chunk, or alone when none comes for a while.

use std::time::Duration;

use tokio::time::Instant;

use crate::core::apply::group::Group;

/// Shortest time between two commits of nothing but progress (docs/algorithms/fenced-commit.md#empty).
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct EmptyTransactions {
    /// All of them as one group without rows; `None` if there are none.
    group: Option<Group>,
    written_at: Instant,
}

impl Default for EmptyTransactions {
    fn default() -> Self {
        Self {
            group: None,
            written_at: Instant::now(),
        }
    }
}

impl EmptyTransactions {
    pub(crate) fn add(&mut self, group: Group) {
        let all = self.group.get_or_insert_default();
        all.added.union(&group.added);
        all.fingerprint.append(&group.fingerprint);
        all.position = group.position;
        all.acknowledged = group.acknowledged;
        all.commit_us = group.commit_us;
    }

    /// All of them as one group; `None` if there are none.
    pub(crate) fn group(&self) -> Option<&Group> {
        self.group.as_ref()
    }

    /// Progress was not written for so long that they are to be committed alone.
    pub(crate) fn are_due(&self) -> bool {
        self.group.is_some() && self.written_at.elapsed() >= PROGRESS_EVERY
    }

    /// Takes them; whoever does commits them.
    pub(crate) fn take(&mut self) -> Option<Group> {
        self.written_at = Instant::now();
        self.group.take()
    }

    /// Adds them to a group that is about to be committed behind them.
    pub(crate) fn join(&mut self, group: &mut Group) {
        if let Some(mut empty) = self.take() {
            group.added.union(&empty.added);
            empty.fingerprint.append(&group.fingerprint);
            group.fingerprint = empty.fingerprint;
        }
    }
}
