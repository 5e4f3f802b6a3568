//! Whether a process has synchronized its job table with the other peers since it started. Until then it knows nothing about its
//! cluster.
//!
//! Set by `gossip::table_exchange` and used by `ownership::nomination`. A table loaded from disk dates from the previous
//! run, and a peer that acted on it would take sinks away from healthy owners.

/// Awaited → Done, or Awaited → Missed → Done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstSync {
    /// No other peer has been heard from yet, so nominations wait.
    #[default]
    Awaited,
    /// The table is as recent as those of the other peers, or there are no other peers.
    Done,
    /// No peer answered in time. The table may be stale, so the peer checks the target for an owner before it takes a sink.
    Missed,
}
