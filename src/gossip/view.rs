//! Builds the roster from the gossip state: one entry per peer, with a state that operators can act on.
//!
//! `membership` passes in all entries of the gossip library several times a second, and reads back the roster and facts. The code
//! is pure; the time is a parameter. The library has one entry for each start (generation) of a peer. The roster uses the newest
//! generation that was ever seen alive. A silent peer is kept for a day, longer than in the library, so that operators see it and
//! gossip can still contact it. This module does not decide who takes over a task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use peer_cluster::membership::member::{Member, MemberState};
use peer_replication::ids::{Generation, NodeId};

use crate::gossip::keys::{self, Departure, ForgottenPeers, PublishedFacts, TaskFact};
use crate::transport::links::Destination;

/// Gossip intervals without a heartbeat before a peer is marked suspect. Losing three rounds in a row by chance is rare.
const SUSPECT_INTERVALS: u32 = 3;
/// Minimum gossip intervals without a heartbeat before a peer is declared dead. At 500 ms this is 3 s, the time for which a
/// vanished owner is protected from takeover (docs/algorithms/ownership.md). On its own, the library would declare a peer dead
/// after 2.0 to 3.8 s with five peers (docs/decisions/0001-chitchat-version.md).
const DEAD_INTERVALS: u32 = 6;
/// How long a silent peer stays in the roster.
const KEPT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// If this many heartbeats arrive from another process with this peer's id, that process is considered to be still running, and
/// this peer is its clone. One heartbeat is not enough, because a few late ones are normal after a restart.
const CLONE_HEARTBEATS: u64 = 6;
/// Maximum number of tracked entries. A peer that keeps restarting with an empty `data_dir` adds a new entry each time.
const ENTRIES_MAX: usize = 1_000;

const _: () = assert!(SUSPECT_INTERVALS < DEAD_INTERVALS);

#[derive(Clone, Debug)]
pub(crate) struct GossipEntry {
    pub id: NodeId,
    /// The entry's generation. See [`library_generation`].
    pub generation: u64,
    pub address: SocketAddr,
    /// A counter that increases while the peer is alive.
    pub heartbeat: u64,
    /// A counter that increases with each changed fact.
    pub version: u64,
    pub is_live: bool,
}

/// The facts about one peer that are needed in addition to its roster entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFacts {
    pub id: NodeId,
    pub address: SocketAddr,
    pub state: MemberState,
    pub leaving: Option<Departure>,
    pub table_root: Option<String>,
    /// Hash of the peer's tokens and audit log state.
    pub access_root: Option<String>,
    pub tasks: Vec<TaskFact>,
    pub is_self: bool,
    /// Whether this peer has no working connection with the peer, although gossip reports it as live.
    pub is_unreachable: bool,
}

impl PeerFacts {
    pub fn destination(&self) -> Destination {
        Destination::peer(self.id.clone(), self.address)
    }

    /// Returns whether this is another peer that is expected to answer a request.
    pub fn is_neighbor(&self) -> bool {
        !self.is_self && self.is_live() && !self.is_unreachable
    }

    /// Returns whether the peer is alive or suspect, like `Member::is_live`.
    pub fn is_live(&self) -> bool {
        matches!(self.state, MemberState::Alive | MemberState::Suspect)
    }
}

/// The result of one poll of the gossip state. This peer comes first, followed by the others sorted by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    /// The member list, for display and for placement.
    pub roster: Vec<Member>,
    /// The facts for the table exchange and the tasks, in the same order as `roster`.
    pub facts: Vec<PeerFacts>,
}

/// Returns the generation for one run of the gossip library, which combines the store's generation with the number of library
/// restarts. The library treats a larger value as a newer run of the same peer, so the value must increase even if only the
/// library restarts.
pub(crate) fn library_generation(generation: Generation, restarts: u16) -> u64 {
    generation.0 << 16 | u64::from(restarts)
}

fn generation_of(library_generation: u64) -> Generation {
    Generation(library_generation >> 16)
}

