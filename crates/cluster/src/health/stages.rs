//! The backlog of each stage of a running job, and which stage is the bottleneck
//! (docs/monitoring/web-page.md#finding-the-bottleneck).
//!
//! Computed by `peer status` from the reports of both tasks. The reports are up to a second apart, so the counts are approximate.

use peer_replication::job::{SinkPhase, SinkStatus, SourceStatus};
use peer_replication::link::WaitTime;
use peer_replication::stream::{BEHIND_MS, TransactionSet};
use serde::{Deserialize, Serialize};

/// A stage counts as a bottleneck if changes wait for it at least this percentage of the time.
const MOSTLY_PERCENT: u8 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    Source,
    /// The job's rate limit, or the rate limit between its sites.
    RateLimit,
    /// The network between the two peers.
    Link,
    Target,
    /// The target, because the rows that it changes are not in its buffer pool.
    TargetDisk,
}

impl Bottleneck {
    pub fn text(self) -> &'static str {
        match self {
            Self::Source => "reading the source",
            Self::RateLimit => "the rate limit",
            Self::Link => "the network between the peers",
            Self::Target => "writing to the target",
            Self::TargetDisk => "the target's disk",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageBacklog {
    /// Number of source transactions that have passed the previous stage but not this one; `None` for a source without GTIDs.
    pub transactions: Option<u64>,
    /// Bytes in the stage's queue, including copied rows; `None` if the stage has no queue.
    pub bytes: Option<u64>,
    /// Percentage of the last few seconds in which changes waited for this stage; `None` if not measured.
    pub wait_percent: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStages {
    /// Changes that are committed on the source but not read yet.
    pub read: StageBacklog,
    /// Changes that have been read but not yet received by the sink task.
    pub send: StageBacklog,
    /// Changes that have been received but not yet committed on the target.
    pub apply: StageBacklog,
    /// The slowest stage; `None` if the job keeps up with the source.
    pub slowest: Option<Bottleneck>,
}

impl JobStages {
    /// Computes the backlogs from both tasks' reports. Returns `None` if the sink is starting or blocked.
    pub fn new(source: &SourceStatus, sink: &SinkStatus) -> Option<Self> {
        if sink.phase == SinkPhase::Starting || sink.reason.is_some() {
            return None;
        }
        let parse = |text: &str| TransactionSet::parse(text).ok();
        let received = parse(&sink.received)?;
        let mut read = parse(&source.read)?;
        // The source task's report may be older than the sink's, so count everything received as read.
        read.union(&received);
        let sending = source.waits.rate.percent.zip(source.waits.link.percent);
        let mut stages = Self {
            read: StageBacklog {
                transactions: parse(&sink.read)?.subtract(&read).transactions(),
                bytes: None,
                wait_percent: None,
            },
            send: StageBacklog {
                transactions: read.subtract(&received).transactions(),
                bytes: Some(source.waits.queue_bytes),
                wait_percent: sending.map(|(rate, link)| rate.saturating_add(link).min(100)),
            },
            apply: StageBacklog {
                transactions: received.subtract(&parse(&sink.applied)?).transactions(),
                bytes: Some(sink.queue_bytes),
                wait_percent: sink.target_wait.percent,
            },
            slowest: None,
        };
        let is_behind = sink.phase == SinkPhase::Copying || sink.lag_ms >= Some(BEHIND_MS);
        stages.slowest = (is_behind && sending.is_some()).then(|| stages.bottleneck(source, sink));
        Some(stages)
    }

    /// Returns the slowest stage. Back-pressure fills all queues upstream of a slow stage, so the cause is the last stage with
    /// long waits.
    fn bottleneck(&self, source: &SourceStatus, sink: &SinkStatus) -> Bottleneck {
        let is_long = |wait: WaitTime| wait.percent >= Some(MOSTLY_PERCENT);
        let read = self.read.transactions;
        let send = self.send.transactions;
        let apply = self.apply.transactions;
        let target = if sink.details.waits_for_disk {
            Bottleneck::TargetDisk
        } else {
            Bottleneck::Target
        };
        if is_long(sink.target_wait) {
            target
        } else if is_long(source.waits.rate) {
            Bottleneck::RateLimit
        } else if is_long(source.waits.link) || is_long(source.waits.credit) {
            Bottleneck::Link
        } else if sink.phase == SinkPhase::Copying {
            Bottleneck::Source
        } else if apply > read.max(send) {
            // No queue is full yet, so choose the stage with the largest backlog.
            target
        } else if send > read {
            Bottleneck::Link
        } else {
            Bottleneck::Source
        }
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::job::SenderWaitTimes;

    use super::*;

    /// `positions` holds the last transaction of the source, reader, receiver and target. `waits` holds the percentages of time
    /// spent waiting for the rate limit, link, credit and target.
    fn stages(lag_ms: u64, positions: [u64; 4], waits: [u8; 4]) -> JobStages {
        let [executed, read, received, applied] = positions.map(|last| format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}"));
        let [rate, link, credit, target_wait] = waits.map(|percent| WaitTime {
            total_ms: 0,
            percent: Some(percent),
        });
        let waits = SenderWaitTimes {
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
        JobStages::new(&source, &sink).expect("rows flow")
    }

    #[test]
    fn backlog_counts_each_transaction_once() {
        for (positions, expected) in [([100, 60, 50, 45], [40, 10, 5]), ([100, 30, 50, 45], [50, 0, 5])] {
            let JobStages { read, send, apply, .. } = stages(0, positions, [0; 4]);
            assert_eq!([read, send, apply].map(|stage| stage.transactions), expected.map(Some));
        }
    }

    #[test]
    fn slow_target_that_reads_from_its_disk_names_the_disk() {
        let mut sink = SinkStatus::default();
        sink.target_wait.percent = Some(100);
        sink.details.waits_for_disk = true;
        let stages = stages(BEHIND_MS, [900, 30, 20, 10], [0; 4]);
        assert_eq!(stages.bottleneck(&SourceStatus::default(), &sink), Bottleneck::TargetDisk);
    }

    #[test]
    fn bottleneck_is_chosen_by_wait_then_queue_length() {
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
