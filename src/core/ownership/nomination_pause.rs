//! The hold of a peer that woke late: it nominates itself for nothing until it has fresh gossip from the others.
//!
//! Used by `core::ownership::nomination` alone, which reports gossip and the time to it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::ids::NodeId;

/// Longest hold of nominations after waking late, and signs of life wanted of each peer meanwhile.
pub const HOLD: Duration = Duration::from_secs(3);
const HEARTBEATS_MIN: u8 = 2;

/// After waking late: nominations wait for fresh gossip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NominationPause {
    until: Duration,
    wanted: BTreeMap<NodeId, u8>,
}

impl NominationPause {
    /// Begins now and waits for heartbeats of these peers.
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

    /// Every peer sent enough heartbeats.
    pub(crate) fn is_answered(&self) -> bool {
        self.wanted.values().all(|times| *times >= HEARTBEATS_MIN)
    }

    /// It has lasted long enough, whoever is silent.
    pub(crate) fn is_over(&self, now: Duration) -> bool {
        now >= self.until
    }
}
