//! A register that is replicated on a majority of the peers, using CASPaxos (Rystsov 2018), with joint consensus when the voters
//! change.
//!
//! Gossip cannot define the set of voters, because the two sides of a partition would disagree. The voters are therefore part of
//! the value, and changing them needs a majority of both the old and the new set. `actors::requests::elections` sends the
//! messages.

use std::collections::{BTreeMap, BTreeSet};

use peer_replication::ids::NodeId;
use serde::{Deserialize, Serialize};

use crate::election::queue::{CandidateStep, ElectionQueue};

/// Orders proposals: a round number, and a random number that breaks ties within a round.
pub(crate) type Ballot = (u64, u64);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaxosValue {
    /// One set of voters, or the old and the new set during a change. Empty until the first value is written.
    voters: Vec<BTreeSet<NodeId>>,
    queue: ElectionQueue,
}

impl PaxosValue {
    pub fn into_queue(self) -> ElectionQueue {
        self.queue
    }

    fn has_majority(&self, agrees: impl Fn(&NodeId) -> bool) -> bool {
        self.voters
            .iter()
            .all(|voters| 2 * voters.iter().filter(|voter| agrees(voter)).count() > voters.len())
    }
}

/// A Paxos prepare request, or an accept request if it has a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The ballot that orders this proposal relative to all others.
    pub ballot: Ballot,
    /// `None` in the first phase.
    pub value: Option<PaxosValue>,
}

/// One peer's acceptor state, which it persists on disk and returns in each response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaxosAcceptor {
    promised: Ballot,
    accepted: Ballot,
    value: PaxosValue,
}

impl PaxosAcceptor {
    /// Promises or accepts a proposal, unless this acceptor has promised a higher ballot.
    pub fn vote(&mut self, Proposal { ballot, value }: Proposal) {
        if ballot >= self.promised {
            self.promised = ballot;
            if let Some(value) = value {
                (self.accepted, self.value) = (ballot, value);
            }
        }
    }

    pub fn promised(&self) -> Ballot {
        self.promised
    }
}

/// The answers to one proposal so far.
pub type Votes = BTreeMap<NodeId, PaxosAcceptor>;

/// Returns the value to propose, given the promises for `ballot`; `None` if there is no quorum. `members` are the peers that
/// should be voters. `may_create` must be true only if `members` is the whole cluster, because the first value may be created
/// only after every peer has confirmed that no value exists yet.
pub fn next_value(
    ballot: Ballot,
    votes: &Votes,
    members: &BTreeSet<NodeId>,
    may_create: bool,
    step: &CandidateStep,
) -> Option<PaxosValue> {
    let promise = |voter: &NodeId| votes.get(voter).filter(|vote| vote.promised == ballot);
    let latest = votes.keys().filter_map(promise).max_by_key(|vote| vote.accepted)?;
    let has_promised = |voter: &NodeId| promise(voter).is_some();
    // Change the voters only if a majority is known to have accepted the current value. Otherwise another proposer could continue
    // with an outdated set of voters.
    let is_chosen = latest
        .value
        .has_majority(|voter| promise(voter).is_some_and(|vote| vote.accepted == latest.accepted));
    let mut value = latest.value.clone();
    let voters = match &value.voters[..] {
        [] if may_create && members.iter().all(has_promised) => vec![members.clone()],
        [] => return None,
        [old]
            if is_chosen
                && old != members
                && 2 * members.iter().filter(|member| has_promised(member)).count() > members.len() =>
        {
            vec![old.clone(), members.clone()]
        }
        [_, new] if is_chosen => vec![new.clone()],
        unchanged => unchanged.to_vec(),
    };
    value.voters = voters;
    value.queue.apply(step);
    latest.value.has_majority(has_promised).then_some(value)
}

/// Whether enough voters have accepted `value` under this ballot.
pub fn is_accepted(ballot: Ballot, votes: &Votes, value: &PaxosValue) -> bool {
    value.has_majority(|voter| votes.get(voter).is_some_and(|vote| vote.accepted == ballot))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::election::queue::ElectionCandidate;

    fn nodes(mask: u8) -> BTreeSet<NodeId> {
        (0..5)
            .filter(|bit| mask >> bit & 1 == 1)
            .map(|bit| NodeId(bit.to_string()))
            .collect()
    }

    fn send(acceptors: &mut Votes, reached: u8, proposal: &Proposal) -> Votes {
        nodes(reached)
            .into_iter()
            .map(|node| {
                let acceptor = acceptors.entry(node.clone()).or_default();
                acceptor.vote(proposal.clone());
                (node, acceptor.clone())
            })
            .collect()
    }

    proptest! {
        /// Each proposer has its own view of the members and reaches only some of them. A proposer's accept phase may be delayed
        /// until after the next proposer's accept phase.
        #[test]
        fn tokens_are_unique(rounds in prop::collection::vec((1..32u8, 1..32u8, 1..32u8, any::<bool>()), 30)) {
            let (mut acceptors, mut pending, mut tokens) = (Votes::new(), Vec::new(), BTreeSet::new());
            for (number, (members, promising, accepting, is_late)) in (1..).zip([(7, 31, 31, false)].into_iter().chain(rounds)) {
                let (ballot, candidate) = ((number, 0), ElectionCandidate { id: number.to_string(), ..ElectionCandidate::default() });
                let votes = send(&mut acceptors, promising | members, &Proposal { ballot, value: None });
                let step = CandidateStep::Renew { candidate: Box::new(candidate), expired: vec![] };
                pending.extend(next_value(ballot, &votes, &nodes(members), number == 1, &step).map(|value| (ballot, value, accepting)));
                while let Some((ballot, value, accepting)) = pending.pop_if(|_| !is_late) {
                    if is_accepted(ballot, &send(&mut acceptors, accepting, &Proposal { ballot, value: Some(value.clone()) }), &value) {
                        prop_assert!(tokens.insert(value.queue.candidates().last().map(|joined| joined.token)));
                    }
                }
            }
            prop_assert!(tokens.contains(&Some(1)));
        }
    }
}
