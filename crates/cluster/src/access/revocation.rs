//! The peers that a cluster has revoked (docs/decisions/0021-access-control.md).
//!
//! `actors::access` stores and exchanges the list, and `transport` refuses connections from revoked peers. The list is an
//! observed-remove set: lifting a revocation does not undo a concurrent revocation made elsewhere. A revocation stays lifted only
//! as long as none of the keys that introduced the lifting is revoked.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::ids::NodeId;
use peer_replication::text::Label;
use peer_schema::stable_hash::hex256;
use serde::{Deserialize, Serialize};

use crate::access::eviction::eviction_order;
use crate::access::provenance::{Introducer, Provenance};
use crate::access::valid_entries;

/// An entry takes at most 3.4 kB, so these two limits keep the whole list within one 1 MiB message.
const REVOCATIONS_MAX: usize = 256;
const NODES_MAX: usize = 12;
/// Number of the oldest entries that are never evicted. A flood therefore cannot displace the revocations that preceded it.
const PERMANENT_MAX: usize = REVOCATIONS_MAX / 2;

/// All revocations of a cluster, each under a random id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RevocationList(#[serde(deserialize_with = "valid_entries::deserialize")] BTreeMap<Label, Revocation>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Revocation {
    is_undone: bool,
    /// The peer's name. Every peer key issued for this name is refused.
    name: Label,
    /// The peer's known node ids. They identify a peer that uses the cluster key instead of its own peer key.
    nodes: RevokedNodes,
    /// The order in which the entries reached this peer.
    #[serde(default)]
    arrival: u64,
    #[serde(default, skip_serializing_if = "Provenance::is_local")]
    via: Provenance,
    #[serde(default, skip_serializing_if = "Provenance::is_local")]
    undone_via: Provenance,
    /// Whether the revocation is in force only because its lifting became void.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_reinstated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeSet<Label>")]
struct RevokedNodes(BTreeSet<Label>);

impl TryFrom<BTreeSet<Label>> for RevokedNodes {
    type Error = &'static str;

    fn try_from(nodes: BTreeSet<Label>) -> Result<Self, Self::Error> {
        if nodes.len() > NODES_MAX {
            return Err("too many node ids");
        }
        Ok(Self(nodes))
    }
}

impl Revocation {
    /// Returns an id that ends with a digest of the name and the nodes: `proposed` itself if it does, or else one derived from it.
    /// A member therefore cannot reuse the id of another revocation, and all peers store an entry under the same id.
    fn canonical_id(&self, proposed: &str) -> Label {
        let subject = short_digest(&serde_json::to_vec(&(&self.name, &self.nodes)).expect("labels serialize"));
        match Label::parse(proposed) {
            Some(id) if proposed.ends_with(&subject) => id,
            _ => Label::parse(&(short_digest(proposed.as_bytes()) + &subject)).expect("64 hexadecimal digits are a label"),
        }
    }

    fn names_any(&self, provenance: &Provenance) -> bool {
        provenance.introducers().iter().any(|introducer| match introducer {
            Introducer::Key(name) => self.name == *name,
            Introducer::Node(id) => self.nodes.0.contains(id),
        })
    }
}

impl RevocationList {
    /// Revokes a peer, and the first few of its `nodes`. `via` is the provenance of the caller.
    pub fn revoke(&mut self, random: &str, name: Label, nodes: &[NodeId], via: &Provenance) {
        let nodes = nodes.iter().filter_map(|node| Label::parse(&node.0));
        let revocation = Revocation {
            is_undone: false,
            name,
            nodes: RevokedNodes(nodes.take(NODES_MAX).collect()),
            arrival: 0,
            via: via.clone(),
            undone_via: Provenance::default(),
            is_reinstated: false,
        };
        self.insert(revocation.canonical_id(random), revocation);
        self.evict();
        self.reinstate(&BTreeSet::new());
    }

    /// Lifts all revocations of the named peer that this list contains. `via` is the provenance of the caller.
    pub fn undo(&mut self, name: &Label, via: &Provenance) {
        let ids = self.0.iter().filter(|(_, revocation)| revocation.name == *name);
        for id in ids.map(|(id, _)| id.clone()).collect_vec() {
            self.lift(&id, via.clone());
        }
        self.reinstate(&BTreeSet::new());
    }

