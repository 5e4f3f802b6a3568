//! Asks the servers of a site for their roles. `peer_replication::topology` chooses among them; promoting a replica is left to the
//! user's own tools (docs/algorithms/topology.md).

pub(crate) mod fence_server;
mod probe;
mod server_set;

pub(crate) use probe::{ProbeDepth, channel_rows, read, refused};
pub use probe::{probe, require};
pub(crate) use server_set::PROBE_INTERVAL;
pub use server_set::ServerSet;
