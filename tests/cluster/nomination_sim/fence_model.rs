//! A pure state machine that models one job's rows in `peer_meta.fence` and `peer_meta.progress`
//! (docs/algorithms/fenced-commit.md).
//!
//! Models how the target behaves when owners acquire the fence, commit and release it. Simulations use the model in place of a
//! database, and the SQL of `peer_mysql::sink::ownership::fence` must behave like it. Each method is one atomic step of the target.

use peer_replication::ids::{Epoch, NodeId, Seq};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FenceModel {
    epoch: Epoch,
    owner: Option<NodeId>,
    seq: Seq,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The new owner's epoch, which is larger than any epoch issued before.
    pub epoch: Epoch,
    /// The committed progress. It is final, because older owners can no longer commit.
    pub seq: Seq,
}

/// Why a group was not committed. No part of the group is on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// A newer owner exists, so the writer stops quietly. The target returns error 1048.
    #[error("fence is at epoch {found}, expected {expected}")]
    Superseded {
        found: Epoch,
        /// The writer's epoch.
        expected: Epoch,
    },
    /// The preceding group is not committed. The target returns error 1690.
    #[error("progress is at group {found}, expected {expected}")]
    WrongPredecessor {
        found: Seq,
        /// The number of the group that precedes the writer's group.
        expected: Seq,
    },
}

impl FenceModel {
    /// Acquires the fence. `seen` is the highest epoch in any claim. The new epoch exceeds it, so epochs keep increasing even if
    /// the target's fence row has reverted to an older state.
    pub fn acquire(&mut self, owner: &NodeId, seen: Epoch) -> Acquired {
        self.epoch = Epoch(self.epoch.max(seen).0 + 1);
        self.owner = Some(owner.clone());
        Acquired {
            epoch: self.epoch,
            seq: self.seq,
        }
    }

    /// Returns true as long as no owner has acquired the fence after this epoch.
    pub fn check(&self, epoch: Epoch) -> bool {
        self.epoch == epoch
    }

    /// Commits group `n` with its rows. The fence check, the compare-and-set on the progress row and the `COMMIT` form one
    /// atomic step.
    pub fn commit(&mut self, epoch: Epoch, n: Seq) -> Result<(), CommitError> {
        if !self.check(epoch) {
            return Err(CommitError::Superseded {
                found: self.epoch,
                expected: epoch,
            });
        }
        if self.seq.next() != n {
            return Err(CommitError::WrongPredecessor {
                found: self.seq,
                expected: Seq(n.0.saturating_sub(1)),
            });
        }
        self.seq = n;
        Ok(())
    }

    /// Releases the fence, and returns true if `epoch` still held it. The epoch is not reset, so it is never reissued to a later
    /// owner.
    pub fn release(&mut self, epoch: Epoch) -> bool {
        let is_held = self.check(epoch) && self.owner.is_some();
        if is_held {
            self.owner = None;
        }
        is_held
    }

    pub fn owner(&self) -> Option<&NodeId> {
        self.owner.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId(name.into())
    }

    #[test]
    fn paused_owner_cannot_write_after_takeover() {
        let mut model = FenceModel::default();
        let old = model.acquire(&node("a"), Epoch(0));
        model.commit(old.epoch, Seq(1)).expect("holds the fence");
        let new = model.acquire(&node("b"), Epoch(0));
        assert_eq!(new.seq, Seq(1));
        let error = model.commit(old.epoch, Seq(2));
        assert_eq!(
            error,
            Err(CommitError::Superseded {
                found: Epoch(2),
                expected: Epoch(1)
            })
        );
        model.commit(new.epoch, Seq(2)).expect("holds the fence");
        assert!(!model.release(old.epoch));
        assert!(model.release(new.epoch));
        assert_eq!(model.owner(), None);
    }

    #[test]
    fn out_of_sequence_group_is_rejected() {
        let mut model = FenceModel::default();
        let owner = model.acquire(&node("a"), Epoch(0));
        let error = model.commit(owner.epoch, Seq(2));
        assert_eq!(
            error,
            Err(CommitError::WrongPredecessor {
                found: Seq(0),
                expected: Seq(1)
            })
        );
    }

    #[test]
    fn new_epoch_exceeds_all_seen_claims() {
        assert_eq!(FenceModel::default().acquire(&node("a"), Epoch(41)).epoch, Epoch(42));
    }
}