    /// Merges a list that `sender` has supplied.
    pub fn merge(&mut self, theirs: Self, sender: &Provenance) {
        let mut lifted = Vec::new();
        let mut enforced = BTreeSet::new();
        let oldest_first = theirs.0.into_iter().sorted_by_key(|(_, revocation)| revocation.arrival);
        for (id, mut revocation) in oldest_first.take(2 * REVOCATIONS_MAX) {
            let id = revocation.canonical_id(id.as_str());
            if revocation.is_undone {
                // A peer cannot vouch for the lifting of its own revocation.
                let via = revocation.undone_via.followed_by(sender);
                let Some(via) = via.filter(|via| !revocation.names_any(via)) else {
                    continue;
                };
                revocation.undone_via = via.clone();
                lifted.push((id.clone(), via));
            } else {
                enforced.insert(id.clone());
            }
            revocation.via = revocation.via.ending_with(sender);
            revocation.is_reinstated = false;
            match self.0.get(&id) {
                None => self.insert(id, revocation),
                // A copy that has not passed through a revoked peer shows that the revocation is genuine.
                Some(known) if self.taints(&known.via) && !self.taints(&revocation.via) => {
                    self.0.entry(id).and_modify(|known| known.via = revocation.via);
                }
                Some(_) => {}
            }
        }
        self.evict();
        self.reinstate(&enforced);
        for (id, via) in lifted {
            self.lift(&id, via);
        }
    }

    /// Whether the peer keys of this name are refused.
    pub fn has_name(&self, name: &str) -> bool {
        self.active().any(|revocation| revocation.name.as_str() == name)
    }

    /// Whether this node is refused, whatever key it has. The node IDs in an entry that came through a revoked peer key are ignored,
    /// because its holder could have listed those of honest members under any name.
    pub fn has_node(&self, node: &NodeId) -> bool {
        self.refuses_node(&node.0)
    }

    /// Returns the peers whose revocation is not fully in force, because it came through a revoked peer and may be forged. Either
    /// its lifting came through such a peer too, or its node IDs are ignored and other peers may have evicted it.
    /// Only an operator knows whether it was genuine.
    pub fn doubtful_names(&self) -> BTreeSet<String> {
        let lifted = self
            .0
            .values()
            .filter(|entry| self.has_void_lifting(entry) && !self.has_name(entry.name.as_str()));
        let is_confirmed = |name: &Label| {
            self.active()
                .any(|entry| entry.name == *name && !self.has_revoked_key(&entry.via))
        };
        let unconfirmed = self.active().filter(|entry| !is_confirmed(&entry.name));
        lifted.chain(unconfirmed).map(|entry| entry.name.to_string()).collect()
    }

    /// Returns the list without the reinstated revocations. Another peer may still vouch for their lifting, so the peers that they
    /// name are refused, but are not told to exit.
    #[must_use]
    pub fn without_reinstated(&self) -> Self {
        let mut list = self.clone();
        list.0.retain(|_, revocation| !revocation.is_reinstated);
        list
    }

