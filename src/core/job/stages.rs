//! What waits in front of each stage of a running job, and which stage is the bottleneck (docs/page.md#the-bottleneck).
//!
//! Worked out by `peer status` from the reports of both tasks. They are up to a second apart, so the counts are not exact.

use serde::{Deserialize, Serialize};

use crate::core::job::status::{SinkPhase, SinkStatus, SourceStatus};
use crate::core::link::wait_clock::WaitTime;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::lag::BEHIND_MS;

/// A stage that is waited for during this share of the time holds the others back.
const MOSTLY_PERCENT: u8 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    Source,
    /// The job's rate limit, or the one between its sites.
    RateLimit,
    /// The network between the two peers.
    Link,
    Target,
}

impl Bottleneck {
    pub fn text(self) -> &'static str {
        match self {
            Self::Source => "reading the source",
            Self::RateLimit => "the rate limit",
            Self::Link => "the network between the peers",
            Self::Target => "writing to the target",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageBacklog {
    /// Source transactions that have passed the stage before it, and not this one.
    pub transactions: u64,
    /// Bytes in its queue, the copy included; `None` if it has no queue.
    pub bytes: Option<u64>,
    /// Share of the last seconds in which changes had to wait for it; `None` if that is not measured.
    pub wait_percent: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStages {
    /// Committed on the source and not read yet.
    pub read: StageBacklog,
    /// Read and not received by the sink task yet.
    pub send: StageBacklog,
    /// Received and not committed on the target yet.
    pub apply: StageBacklog,
    /// `None` if the job keeps up.
    pub slowest: Option<Bottleneck>,
}

impl JobStages {
    /// `None` if no rows can flow between the two tasks.
    pub fn of(source: &SourceStatus, sink: &SinkStatus) -> Option<Self> {
        if sink.phase == SinkPhase::Starting || sink.reason.is_some() {
            return None;
        }
        let parse = |text: &str| GtidSet::parse(text).ok();
        let (received, mut read) = (parse(&sink.received)?, parse(&source.read)?);
        // The source task's report may be the older one.
        read.union(&received);
        let sending = source.waits.rate.percent.zip(source.waits.link.percent);
        let mut stages = Self {
            read: StageBacklog {
                transactions: parse(&sink.read)?.subtract(&read).count(),
                bytes: None,
                wait_percent: None,
            },
            send: StageBacklog {
                transactions: read.subtract(&received).count(),
                bytes: Some(source.waits.queue_bytes),
                wait_percent: sending.map(|(rate, link)| rate.saturating_add(link).min(100)),
            },
            apply: StageBacklog {
                transactions: received.subtract(&parse(&sink.applied)?).count(),
                bytes: Some(sink.queue_bytes),
                wait_percent: sink.target_wait.percent,
            },
            slowest: None,
        };
        let is_behind = sink.phase == SinkPhase::Copying || sink.lag_ms >= Some(BEHIND_MS);
        stages.slowest = (is_behind && sending.is_some()).then(|| stages.bottleneck(source, sink));
        Some(stages)
    }

    /// Back-pressure fills all queues in front of a slow stage, so the last stage that is waited for is the cause.
    fn bottleneck(&self, source: &SourceStatus, sink: &SinkStatus) -> Bottleneck {
        let is_long = |wait: WaitTime| wait.percent >= Some(MOSTLY_PERCENT);
        let (read, send, apply) = (self.read.transactions, self.send.transactions, self.apply.transactions);
        match () {
            () if is_long(sink.target_wait) => Bottleneck::Target,
            () if is_long(source.waits.rate) => Bottleneck::RateLimit,
            () if is_long(source.waits.link) || is_long(source.waits.credit) => Bottleneck::Link,
            () if sink.phase == SinkPhase::Copying => Bottleneck::Source,
            // No queue is full yet.
            () if apply > read.max(send) => Bottleneck::Target,
            () if send > read => Bottleneck::Link,
            () => Bottleneck::Source,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::job::status::SenderWaits;

    /// `positions` are those of the source, the reader, the receiver and the target; `waits` are for rate, link, credit and target.
    fn stages(lag_ms: u64, positions: [u64; 4], waits: [u8; 4]) -> JobStages {
        let [executed, read, received, applied] = positions.map(|last| format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}"));
        let [rate, link, credit, target_wait] = waits.map(|percent| WaitTime {
            total_ms: 0,
            percent: Some(percent),
        });
        let waits = SenderWaits {
            queue_bytes: 0,
            credit,
            rate,
            link,
        };
        let source = SourceStatus {
            read,
            waits,
            ..SourceStatus::default()
        };
        let sink = SinkStatus {
            phase: SinkPhase::Streaming,
            lag_ms: Some(lag_ms),
            read: executed,
            received,
            applied,
            target_wait,
            ..SinkStatus::default()
        };
        JobStages::of(&source, &sink).expect("rows flow")
    }

    #[test]
    fn a_transaction_waits_in_front_of_one_stage_even_if_the_reports_differ_in_age() {
        for (positions, expected) in [([100, 60, 50, 45], [40, 10, 5]), ([100, 30, 50, 45], [50, 0, 5])] {
            let JobStages { read, send, apply, .. } = stages(0, positions, [0; 4]);
            assert_eq!([read, send, apply].map(|stage| stage.transactions), expected);
        }
    }

    #[test]
    fn the_bottleneck_is_the_last_stage_that_is_waited_for_or_else_the_longest_queue() {
        for (positions, waits, expected) in [
            ([900, 30, 20, 10], [0, 40, 60, 100], Bottleneck::Target),
            ([900, 30, 20, 10], [95, 0, 0, 10], Bottleneck::RateLimit),
            ([900, 30, 20, 10], [0, 90, 0, 10], Bottleneck::Link),
            ([900, 30, 20, 10], [0, 0, 90, 10], Bottleneck::Link),
            ([900, 30, 20, 10], [0; 4], Bottleneck::Source),
            ([900, 890, 20, 10], [0; 4], Bottleneck::Link),
            ([900, 890, 880, 10], [0; 4], Bottleneck::Target),
        ] {
            assert_eq!(
                stages(BEHIND_MS, positions, waits).slowest,
                Some(expected),
                "{positions:?} {waits:?}"
            );
            assert_eq!(stages(BEHIND_MS - 1, positions, waits).slowest, None);
        }
    }
}
