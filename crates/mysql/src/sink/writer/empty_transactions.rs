//! Source transactions that have nothing to write and are not yet part of the target's progress.
//!
//! `applier` holds them. They are committed with the next group or chunk, or alone if none arrives for a while.

use std::time::Duration;

use peer_replication::apply::Group;
use tokio::time::Instant;

/// Minimum interval between commits that write only progress (docs/algorithms/fenced-commit.md#empty).
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct EmptyTransactions {
    /// The pending empty transactions as one group without rows; `None` if there are none.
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

    /// Returns the pending empty transactions as one group; `None` if there are none.
    pub(crate) fn group(&self) -> Option<&Group> {
        self.group.as_ref()
    }

    /// Returns whether progress has not been written for so long that these transactions should be committed alone.
    pub(crate) fn are_due(&self) -> bool {
        self.group.is_some() && self.written_at.elapsed() >= PROGRESS_INTERVAL
    }

    /// Removes and returns the transactions. The caller must commit them.
    pub(crate) fn take(&mut self) -> Option<Group> {
        self.written_at = Instant::now();
        self.group.take()
    }

    /// Adds the transactions to the group that follows them and is about to be committed.
    pub(crate) fn join(&mut self, group: &mut Group) {
        if let Some(mut empty) = self.take() {
            group.added.union(&empty.added);
            empty.fingerprint.append(&group.fingerprint);
            group.fingerprint = empty.fingerprint;
        }
    }
}
