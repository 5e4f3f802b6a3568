//! The peers that a cluster has revoked.
//!
//! `actors::access` stores and exchanges the list, and `transport` refuses connections from revoked peers. The list is an
//! observed-remove set: lists merge in any order, and lifting a revocation does not undo a concurrent revocation made elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::core::ids::NodeId;

/// All revocations of a cluster, each under a random id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RevocationList(BTreeMap<String, Revocation>);

/// These two limits keep the whole list within one 1 MiB message, even if a hostile member adds entries. When the list is full,
/// lifted revocations are evicted to make room.
const REVOCATIONS_MAX: usize = 400;
const REVOCATION_BYTES_MAX: usize = 1024;

/// One revocation. When two entries with the same id are merged, the greater one by the derived ordering wins. `is_undone` must
/// therefore stay the first field, so that a lifted revocation wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Revocation {
    is_undone: bool,
    /// The peer's name. Every peer key issued for this name is refused.
    name: String,
    /// The peer's known node ids. They identify a peer that uses the cluster key instead of its own peer key.
    nodes: BTreeSet<NodeId>,
}

impl RevocationList {
    /// Revokes a peer. `id` must not be in the list yet.
    pub fn revoke(&mut self, id: String, name: &str, nodes: BTreeSet<NodeId>) {
        let revocation = Revocation {
            is_undone: false,
            name: name.to_owned(),
            nodes,
        };
        self.0.insert(id, revocation);
    }

    /// Lifts all revocations of the named peer that this list contains.
    pub fn undo(&mut self, name: &str) {
        for revocation in self.0.values_mut().filter(|revocation| revocation.name == name) {
            revocation.is_undone = true;
        }
    }

    /// Merges another peer's list into this one.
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
        self.active().any(|revocation| revocation.name == name)
    }

    /// Whether this node is refused, whatever key it has.
    pub fn has_node(&self, node: &NodeId) -> bool {
        self.active().any(|revocation| revocation.nodes.contains(node))
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.active().map(|revocation| revocation.name.clone()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn active(&self) -> impl Iterator<Item = &Revocation> {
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
        let mut left = one.clone();
        let mut right = other.clone();
        left.merge(other.clone());
        right.merge(one.clone());
        assert_eq!(left, right, "the order of a merge does not matter");
        left
    }

    #[test]
    fn undo_keeps_unseen_revocations() {
        let mut undone = revoked("a");
        undone.undo("bj-1");
        assert!(merged(&undone, &revoked("a")).names().is_empty());
        let concurrent = merged(&undone, &revoked("b"));
        assert!(concurrent.has_name("bj-1") && concurrent.has_node(&NodeId("n1".into())));
        assert!(!concurrent.has_name("bj-2"));
    }
}