/// Tracks all gossip entries across polls.
#[derive(Debug)]
pub(crate) struct Tracker {
    own: NodeId,
    generation: Generation,
    interval: Duration,
    entries: BTreeMap<(NodeId, u64), Entry>,
    /// Peers that an operator removed with `peer node forget`, on this or another peer.
    forgotten: ForgottenPeers,
}

#[derive(Debug)]
struct Entry {
    address: SocketAddr,
    version: u64,
    published: Option<PublishedFacts>,
    heartbeat: u64,
    heartbeats: u64,
    last_heartbeat: Duration,
    was_live: bool,
    is_live: bool,
    is_seen: bool,
    /// Whether an operator removed the peer with `peer node forget`, and the peer is silent or has left.
    is_forgotten: bool,
    /// Timestamp of the latest forget request that became void because the peer was later seen alive. 0 if there is no such
    /// request.
    outlived_order: u64,
}

impl Tracker {
    /// Creates an empty tracker. `interval` is the gossip interval.
    pub(crate) fn new(own: NodeId, generation: Generation, interval: Duration) -> Self {
        Self {
            own,
            generation,
            interval,
            entries: BTreeMap::new(),
            forgotten: ForgottenPeers::new(),
        }
    }

    /// Records the entries of one poll at time `now`. `pairs` is called only for entries that changed.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        all: impl IntoIterator<Item = GossipEntry>,
        pairs: impl Fn(&GossipEntry) -> BTreeMap<String, String>,
    ) {
        for entry in self.entries.values_mut() {
            entry.is_seen = false;
        }
        for seen in all {
            // A later start under this peer's id is a clone, which must not replace this peer's own entry.
            if seen.id == self.own && generation_of(seen.generation) > self.generation {
                continue;
            }
            let key = (seen.id.clone(), seen.generation);
            let entry = self.entries.entry(key).or_insert_with(|| Entry::first(&seen, now));
            entry.update(&seen, now, &pairs);
        }
        for entry in self.entries.values_mut().filter(|entry| !entry.is_seen) {
            entry.is_live = false;
        }
        self.forget();
        self.drop_old(now);
    }

    /// Merges the forget requests that other peers publish. Each request is kept as long as the peer that it names is tracked. If
    /// that peer is seen alive, the request becomes void, so the peer stays in the roster if it falls silent again.
    fn forget(&mut self) {
        for entry in self.entries.values() {
            let published = entry.published.iter().flat_map(|published| &published.forgotten);
            for (id, order) in published {
                let last = self.forgotten.entry(id.clone()).or_insert(*order);
                *last = (*last).max(*order);
            }
        }
        for ((id, generation), entry) in &mut self.entries {
            let order = self.forgotten.get(id).filter(|order| generation_of(*generation) <= order.0);
            // A peer that has left keeps sending heartbeats for a few seconds. Those heartbeats must not void the request.
            let published = entry.published.as_ref();
            let has_left = published.is_some_and(|published| published.leaving.is_some_and(Departure::is_final));
            let is_live = entry.is_live && !has_left;
            entry.is_forgotten = order.is_some_and(|order| !is_live && order.1 > entry.outlived_order);
            if let Some(order) = order.filter(|_| is_live) {
                entry.outlived_order = order.1;
            }
        }
        let entries = &self.entries;
        self.forgotten.retain(|id, _| entries.keys().any(|(known, _)| known == id));
    }

    pub(crate) fn view(&self, now: Duration) -> View {
        let mut newest: BTreeMap<&NodeId, (u64, &Entry)> = BTreeMap::new();
        for ((id, generation), entry) in &self.entries {
            if entry.published.is_some() && !entry.is_forgotten && (*id == self.own || !self.is_unconfirmed(entry, now)) {
                // Use the newest generation, unless it has ended while an older one is still alive. The older one is then the
                // original, and the newer one was started from a copy of its `data_dir`.
                let is_hidden = newest.get(id).is_some_and(|(_, older)| older.outlives(entry));
                if *id == self.own || !is_hidden {
                    newest.insert(id, (*generation, entry));
                }
            }
        }
        let mut peers: Vec<(Member, PeerFacts)> = newest
            .into_iter()
            .filter_map(|(id, (generation, entry))| self.peer(id, generation, entry, now))
            .collect();
        let live: BTreeSet<String> = peers
            .iter()
            .filter(|(member, _)| member.is_live())
            .map(|(member, _)| member.name.clone())
            .collect();
        peers.retain(|(member, _)| member.is_self || member.is_live() || !live.contains(&member.name));
        peers.sort_by_key(|(member, _)| !member.is_self);
        let (roster, mut facts): (Vec<Member>, Vec<PeerFacts>) = peers.into_iter().unzip();
        if let Some(own) = roster.first().filter(|member| member.is_self) {
            for peer in &mut facts {
                peer.is_unreachable = own.unreachable.contains(&peer.id);
            }
        }
        View { roster, facts }
    }

    /// Returns the address of another running peer that has this peer's id and started no later than this peer. If there is
    /// such a peer, this peer was started from a copy of its `data_dir`.
    pub(crate) fn original(&self, address: SocketAddr) -> Option<SocketAddr> {
        // Behind another NAT gateway, the original may have the same address.
        let is_other = |start, entry: &Entry| entry.address != address || generation_of(start) < self.generation;
        let mut others = self
            .entries
            .iter()
            .filter(|((id, start), entry)| *id == self.own && is_other(*start, entry));
        let (_, original) = others.find(|(_, entry)| entry.is_live && entry.heartbeats >= CLONE_HEARTBEATS)?;
        Some(original.address)
    }

    /// Returns the cumulative number of heartbeats received from each peer.
    pub(crate) fn heartbeats(&self) -> BTreeMap<NodeId, u64> {
        let mut heartbeats = BTreeMap::new();
        for ((id, _), entry) in &self.entries {
            *heartbeats.entry(id.clone()).or_default() += entry.heartbeats;
        }
        heartbeats.remove(&self.own);
        heartbeats
    }

    /// Returns the addresses of peers that are not live, longest silent first. Gossip keeps contacting them so that a partition
    /// can heal.
    pub(crate) fn silent_addresses(&self) -> Vec<SocketAddr> {
        let mut silent: Vec<&Entry> = self.entries.values().filter(|entry| !entry.is_live).collect();
        silent.sort_by_key(|entry| entry.last_heartbeat);
        silent.into_iter().map(|entry| entry.address).collect()
    }

    /// Returns whether the entry is new and has never been seen alive. Its single heartbeat may be stale gossip about a peer that
    /// is long gone.
    fn is_unconfirmed(&self, entry: &Entry, now: Duration) -> bool {
        !entry.was_live && now.saturating_sub(entry.last_heartbeat) < self.interval * DEAD_INTERVALS
    }

    fn peer(&self, id: &NodeId, generation: u64, entry: &Entry, now: Duration) -> Option<(Member, PeerFacts)> {
        let published = entry.published.as_ref()?;
        let is_self = *id == self.own;
        let state = match published.leaving {
            Some(_) => MemberState::Left,
            None if is_self => MemberState::Alive,
            None => state_of(entry.is_live, now.saturating_sub(entry.last_heartbeat), self.interval),
        };
        let profile = &published.profile;
        let member = Member {
            id: id.clone(),
            name: profile.name.clone(),
            generation: generation_of(generation),
            datacenter: profile.datacenter.clone(),
            class: profile.class.clone(),
            meta: profile.meta.clone(),
            attributes: attributes(published),
            version: profile.version.clone(),
            peer_addr: entry.address.to_string(),
            admin_addr: profile.admin.clone(),
            http_addr: profile.http.clone(),
            capacity: published.capacity,
            is_draining: published.is_draining,
            state,
            tasks: published.counts,
            unreachable: published.unreachable.clone(),
            secrets: published.secrets.clone(),
            is_self,
        };
        let facts = PeerFacts {
            id: id.clone(),
            address: entry.address,
            state,
            leaving: published.leaving,
            table_root: published.table_root.clone(),
            access_root: published.access_root.clone(),
            tasks: published.tasks.clone(),
            is_self,
            is_unreachable: false,
        };
        Some((member, facts))
    }

    /// Drops the older generations of a peer once a newer one has been seen alive. Also drops entries that have been silent for
    /// too long or exceed `ENTRIES_MAX`.
    fn drop_old(&mut self, now: Duration) {
        let mut newest: BTreeMap<NodeId, u64> = BTreeMap::new();
        for ((id, generation), entry) in &self.entries {
            if entry.was_live || *id == self.own {
                newest.insert(id.clone(), *generation);
            }
        }
        let own = self.own.clone();
        self.entries.retain(|(id, generation), entry| {
            let is_replaced = !entry.is_live && newest.get(id).is_some_and(|newest| newest > generation);
            let is_remembered = entry.was_live && now.saturating_sub(entry.last_heartbeat) < KEPT_MAX;
            !is_replaced && (*id == own || entry.is_seen || is_remembered)
        });
        while self.entries.len() > ENTRIES_MAX {
            let others = self.entries.iter().filter(|((id, _), _)| *id != own);
            let Some((oldest, _)) = others.min_by_key(|(_, entry)| (entry.is_live, entry.last_heartbeat)) else {
                return;
            };
            let oldest = oldest.clone();
            self.entries.remove(&oldest);
        }
    }
}

