//! Decides what a job records about its target's site while it writes there, for whichever server takes over.

use std::time::Duration;

use crate::ids::JobName;
use crate::topology::probe::{ServerProbe, SiteProbes, WriteMode};

/// A target that stays read-only for this long is a standby. A switchover keeps its old primary read-only for a shorter time.
const STANDBY_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SiteRecord {
    IsStandby(bool),
    AllowsChannels(bool),
    /// The UUID of a listed server that has replication filters, or follows one that has. Its promotion removes the evidence.
    Filtered(String),
}

/// Follows what an operator does with the servers while one connection to the target lasts.
#[derive(Debug, Default)]
pub struct SiteObserver {
    read_only_since: Option<Duration>,
}

impl SiteObserver {
    /// Returns what the meta schema does not say yet. `site` is empty if the job names one server.
    pub fn observe(&mut self, now: Duration, current: &ServerProbe, site: &SiteProbes, job: &JobName) -> Vec<SiteRecord> {
        let Some(fence) = current.own_fence(job) else {
            self.read_only_since = None;
            return Vec::new();
        };
        let is_standby = match current.mode {
            WriteMode::ReadOnly => {
                let since = *self.read_only_since.get_or_insert(now);
                fence.is_standby || now.saturating_sub(since) >= STANDBY_AFTER
            }
            // Only a change that the job has watched is an operator's decision. After an election or a restart, it is an accident.
            WriteMode::Open => fence.is_standby && self.read_only_since.is_none(),
            WriteMode::SuperReadOnly => fence.is_standby,
        };
        let mut records = Vec::new();
        if is_standby != fence.is_standby {
            records.push(SiteRecord::IsStandby(is_standby));
        } else if current.accepts_writes() {
            self.read_only_since = None;
        }
        if fence.allows_channels.is_none() {
            records.extend(current.has_started_channel().map(SiteRecord::AllowsChannels));
        }
        let standbys = site
            .answered
            .iter()
            .filter(|server| server.server_uuid != current.server_uuid);
        let is_filtered = |server: &ServerProbe| {
            server.has_filters() || standbys.clone().any(|relay| relay.has_filters() && server.follows(relay))
        };
        let filtering = standbys
            .clone()
            .filter(|server| is_filtered(server) && !server.has_filtered(job));
        records.extend(filtering.map(|server| SiteRecord::Filtered(server.server_uuid.clone())));
        records
    }
}
