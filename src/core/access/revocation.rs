//! The peers that a cluster has shut out.
//!
//! `actors::access` stores the list and exchanges it; `transport` refuses the connections of those on it. It is an observed-remove set: lists merge
//! in any order, and taking a revocation back does not undo another one that was made elsewhere at the same time.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::core::ids::NodeId;

/// All revocations of a cluster, each under a random id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RevocationList(BTreeMap<String, Revocation>);

/// The whole list must fit one message of 1 MiB, whatever a hostile member adds. Revocations that were undone make room.
const REVOCATIONS_MAX: usize = 400;
const REVOCATION_BYTES_MAX: usize = 1024;

/// Of two with one id the greater one counts, so `is_undone` must stay the first field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Revocation {
    is_undone: bool,
    /// Every peer key that was made for this name is refused.
    name: String,
    /// The node ids under which it was known. They identify a peer that has the cluster key instead of its own.
    nodes: BTreeSet<NodeId>,
}

impl RevocationList {
    /// Shuts a peer out. `id` must be new.
    pub fn revoke(&mut self, id: String, name: &str, nodes: BTreeSet<NodeId>) {
        let revocation = Revocation {
            is_undone: false,
            name: name.to_owned(),
            nodes,
        };
        self.0.insert(id, revocation);
    }

    /// Takes back all revocations of a peer that are on this list.
    pub fn undo(&mut self, name: &str) {
        for revocation in self.0.values_mut().filter(|revocation| revocation.name == name) {
            revocation.is_undone = true;
        }
    }

    /// Adds what the list of another peer knows.
    pub fn merge(&mut self, theirs: Self) {
        for (id, revocation) in theirs.0 {
            let bytes = id.len() + revocation.name.len() + revocation.nodes.iter().map(|node| node.0.len() + 3).sum::<usize>();
            if self.0.len() >= REVOCATIONS_MAX && !self.0.contains_key(&id) && !revocation.is_undone {
                self.0.retain(|_, known| !known.is_undone);
            }
            let is_plain = |text: &str| !text.contains(char::is_control);
            let fits = bytes <= REVOCATION_BYTES_MAX
                && is_plain(&id)
                && is_plain(&revocation.name)
                && revocation.nodes.iter().all(|node| is_plain(&node.0));
            if fits
                && self
                    .0
                    .get(&id)
                    .map_or(self.0.len() < REVOCATIONS_MAX, |mine| *mine < revocation)
            {
                self.0.insert(id, revocation);
            }
        }
    }

    /// Whether the peer keys of this name are refused.
    pub fn has_name(&self, name: &str) -> bool {
        self.in_force().any(|revocation| revocation.name == name)
    }

    /// Whether this node is refused, whatever key it has.
    pub fn has_node(&self, node: &NodeId) -> bool {
        self.in_force().any(|revocation| revocation.nodes.contains(node))
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.in_force().map(|revocation| revocation.name.clone()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn in_force(&self) -> impl Iterator<Item = &Revocation> {
        self.0.values().filter(|revocation| !revocation.is_undone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revoked(id: &str) -> RevocationList {
        let mut list = RevocationList::default();
        list.revoke(id.into(), "bj-1", [NodeId("n1".into())].into());
        list
    }

    fn merged(one: &RevocationList, other: &RevocationList) -> RevocationList {
        let (mut left, mut right) = (one.clone(), other.clone());
        left.merge(other.clone());
        right.merge(one.clone());
        assert_eq!(left, right, "the order of a merge does not matter");
        left
    }

    #[test]
    fn an_undo_takes_back_the_revocations_that_it_has_seen_and_no_others() {
        let mut undone = revoked("a");
        undone.undo("bj-1");
        assert!(merged(&undone, &revoked("a")).names().is_empty());
        let concurrent = merged(&undone, &revoked("b"));
        assert!(concurrent.has_name("bj-1") && concurrent.has_node(&NodeId("n1".into())));
        assert!(!concurrent.has_name("bj-2"));
    }
}
