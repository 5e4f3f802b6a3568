//! Leader election for users' programs (docs/guides/leader-election.md). Jobs do not use it, because they rely on the fence on
//! their target.

mod paxos;
mod queue;

pub use paxos::{PaxosAcceptor, Proposal, Votes, is_accepted, next_value};
pub use queue::{CandidateStep, ElectionCandidate, ElectionQueue, LeaseTracker};
