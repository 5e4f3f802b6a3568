//! Measures a promise about time against a control in the same run.
//!
//! The control is a thread that sleeps in short steps, and the clock counts those steps. On an idle machine, it keeps the real time.
//! On a busy or frozen one, it loses the time that the thread waits for a processor, as the timers of a peer do.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::wait::until_ready;

const STEP: Duration = Duration::from_millis(10);

pub struct ControlClock {
    steps: Arc<AtomicU32>,
}

impl ControlClock {
    pub fn start() -> Self {
        let steps = Arc::new(AtomicU32::new(0));
        let counter = Arc::downgrade(&steps);
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(STEP);
                let Some(steps) = counter.upgrade() else { break };
                steps.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { steps }
    }

    pub fn elapsed(&self) -> Duration {
        STEP * self.steps.load(Ordering::Relaxed)
    }

    #[track_caller]
    pub fn assert_within(&self, limit: Duration, what: &str) {
        let elapsed = self.elapsed();
        assert!(elapsed < limit, "{what}: took {elapsed:?}, expected less than {limit:?}");
    }
}

/// Awaits an event that is promised within `limit`.
pub async fn within<T>(limit: Duration, what: &str, event: impl Future<Output = T>) -> T {
    let clock = ControlClock::start();
    let value = until_ready(what, event).await;
    clock.assert_within(limit, what);
    value
}