    /// Whether a record with this provenance has passed through a revoked peer.
    pub fn taints(&self, provenance: &Provenance) -> bool {
        provenance.introducers().iter().any(|introducer| match introducer {
            Introducer::Key(name) => self.has_name(name.as_str()),
            Introducer::Node(id) => self.refuses_node(id.as_str()),
        })
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.active().map(|revocation| revocation.name.to_string()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a digest that is equal on all peers that have the same entries, however the entries reached them.
    pub fn root_hash(&self) -> String {
        let shared = self.0.iter().map(|(id, entry)| (id, &entry.name, entry.is_undone));
        hex256(&serde_json::to_vec(&shared.collect_vec()).expect("texts and flags serialize"))
    }

    fn refuses_node(&self, id: &str) -> bool {
        self.active()
            .any(|entry| entry.nodes.0.contains(id) && !self.has_revoked_key(&entry.via))
    }

    fn has_revoked_key(&self, provenance: &Provenance) -> bool {
        let is_revoked = |introducer: &Introducer| matches!(introducer, Introducer::Key(name) if self.has_name(name.as_str()));
        provenance.introducers().iter().any(is_revoked)
    }

    fn active(&self) -> impl Iterator<Item = &Revocation> {
        self.0.values().filter(|revocation| !revocation.is_undone)
    }

    fn insert(&mut self, id: Label, revocation: Revocation) {
        let arrival = self.0.values().map(|known| known.arrival + 1).max().unwrap_or(0);
        self.0.insert(id, Revocation { arrival, ..revocation });
    }

    fn lift(&mut self, id: &Label, via: Provenance) {
        if !self.taints(&via)
            && let Some(revocation) = self.0.get_mut(id).filter(|revocation| !revocation.is_undone)
        {
            revocation.is_undone = true;
            revocation.undone_via = via;
        }
    }

    /// Puts back into force the revocations that were lifted through a revoked peer, oldest first. An entry that itself came through
    /// a revoked peer may have been planted to cut off an honest peer at this moment. It stays lifted, unless it is among those that
    /// another peer has `enforced`.
    fn reinstate(&mut self, enforced: &BTreeSet<Label>) {
        loop {
            let void = self.0.iter().filter(|(_, entry)| self.has_void_lifting(entry));
            let genuine = void.filter(|(id, entry)| enforced.contains(*id) || !self.taints(&entry.via));
            let Some((id, _)) = genuine.min_by_key(|(_, entry)| entry.arrival) else {
                return;
            };
            self.0.entry(id.clone()).and_modify(|entry| {
                entry.is_undone = false;
                entry.is_reinstated = true;
                entry.undone_via = Provenance::default();
            });
        }
    }

    fn has_void_lifting(&self, entry: &Revocation) -> bool {
        entry.is_undone && self.taints(&entry.undone_via)
    }

    /// Shrinks an overfull list at the expense of the most frequent introducers. Among entries with the same introducers, lifted
    /// entries are evicted first, and then the newest.
    fn evict(&mut self) {
        let excess = self.0.len().saturating_sub(REVOCATIONS_MAX);
        let recent = self.0.iter().sorted_by_key(|(_, entry)| entry.arrival).skip(PERMANENT_MAX);
        let candidates = recent
            .filter(|(_, entry)| !entry.via.is_local())
            .sorted_by_key(|(_, entry)| (entry.is_undone, entry.arrival))
            .map(|(id, entry)| (id, &entry.via));
        for id in eviction_order(candidates).take(excess).cloned().collect_vec() {
            self.0.remove(&id);
        }
    }
}

/// Returns 32 hexadecimal digits, which is half the maximum length of a label.
fn short_digest(bytes: &[u8]) -> String {
    hex256(bytes)[..32].to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn label(text: &str) -> Label {
        Label::parse(text).expect("a label")
    }

    fn key(name: &str) -> Provenance {
        Introducer::Key(label(name)).into()
    }

    fn revoked(id: &str) -> RevocationList {
        let mut list = RevocationList::default();
        list.revoke(id, label("bj-1"), &[NodeId("n1".into())], &Provenance::default());
        list
    }

    fn flood(prefix: &str, count: usize, via: &[&str]) -> RevocationList {
        let entry = json!({ "is_undone": false, "name": "x", "nodes": [], "via": via });
        let list: BTreeMap<_, _> = (0..count).map(|number| (format!("{prefix}{number}"), &entry)).collect();
        serde_json::from_value(json!(list)).expect("a list")
    }

    fn merged(one: &RevocationList, other: &RevocationList) -> RevocationList {
        let mut left = one.clone();
        let mut right = other.clone();
        left.merge(other.clone(), &key("right"));
        right.merge(one.clone(), &key("left"));
        assert_eq!(left.root_hash(), right.root_hash(), "the order of a merge does not matter");
        left
    }

    #[test]
    fn reinstated_revocation_does_not_tell_the_peer_to_exit() {
        let mut lifted = revoked("a");
        lifted.undo(&label("bj-1"), &Provenance::default());
        let mut list = revoked("a");
        list.merge(lifted.clone(), &key("relay"));
        list.revoke("b", label("relay"), &[], &Provenance::default());
        assert!(list.has_name("bj-1"));
        assert_eq!(list.without_reinstated().names(), ["relay".to_owned()].into());
        list.merge(lifted, &key("honest"));
        assert!(!list.has_name("bj-1"));
    }

    #[test]
    fn planted_entries_do_not_cut_off_an_honest_peer() {
        let entry = |is_undone, name| json!({ "is_undone": is_undone, "name": name, "nodes": ["n2"] });
        let mut list = RevocationList::default();
        for planted in [
            json!({ "lifted": entry(true, "two"), "later": entry(false, "two"), "disguised": entry(false, "thief-2") }),
            json!({ "later": entry(true, "two") }),
        ] {
            list.merge(serde_json::from_value(planted).expect("a list"), &key("thief"));
        }
        list.revoke("a", label("thief"), &[], &Provenance::default());
        assert!(!list.has_name("two") && !list.has_node(&NodeId("n2".into())));
        assert!(!list.taints(&Introducer::Node(label("n2")).into()));
        assert_eq!(list.doubtful_names(), ["thief-2".to_owned(), "two".to_owned()].into());
    }

    #[test]
    fn honest_copy_restores_a_revocation_that_the_thief_relayed_and_lifted() {
        let mut lifted = revoked("a");
        lifted.undo(&label("bj-1"), &Provenance::default());
        let mut list = RevocationList::default();
        list.merge(lifted, &key("thief"));
        list.revoke("b", label("thief"), &[], &Provenance::default());
        assert!(!list.has_name("bj-1"));
        list.merge(revoked("a"), &key("honest"));
        assert!(list.has_name("bj-1"));
    }

    #[test]
    fn revocation_made_on_the_stolen_peer_and_lifted_on_one_peer_is_restored_by_the_others() {
        let mut enforcing = RevocationList::default();
        enforcing.merge(revoked("a"), &key("thief"));
        let mut attacked = enforcing.clone();
        attacked.undo(&label("bj-1"), &key("thief"));
        enforcing.revoke("b", label("thief"), &[], &Provenance::default());
        attacked.merge(enforcing.clone(), &key("honest"));
        assert!(attacked.has_name("bj-1"));
        assert_eq!(
            enforcing.doubtful_names(),
            ["bj-1".to_owned()].into(),
            "its node ID is ignored"
        );
    }

    #[test]
    fn undo_keeps_unseen_revocations() {
        let mut undone = revoked("a");
        undone.undo(&label("bj-1"), &Provenance::default());
        assert!(merged(&undone, &revoked("a")).names().is_empty());
        let concurrent = merged(&undone, &revoked("b"));
        assert!(concurrent.has_name("bj-1") && concurrent.has_node(&NodeId("n1".into())));
        assert!(!concurrent.has_name("bj-2"));
    }

    #[test]
    fn readmitted_peer_is_not_revoked_by_a_peer_that_joins_through_it() {
        let mut undone = revoked("a");
        undone.undo(&label("bj-1"), &Provenance::default());
        let mut joined = RevocationList::default();
        joined.merge(undone, &key("bj-1"));
        assert!(!joined.has_name("bj-1"));
    }

    #[test]
    fn flood_in_the_name_of_honest_peers_does_not_displace_their_revocation() {
        let mut list = RevocationList::default();
        list.merge(flood("first", PERMANENT_MAX, &["a", "b"]), &key("stolen"));
        list.merge(flood("second", PERMANENT_MAX, &[]), &key("stolen"));
        let mut honest = RevocationList::default();
        honest.revoke("id", label("bj-1"), &[], &key("a"));
        list.merge(honest, &key("b"));
        list.merge(flood("third", 400, &["a", "b"]), &key("stolen"));
        assert!(list.has_name("bj-1"));
        assert_eq!(list.0.len(), REVOCATIONS_MAX);
    }

    #[test]
    fn floods_from_two_keys_do_not_displace_a_relayed_revocation() {
        let mut list = RevocationList::default();
        list.merge(flood("first", 400, &["a"]), &key("stolen-1"));
        let mut relay = RevocationList::default();
        relay.merge(flood("second", 400, &[]), &key("stolen-2"));
        relay.merge(revoked("id"), &key("a"));
        list.merge(relay, &key("b"));
        assert!(list.has_name("bj-1"));
        assert_eq!(list.0.len(), REVOCATIONS_MAX);
    }

    #[test]
    fn entry_planted_under_the_id_of_another_neither_replaces_nor_multiplies_it() {
        let mut one = revoked("id");
        let mut planted = one.clone();
        for entry in planted.0.values_mut() {
            entry.name = label("junk");
        }
        let mut other = RevocationList::default();
        other.merge(planted, &key("stolen"));
        for _ in 0..3 {
            other.merge(one.clone(), &key("one"));
            one.merge(other.clone(), &key("other"));
        }
        assert_eq!(one.0.len(), 2);
        assert_eq!(one.root_hash(), other.root_hash());
        assert!(other.has_name("bj-1"));
    }

    #[test]
    fn full_list_of_the_largest_entries_fits_in_a_message() {
        let long = |prefix: &str, count| (0..count).map(|number| format!("{prefix}{number:064}")).collect_vec();
        let via = long("node:", 16);
        let entry = json!({
            "is_undone": false, "name": "n".repeat(64), "nodes": long("", NODES_MAX), "arrival": u64::MAX, "via": via, "undone_via": via
        });
        let list: BTreeMap<_, _> = long("", REVOCATIONS_MAX).into_iter().map(|id| (id, &entry)).collect();
        let list: RevocationList = serde_json::from_value(json!(list)).expect("a list");
        assert_eq!(list.0.len(), REVOCATIONS_MAX);
        assert!(json!(list).to_string().len() < 1_000_000);
    }
}
