//! Leader election for users' programs (docs/guides/leader-election.md). Jobs do not use it, because they rely on the fence on
//! their target.

pub mod paxos;
pub mod queue;
