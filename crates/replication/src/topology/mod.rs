//! The roles of a site's servers, and which of them a job uses (docs/algorithms/topology.md).
//!
//! `peer_mysql::topology` asks each server for a [`ServerProbe`]. [`choose`] is the only code that decides from these probes which
//! server is read, written to or unlocked.

mod choice;
mod probe;
mod refusal;
mod site_record;
#[cfg(test)]
mod tests;
mod warning;

pub use choice::{LastFence, Purpose, choose, is_successor, is_superseded};
pub use probe::{Channel, FenceServer, GroupMember, GroupMembership, ServerProbe, ServerRole, SiteProbes, WriteMode};
pub use site_record::{SiteObserver, SiteRecord};
pub use warning::{is_urgent, lost_commits, source_warning, standby_flaw, target_warnings};