impl Entry {
    fn outlives(&self, newer: &Self) -> bool {
        self.is_live && self.last_heartbeat > newer.last_heartbeat && !newer.is_live
    }

    fn first(seen: &GossipEntry, now: Duration) -> Self {
        Self {
            address: seen.address,
            version: 0,
            published: None,
            heartbeat: seen.heartbeat,
            heartbeats: 0,
            last_heartbeat: now,
            was_live: false,
            is_live: false,
            is_seen: false,
            is_forgotten: false,
            outlived_order: 0,
        }
    }

    fn update(&mut self, seen: &GossipEntry, now: Duration, pairs: impl Fn(&GossipEntry) -> BTreeMap<String, String>) {
        self.is_seen = true;
        self.is_live = seen.is_live;
        self.was_live |= seen.is_live;
        if seen.heartbeat > self.heartbeat {
            self.heartbeat = seen.heartbeat;
            self.heartbeats += 1;
            self.last_heartbeat = now;
        }
        if seen.version != self.version || self.published.is_none() {
            self.version = seen.version;
            // While gossip resends a peer's whole state, the facts are incomplete and cannot be decoded. Keep the previous facts
            // until then.
            self.published = keys::decode(&pairs(seen)).or_else(|| self.published.take());
        }
    }
}

/// Returns the attributes that a peer published at startup, plus `reach.<address>` for each database that it can currently reach.
fn attributes(published: &PublishedFacts) -> BTreeMap<String, String> {
    let reach = published
        .reach
        .iter()
        .map(|address| (format!("reach.{address}"), "true".to_owned()));
    let key = Some(&published.cluster_key).filter(|key| !key.is_empty());
    let key = key.map(|key| ("cluster_key".to_owned(), key.clone()));
    published
        .profile
        .attributes
        .clone()
        .into_iter()
        .chain(reach)
        .chain(key)
        .chain(published.has_peer_key.then(|| ("peer_key".to_owned(), "true".to_owned())))
        .collect()
}

