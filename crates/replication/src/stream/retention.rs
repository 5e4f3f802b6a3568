//! How much longer a source will keep the binlog that a lagging job still needs (docs/operations/binary-logs.md#purged-binlogs).

use serde::{Deserialize, Serialize};

use crate::diagnostic::redactable::Redactable;
use crate::stream::transaction_set::TransactionSet;

/// The lower and upper bounds of the warning threshold. A warning is raised when the time until the purge falls below ten
/// times the job's lag, clamped to these bounds. Scaling with the lag avoids a warning at every short pause on a server with
/// only one day of retention.
pub const WARNING_MS: (u64, u64) = (3 * 3_600_000, 24 * 3_600_000);

/// What a server reports about its binlog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BinlogExtent {
    pub server_uuid: String,
    /// `gtid_executed`.
    pub executed: TransactionSet,
    /// `gtid_purged`.
    pub purged: TransactionSet,
    /// The age at which the server purges a file automatically; `None` if it never does.
    pub expire_ms: Option<u64>,
}

impl BinlogExtent {
    /// Returns the milliseconds until the server may purge the first transaction that is not in `applied`, which was written
    /// `lag_ms` ago. Returns 0 if it is already purged, and `None` if it is not at risk.
    ///
    /// If a script or a size limit purges the logs, the server is assumed to keep about as many transactions as it has now.
    /// Old transactions are then purged as fast as new transactions arrive, starting with those that the job has already
    /// applied.
    pub fn time_left_ms(&self, applied: &TransactionSet, lag_ms: u64) -> Option<u64> {
        if !self.purged.is_subset_of(applied) {
            return Some(0);
        }
        let passed = applied.subtract(&self.purged);
        let pending = self.executed.subtract(applied);
        if pending.is_empty() {
            return None;
        }
        let counts = passed.transactions().zip(pending.transactions());
        let by_rate = counts.map(|(passed, pending)| passed.saturating_mul(lag_ms) / pending);
        let by_age = self.expire_ms.map(|expire| expire.saturating_sub(lag_ms));
        by_age
            .into_iter()
            .chain(by_rate.filter(|_| !self.purged.is_empty()))
            .min()
            .map(|left| left.max(1))
    }
}

/// What `peer status` says of the binlog that a job needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogReport {
    /// See [`BinlogExtent::time_left_ms`]. Measured once a minute while the job is behind. Transactions in the relay log count as
    /// applied.
    pub time_left_ms: Option<u64>,
    /// Whether a measurement exists. If so, a `time_left_ms` of `None` means that the binlog is not at risk. Only the peer
    /// that monitors the binlog knows this.
    #[serde(skip)]
    pub is_measured: bool,
    /// Bytes of the relay log, and its limit; `None` if the job has none.
    pub relay_bytes: Option<(u64, u64)>,
    /// Why the relay log has stopped following the source; `None` if it is working.
    pub relay_fault: Option<Redactable>,
}

impl BinlogReport {
    /// Notes the result of a measurement.
    pub fn set_time_left(&mut self, time_left_ms: Option<u64>) {
        (self.time_left_ms, self.is_measured) = (time_left_ms, true);
    }

    /// The time left as a metric: infinite if no purge threatens the job, and NaN before the first measurement.
    pub fn time_left_s(&self) -> f64 {
        match self.time_left_ms {
            Some(ms) => ms as f64 / 1000.0,
            None if self.is_measured => f64::INFINITY,
            None => f64::NAN,
        }
    }

    /// Whether there is nothing to report to an operator.
    pub fn is_empty(&self) -> bool {
        self.time_left_ms.is_none() && self.relay_bytes.is_none() && self.relay_fault.is_none()
    }

    /// Returns the remaining time if an operator should act, and `None` otherwise.
    pub fn warning_ms(&self, lag_ms: u64) -> Option<u64> {
        self.time_left_ms
            .filter(|left| *left < lag_ms.saturating_mul(10).clamp(WARNING_MS.0, WARNING_MS.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_is_minimum_of_age_and_rate_limits() {
        let up_to =
            |last: u64| TransactionSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")).unwrap_or_default();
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

    #[test]
    fn metric_distinguishes_unknown_from_unlimited_time() {
        let mut report = BinlogReport::default();
        assert!(report.time_left_s().is_nan());
        report.set_time_left(None);
        assert!(report.time_left_s().is_infinite());
        report.set_time_left(Some(1_500));
        assert_eq!(report.time_left_s(), 1.5);
    }
}
