//! Leader election for the programs of users (docs/elect.md). Jobs do not use it: their fence is in their target.

pub(crate) mod paxos;
pub(crate) mod queue;
