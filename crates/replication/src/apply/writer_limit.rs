//! The limit on a job's parallel connections after the target has refused one (docs/algorithms/fenced-commit.md#concurrency).
//!
//! Fed by `peer_mysql::sink::writer::writer_pool`. The limit expires, because the shortage may be brief. Pure: the caller passes a
//! monotonic time.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::backoff::Backoff;
use crate::stream::lag::as_ms;

/// Connections that are left for index builds, schema changes and other jobs.
const SPARE_CONNECTIONS: usize = 2;
const RETRY: Backoff = Backoff::doubling(Duration::from_secs(10), Duration::from_secs(300));

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterLimit {
    pub connections: usize,
    /// Time until the job tries more connections again.
    pub retry_in_ms: u64,
}

#[derive(Debug, Default)]
pub struct ConnectionRefusals {
    last: Option<Refusal>,
}

#[derive(Clone, Copy, Debug)]
struct Refusal {
    connections: usize,
    at: Duration,
    delay: Duration,
}

impl ConnectionRefusals {
    /// Records that the target refused a connection while `in_use` others were executing transactions. Returns the new limit.
    pub fn record(&mut self, now: Duration, in_use: usize) -> usize {
        let connections = in_use.saturating_sub(SPARE_CONNECTIONS).max(1);
        let recent = self.last.filter(|last| now < last.at + last.delay + RETRY.max);
        self.last = Some(Refusal {
            connections,
            at: now,
            delay: recent.map_or(RETRY.min, |last| RETRY.after(last.delay)),
        });
        connections
    }

    /// Returns the limit that is in force at `now`.
    pub fn limit(&self, now: Duration) -> Option<WriterLimit> {
        let last = self.last?;
        Some(WriterLimit {
            connections: last.connections,
            retry_in_ms: as_ms((last.at + last.delay).checked_sub(now)?),
        })
    }

    /// Returns how many idle connections may stay open while other work needs new ones.
    pub fn idle_max(&self) -> usize {
        self.last
            .map_or(SPARE_CONNECTIONS, |last| last.connections.min(SPARE_CONNECTIONS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_expires_and_lasts_longer_while_refusals_recur() {
        let mut refusals = ConnectionRefusals::default();
        for (at_s, in_use, connections, lasts_s) in [(0, 2, 1, 10), (11, 6, 4, 20), (32, 1, 1, 40), (1000, 1, 1, 10)] {
            let now = Duration::from_secs(at_s);
            assert_eq!(refusals.limit(now), None, "at {at_s} s");
            refusals.record(now, in_use);
            let expected = WriterLimit {
                connections,
                retry_in_ms: lasts_s * 1000,
            };
            assert_eq!(refusals.limit(now), Some(expected), "at {at_s} s");
        }
    }
}
