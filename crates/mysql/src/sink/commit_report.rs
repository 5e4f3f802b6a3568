//! Tells the sink's meter about the latest commit. Status, the lag and continuous verification follow that meter.

use peer_flow::sink::{Committed, SinkMeter};
use peer_replication::apply::{Group, GroupTables};
use peer_replication::stream::{BinlogPosition, TransactionSet};

use crate::sink::committed_progress::CommittedProgress;

/// Borrowed from `Committer` right after a commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommitReport<'a> {
    pub meter: &'a SinkMeter,
    pub progress: &'a CommittedProgress,
}

impl CommitReport<'_> {
    /// `rows` exceeds the group's changes if the group is the last part of a large transaction.
    pub(super) fn group(self, group: &Group, rows: u64, tables: &GroupTables) {
        self.changes(group, tables);
        self.transactions(group, rows);
    }

    /// Reports only what a group has done to each table.
    pub(super) fn changes(self, group: &Group, tables: &GroupTables) {
        self.meter.written(group, tables);
        self.meter.count_changes(&group.tally, &self.progress.get().tables);
    }

    /// Reports only how far a group has advanced the job.
    pub(super) fn transactions(self, group: &Group, rows: u64) {
        let transactions = usize::try_from(group.transactions).unwrap_or(usize::MAX);
        self.commit(&group.added, transactions, rows, Some(&group.position));
    }

    pub(super) fn commit(self, added: &TransactionSet, transactions: usize, rows: u64, position: Option<&BinlogPosition>) {
        self.meter.conflicts(self.progress.conflicts().last);
        self.meter.committed(Committed {
            seq: self.progress.get().seq,
            added,
            durable: &self.progress.get().executed,
            transactions,
            rows,
            position,
        });
    }
}
