//! Detects that this peer's own process was paused, starved of CPU or swapped out.
//!
//! `membership` starts this task, which has its own timer. The nomination guard reads the result, because a peer that wakes up
//! late sees all other peers as dead (docs/algorithms/ownership.md). A suspension that also stops the clock goes undetected. That
//! is harmless, because the other peers then do not appear to have been silent.

use std::time::Duration;

use peer_flow::timer::ticker;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_millis(500);
/// Minimum delay for a tick to count as late. It is below the 2 s delay at which a peer postpones nominations
/// (docs/algorithms/ownership.md), and above the estimated scheduling delays of a busy machine.
const LATE_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LateTicks {
    /// Number of late ticks since startup. Readers use it to detect a new late tick.
    pub times: u64,
    pub late_ms: u64,
}

/// Reports late ticks until cancelled.
pub(crate) async fn watch_lateness(report: watch::Sender<LateTicks>, cancel: CancellationToken) {
    let mut ticks = ticker(PERIOD);
    let mut last = Instant::now();
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let late = last.elapsed().saturating_sub(PERIOD);
        last = Instant::now();
        if late > LATE_MIN {
            let late_ms = u64::try_from(late.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(lag_ms = late_ms, "this peer's process was stalled or suspended");
            report.send_modify(|state| {
                *state = LateTicks {
                    times: state.times + 1,
                    late_ms,
                };
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn process_pause_is_reported_once_with_duration() {
        let (sender, mut receiver) = watch::channel(LateTicks::default());
        let cancel = CancellationToken::new();
        let task = tokio::spawn(watch_lateness(sender, cancel.clone()));
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(!receiver.has_changed().unwrap(), "in time");
        tokio::time::advance(Duration::from_secs(7)).await;
        receiver.changed().await.unwrap();
        let late = *receiver.borrow_and_update();
        assert_eq!(late.times, 1);
        assert!((6_000..=7_500).contains(&late.late_ms), "found {late:?}");
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(!receiver.has_changed().unwrap(), "in time again");
        cancel.cancel();
        task.await.unwrap();
    }
}