/// Returns the state of a peer that has not announced that it is leaving. The state depends on the failure detector's verdict and
/// on the time since its last heartbeat.
fn state_of(is_live: bool, silent: Duration, interval: Duration) -> MemberState {
    if is_live && silent < interval * SUSPECT_INTERVALS {
        MemberState::Alive
    } else if !is_live && silent >= interval * DEAD_INTERVALS {
        MemberState::Dead
    } else {
        MemberState::Suspect
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::keys::{Fact, ForgetRequest, Profile};

    const INTERVAL: Duration = Duration::from_millis(500);

    fn pairs(name: &str) -> BTreeMap<String, String> {
        let profile = Profile {
            name: name.into(),
            ..Profile::default()
        };
        let mut pairs = profile.encode();
        pairs.extend([Fact::Capacity(8).encode()]);
        pairs
    }

    fn seen(id: &str, generation: u64, heartbeat: u64, is_live: bool) -> GossipEntry {
        GossipEntry {
            id: NodeId(id.into()),
            generation: library_generation(Generation(generation), 0),
            address: "127.0.0.1:7700".parse().unwrap(),
            heartbeat,
            version: 1,
            is_live,
        }
    }

    fn tracker() -> Tracker {
        Tracker::new(NodeId("own".into()), Generation(1), INTERVAL)
    }

    /// Simulates one poll at second `at`. Each peer's name is its id without the digits.
    fn observe(tracker: &mut Tracker, at: u64, all: &[GossipEntry]) -> Vec<(String, u64, MemberState)> {
        let now = Duration::from_secs(at);
        tracker.observe(now, all.to_vec(), |seen| {
            pairs(seen.id.0.trim_end_matches(|c: char| c.is_ascii_digit()))
        });
        let roster = tracker.view(now).roster;
        roster.into_iter().map(|m| (m.id.0, m.generation.0, m.state)).collect()
    }

    #[test]
    fn silent_peer_becomes_suspect_then_dead() {
        use MemberState::{Alive, Dead, Suspect};
        let mut tracker = tracker();
        let own = seen("own", 1, 1, true);
        for (at, heartbeat, is_live, state) in [
            (0, 1, true, Alive),
            (1, 2, true, Alive),
            (3, 2, false, Suspect),
            (4, 2, false, Dead),
            (5, 3, false, Suspect),
            (6, 4, true, Alive),
        ] {
            let found = observe(&mut tracker, at, &[seen("a", 7, heartbeat, is_live), own.clone()]);
            assert_eq!(found, [("own".into(), 1, Alive), ("a".into(), 7, state)], "at second {at}");
        }
        assert_eq!(tracker.heartbeats(), [(NodeId("a".into()), 3)].into());
    }

    #[test]
    fn restart_shows_one_entry_with_the_newest_generation() {
        let mut tracker = tracker();
        observe(&mut tracker, 0, &[seen("a", 1, 5, true)]);
        let both = [seen("a", 1, 5, false), seen("a", 2, 1, false)];
        assert_eq!(
            observe(&mut tracker, 1, &both),
            [("a".into(), 1, MemberState::Suspect)],
            "the new one may be an echo"
        );
        let both = [seen("a", 1, 5, false), seen("a", 2, 2, true)];
        assert_eq!(observe(&mut tracker, 2, &both), [("a".into(), 2, MemberState::Alive)]);
    }

    #[test]
    fn clone_does_not_replace_the_own_entry() {
        let found = observe(&mut tracker(), 0, &[seen("own", 1, 5, true), seen("own", 2, 1, true)]);
        assert_eq!(found, [("own".into(), 1, MemberState::Alive)]);
    }

    #[test]
    fn original_with_the_same_private_address_is_found_by_its_heartbeats() {
        let mut tracker = Tracker::new(NodeId("own".into()), Generation(2), INTERVAL);
        let address = seen("own", 1, 0, true).address;
        for heartbeat in 0..=CLONE_HEARTBEATS {
            assert_eq!(tracker.original(address), None);
            let both = [seen("own", 1, heartbeat, true), seen("own", 2, heartbeat, true)];
            observe(&mut tracker, heartbeat, &both);
        }
        assert_eq!(tracker.original(address), Some(address));
    }

    #[test]
    fn live_peer_hides_dead_peer_of_same_name() {
        let mut tracker = tracker();
        observe(&mut tracker, 0, &[seen("a1", 1, 1, true)]);
        let found = observe(&mut tracker, 9, &[seen("a1", 1, 1, false), seen("a2", 1, 1, true)]);
        assert_eq!(found, [("a2".into(), 1, MemberState::Alive)]);
        let found = observe(&mut tracker, 10, &[seen("a1", 1, 2, true), seen("a2", 1, 2, true)]);
        assert_eq!(found.len(), 2, "two live peers of one name are both shown");
    }

    #[test]
    fn unconfirmed_peer_is_listed_after_grace_period() {
        let mut tracker = tracker();
        let echo = [seen("gone", 1, 9, false)];
        assert_eq!(observe(&mut tracker, 0, &echo), []);
        assert_eq!(observe(&mut tracker, 2, &echo), []);
        assert_eq!(observe(&mut tracker, 3, &echo), [("gone".into(), 1, MemberState::Dead)]);
    }

    #[test]
    fn announced_departure_is_immediate() {
        let mut tracker = tracker();
        let mut published = pairs("a");
        published.extend([Fact::Leaving(Departure::Restart).encode()]);
        tracker.observe(Duration::ZERO, [seen("a", 1, 1, true)], |_| published.clone());
        let view = tracker.view(Duration::ZERO);
        assert_eq!(view.roster[0].state, MemberState::Left);
        assert_eq!(view.facts[0].leaving, Some(Departure::Restart));
    }

    #[test]
    fn reachable_databases_become_attributes() {
        let mut tracker = tracker();
        let mut published = pairs("a");
        published.extend([Fact::Reach(["db:3306".to_owned()].into()).encode()]);
        tracker.observe(Duration::ZERO, [seen("a", 1, 1, true)], |_| published.clone());
        let attributes = tracker.view(Duration::ZERO).roster[0].attributes();
        assert_eq!(attributes.get("attr.reach.db:3306").map(String::as_str), Some("true"));
    }

    #[test]
    fn silent_peer_is_retained_for_one_day() {
        let mut tracker = tracker();
        observe(&mut tracker, 0, &[seen("a", 1, 1, true)]);
        assert_eq!(observe(&mut tracker, 80_000, &[]), [("a".into(), 1, MemberState::Dead)]);
        assert_eq!(tracker.silent_addresses().len(), 1);
        assert_eq!(observe(&mut tracker, 90_000, &[]), []);
    }

    #[test]
    fn forgotten_peer_is_hidden_until_it_responds() {
        let mut tracker = tracker();
        let mut is_listed = |at, heartbeat, is_live, ordered_at: u64| {
            let facts = move |entry: &GossipEntry| {
                let mut facts = pairs(&entry.id.0);
                if ordered_at > 0 && entry.id.0 == "b" {
                    let order = ForgetRequest(Generation(3), ordered_at);
                    facts.extend([Fact::Forgotten([(NodeId("a".into()), order)].into()).encode()]);
                }
                facts
            };
            let mut other = seen("b", 1, heartbeat, true);
            other.version = ordered_at + 1;
            tracker.observe(Duration::from_secs(at), [seen("a", 3, heartbeat, is_live), other], facts);
            let roster = tracker.view(Duration::from_secs(at)).roster;
            roster.iter().any(|member| member.id.0 == "a")
        };
        assert!(is_listed(0, 1, true, 0));
        assert!(is_listed(9, 1, false, 0), "dead, and on the list");
        assert!(!is_listed(10, 1, false, 1), "forgotten by another peer");
        assert!(!is_listed(11, 1, false, 1));
        assert!(is_listed(12, 2, true, 1), "it lives");
        assert!(is_listed(30, 2, false, 1), "and died again, which is news");
        assert!(!is_listed(31, 2, false, 2), "and can be forgotten again");
    }

    #[test]
    fn departed_peer_stays_forgotten_despite_heartbeats() {
        let mut tracker = tracker();
        let order = ForgetRequest(Generation(3), 1);
        let facts = |entry: &GossipEntry| {
            let mut facts = pairs(&entry.id.0);
            facts.extend([match entry.id.0.as_str() {
                "a" => Fact::Leaving(Departure::Permanent).encode(),
                _ => Fact::Forgotten([(NodeId("a".into()), order)].into()).encode(),
            }]);
            facts
        };
        for (at, heartbeat) in [(0, 1), (1, 2), (2, 3)] {
            let at = Duration::from_secs(at);
            tracker.observe(at, [seen("a", 3, heartbeat, true), seen("b", 1, heartbeat, true)], facts);
            let roster = tracker.view(at).roster;
            assert!(!roster.iter().any(|member| member.id.0 == "a"), "{at:?}: {roster:?}");
        }
    }

    #[test]
    fn gossip_restart_keeps_peer_generation() {
        assert!(library_generation(Generation(3), 1) > library_generation(Generation(3), 0));
        assert!(library_generation(Generation(4), 0) > library_generation(Generation(3), u16::MAX));
        assert_eq!(generation_of(library_generation(Generation(3), 9)), Generation(3));
    }
}
