//! Decides the flags in a job's row of `fence_server`, from what an operator does with the target while the job writes there.

use std::time::Duration;

use crate::ids::JobName;
use crate::topology::probe::{ServerProbe, WriteMode};

/// A target that stays read-only for this long is a standby. A switchover keeps its old primary read-only for a shorter time.
const STANDBY_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceFlag {
    IsStandby(bool),
    AllowsChannels(bool),
}

/// Lasts as long as one connection to the target.
#[derive(Debug, Default)]
pub struct FlagObserver {
    read_only_since: Option<Duration>,
}

impl FlagObserver {
    /// Returns the flags that must change.
    pub fn observe(&mut self, now: Duration, current: &ServerProbe, job: &JobName) -> Vec<FenceFlag> {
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
        let mut flags = Vec::new();
        if is_standby != fence.is_standby {
            flags.push(FenceFlag::IsStandby(is_standby));
        } else if current.accepts_writes() {
            self.read_only_since = None;
        }
        if fence.allows_channels.is_none() {
            flags.extend(current.has_started_channel().map(FenceFlag::AllowsChannels));
        }
        flags
    }
}
