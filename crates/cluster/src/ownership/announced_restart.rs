//! How long a sink is reserved for an owner that has announced a restart.
//!
//! `ownership::nomination` keeps this state for each job. Gossip repeats the announcement, but the wait starts when the
//! announcement is first received. The wait ends when the owner returns or another peer takes over the sink.

use std::time::Duration;

/// How long an owner has to return before the next-ranked peer takes over. A longer time delays failover if the machine never
/// comes back. A shorter time risks moving every task twice during an upgrade.
pub const ANNOUNCED: Duration = Duration::from_secs(90);

/// When the owner announced a restart; empty if no announcement is pending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AnnouncedRestart {
    at: Option<Duration>,
}

impl AnnouncedRestart {
    /// Records the owner's announcement. Returns false if it was already known.
    pub(crate) fn announce(&mut self, now: Duration) -> bool {
        let is_new = self.at.is_none();
        self.at.get_or_insert(now);
        is_new
    }

    /// Clears the announcement, because the owner has returned or another peer now owns the sink.
    pub(crate) fn end(&mut self) {
        self.at = None;
    }

    /// Returns the time until which no other peer may take the sink; zero if there is no announcement.
    pub(crate) fn until(self) -> Duration {
        self.at.map_or(Duration::ZERO, |at| at + ANNOUNCED)
    }
}
