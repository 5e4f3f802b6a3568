//! Measures what a sender waits for, and for how long.
//!
//! `actors::source::sender` writes it. The source task's publisher reads it every second, even while the sender is stalled.

use parking_lot::Mutex;
use peer_replication::job::SenderWaitTimes;
use peer_replication::link::WaitClock;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug)]
pub enum WaitReason {
    /// The sink has not granted enough credit.
    Credit,
    Rate,
    /// The connection cannot accept more data.
    Link,
}

/// One wait clock for each [`WaitReason`], in declaration order.
#[derive(Debug)]
pub struct SenderMeter {
    started_at: Instant,
    clocks: Mutex<[WaitClock; 3]>,
}

impl Default for SenderMeter {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            clocks: Mutex::default(),
        }
    }
}

impl SenderMeter {
    /// Awaits `wait` and records how long it took. If the future is cancelled, the clock keeps running, which is harmless because
    /// the task is then ending.
    pub async fn timed<T>(&self, obstacle: WaitReason, wait: impl Future<Output = T>) -> T {
        let set = |is_waiting| self.clocks.lock()[obstacle as usize].set(self.started_at.elapsed(), is_waiting);
        set(true);
        let done = wait.await;
        set(false);
        done
    }

    /// Reads the clocks. `queue_bytes` is the size of the sender's backlog.
    pub fn read(&self, queue_bytes: u64) -> SenderWaitTimes {
        let [credit, rate, link] = self
            .clocks
            .lock()
            .each_mut()
            .map(|clock| clock.read(self.started_at.elapsed()));
        SenderWaitTimes {
            queue_bytes,
            credit,
            rate,
            link,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use peer_flow::metrics::Metrics;
    use peer_flow::source::SenderWaitSeries;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_wait_is_counted_in_its_metric() {
        let meter = SenderMeter::default();
        let (recorder, rendered) = Metrics::detached();
        let mut series = metrics::with_local_recorder(&recorder, || SenderWaitSeries::new("t"));
        for (obstacle, ms) in [
            (WaitReason::Credit, 600),
            (WaitReason::Rate, 2000),
            (WaitReason::Link, 3000),
            (WaitReason::Credit, 600),
        ] {
            meter.timed(obstacle, tokio::time::sleep(Duration::from_millis(ms))).await;
            series.update(meter.read(77));
        }
        let text = rendered.render();
        for line in [
            "peer_sender_credit_wait_seconds_total{task=\"t\"} 1\n",
            "peer_sender_rate_wait_seconds_total{task=\"t\"} 2\n",
            "peer_sender_link_wait_seconds_total{task=\"t\"} 3\n",
            "peer_sender_queue_bytes{task=\"t\"} 77\n",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }
}
