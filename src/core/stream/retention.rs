//! How long a source will keep the binlog that a job which is behind still needs (docs/failover.md#purged-binlogs).

use serde::{Deserialize, Serialize};

use crate::core::redactable::Redactable;
use crate::core::stream::gtid_set::GtidSet;

/// The time left is warned of when it is below ten times the lag, within these bounds. A server that keeps one day then causes no warning at every pause.
pub(crate) const WARNING_MS: (u64, u64) = (3 * 3_600_000, 24 * 3_600_000);

/// What a server says of its binlog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BinlogExtent {
    pub server_uuid: String,
    /// `gtid_executed`.
    pub executed: GtidSet,
    /// `gtid_purged`.
    pub purged: GtidSet,
    /// After how long the server purges a file by itself; `None` if it never does.
    pub expire_ms: Option<u64>,
}

impl BinlogExtent {
    /// Returns in how many milliseconds the first transaction that is not in `applied` may be purged: 0 if it is, `None` if nothing threatens it. It was
    /// written `lag_ms` ago.
    ///
    /// A server on which a script or a size limit purges keeps about as many transactions as it has now. Those that the job has passed go first, at
    /// the rate at which new ones have come since.
    pub(crate) fn time_left_ms(&self, applied: &GtidSet, lag_ms: u64) -> Option<u64> {
        if !self.purged.is_subset_of(applied) {
            return Some(0);
        }
        let (passed, pending) = (
            applied.subtract(&self.purged).count(),
            self.executed.subtract(applied).count(),
        );
        let by_rate = passed.saturating_mul(lag_ms).checked_div(pending)?;
        let by_age = self.expire_ms.map(|expire| expire.saturating_sub(lag_ms));
        by_age
            .into_iter()
            .chain((!self.purged.is_empty()).then_some(by_rate))
            .min()
            .map(|left| left.max(1))
    }
}

/// What `peer status` says of the binlog that a job needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogReport {
    /// See [`BinlogExtent::time_left_ms`]; it is measured once a minute while the job is behind. What the relay log has counts as applied.
    pub time_left_ms: Option<u64>,
    /// Whether a missing time means that nothing threatens the binlog. Only the peer that watches it knows.
    #[serde(skip)]
    pub is_measured: bool,
    /// Bytes of the relay log, and its limit; `None` if the job has none.
    pub relay_bytes: Option<(u64, u64)>,
    /// Why the relay log does not follow the source; `None` if it does.
    pub relay_fault: Option<Redactable>,
}

impl BinlogReport {
    /// Notes the result of a measurement.
    pub fn set_time_left(&mut self, time_left_ms: Option<u64>) {
        (self.time_left_ms, self.is_measured) = (time_left_ms, true);
    }

    /// Whether it has nothing to tell an operator.
    pub fn is_empty(&self) -> bool {
        self.time_left_ms.is_none() && self.relay_bytes.is_none() && self.relay_fault.is_none()
    }

    /// Returns the time that is left if an operator should act; `None` if not.
    pub fn warning_ms(&self, lag_ms: u64) -> Option<u64> {
        self.time_left_ms
            .filter(|left| *left < lag_ms.saturating_mul(10).clamp(WARNING_MS.0, WARNING_MS.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_the_shorter_of_what_age_and_rate_allow() {
        let up_to = |last: u64| GtidSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")).unwrap_or_default();
        let left = |purged, applied| {
            BinlogExtent {
                executed: up_to(1000),
                purged: up_to(purged),
                expire_ms: Some(5000),
                ..BinlogExtent::default()
            }
            .time_left_ms(&up_to(applied), 1000)
        };
        assert_eq!(
            [left(0, 500), left(700, 900), left(901, 900), left(700, 1000)],
            [Some(4000), Some(2000), Some(0), None]
        );
    }
}
