//! The roles of a site's servers, and which of them a job uses (docs/algorithms/topology.md).
//!
//! `peer_mysql::topology` asks each server for a [`ServerProbe`]. [`choose`] is the only code that decides from these probes which
//! server is read, written to or unlocked.

mod choice;
mod fence_flags;
mod probe;
mod refusal;
#[cfg(test)]
mod tests;
mod warning;

pub use choice::{LastFence, Purpose, WritingJob, choose, is_successor, is_superseded};
pub use fence_flags::{FenceFlag, FlagObserver};
pub use probe::{Channel, FenceServer, GroupMember, GroupMembership, ServerProbe, ServerRole, SiteProbes, WriteMode};
pub use warning::{inherited_rows, is_urgent, lost_commits, source_warning, standby_flaw, target_warnings};
