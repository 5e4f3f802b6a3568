//! Pauses a peer's nominations after its process was suspended, until it has received fresh gossip from the other peers.
//!
//! Used only by `ownership::nomination`, which passes in gossip and the time.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_replication::ids::NodeId;

/// The maximum time for which nominations are paused after a suspension. The pause ends earlier if every live peer sends
/// `HEARTBEATS_MIN` heartbeats.
pub(crate) const HOLD: Duration = Duration::from_secs(3);
const HEARTBEATS_MIN: u8 = 2;

/// A pause in nominations after the process was suspended, which lasts until fresh gossip arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NominationPause {
    until: Duration,
    wanted: BTreeMap<NodeId, u8>,
}

impl NominationPause {
    /// Starts a pause that waits for heartbeats from the `live` peers.
    pub(crate) fn new(live: &[NodeId], now: Duration) -> Self {
        Self {
            until: now + HOLD,
            wanted: live.iter().map(|id| (id.clone(), 0)).collect(),
        }
    }

    pub(crate) fn count_heartbeat(&mut self, id: &NodeId) {
        if let Some(times) = self.wanted.get_mut(id) {
            *times = times.saturating_add(1);
        }
    }

    /// Whether every awaited peer has sent enough heartbeats to end the pause.
    pub(crate) fn is_answered(&self) -> bool {
        self.wanted.values().all(|times| *times >= HEARTBEATS_MIN)
    }

    /// Whether the pause has timed out, even if some peers are still silent.
    pub(crate) fn is_over(&self, now: Duration) -> bool {
        now >= self.until
    }
}
