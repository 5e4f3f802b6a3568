//! Leader election for the programs of users (docs/elect.md). Jobs do not use it: their fence is in their target.

pub mod paxos;
pub mod queue;
