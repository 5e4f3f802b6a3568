//! Decides which live peers this peer cannot reach directly.
//!
//! Gossip relays heartbeats, so a peer can be alive although no connection with it works, as between two sites that are both
//! behind NAT. `gossip::runner` reports once a second which connections carried packets. Reports are counted instead of seconds,
//! so that a pause of this process does not look like silence.

use std::collections::{BTreeMap, BTreeSet};

use peer_replication::ids::NodeId;

/// Consecutive silent reports after which a peer is unreachable. An idle connection carries a keep-alive every 4 s, and the rest
/// allows for lost packets.
const SILENT_REPORTS_MAX: u32 = 7;

/// The number of consecutive silent reports for each live peer.
#[derive(Debug, Default)]
pub struct LinkSilence(BTreeMap<NodeId, u32>);

impl LinkSilence {
    /// Records one report, and returns the unreachable peers. A peer that is not in `live` starts from zero when it returns.
    pub fn report(&mut self, live: impl Iterator<Item = NodeId>, heard: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let silent = live.filter(|peer| !heard.contains(peer)).map(|peer| {
            let reports = self.0.get(&peer).map_or(1, |reports| reports.saturating_add(1));
            (peer, reports)
        });
        self.0 = silent.collect();
        let unreachable = self.0.iter().filter(|(_, reports)| **reports >= SILENT_REPORTS_MAX);
        unreachable.map(|(peer, _)| peer.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(names: &[&str]) -> BTreeSet<NodeId> {
        names.iter().map(|name| NodeId((*name).to_owned())).collect()
    }

    #[test]
    fn silent_live_peer_is_unreachable_until_it_is_heard() {
        let mut silence = LinkSilence::default();
        let mut report = |heard| silence.report(ids(&["a", "b"]).into_iter(), &ids(heard));
        for _ in 1..SILENT_REPORTS_MAX {
            assert_eq!(report(&["a"]), ids(&[]));
        }
        assert_eq!(report(&[]), ids(&["b"]));
        assert_eq!(report(&["b"]), ids(&[]));
    }

    #[test]
    fn silence_of_a_dead_peer_does_not_count() {
        let mut silence = LinkSilence::default();
        let mut report = |live| silence.report(ids(live).into_iter(), &ids(&[]));
        for _ in 0..SILENT_REPORTS_MAX {
            report(&["a"]);
        }
        assert_eq!(report(&[]), ids(&[]));
        assert_eq!(report(&["a"]), ids(&[]));
    }
}
