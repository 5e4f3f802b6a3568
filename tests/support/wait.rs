//! Waits for a condition with a sentence that says what for; fails when time is up.

use std::time::{Duration, Instant};

use peer_replication::stream::TransactionSet;
use serde_json::Value;

/// By so much longer everything may take than on a machine that does nothing else: several tests run at a time.
const BUSY_MACHINE: u32 = 3;

/// The pause between two looks. Most of them start a process or open a session, so a long wait looks less often.
pub fn pause(start: Instant) -> Duration {
    (start.elapsed() / 10).clamp(Duration::from_millis(50), Duration::from_millis(250))
}

/// Polls `condition` until it gives a value.
pub fn until<T>(what: &str, limit: Duration, mut condition: impl FnMut() -> Option<T>) -> T {
    let (start, limit) = (Instant::now(), limit * BUSY_MACHINE);
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < limit, "waited {limit:?} for: {what}");
        std::thread::sleep(pause(start));
    }
}

/// The same for a condition that talks to a database.
pub async fn until_async<T, F>(what: &str, limit: Duration, mut condition: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let (start, limit) = (Instant::now(), limit * BUSY_MACHINE);
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(start.elapsed() < limit, "waited {limit:?} for: {what}");
        tokio::time::sleep(pause(start)).await;
    }
}

/// A job's status says that the target has `executed`: heard of it, and has caught up with what was heard of.
pub fn has_applied(status: &Value, executed: &TransactionSet) -> bool {
    let read = status["position"]["read"]
        .as_str()
        .and_then(|text| TransactionSet::parse(text).ok());
    status["caught_up"] == true && read.is_some_and(|read| executed.is_subset_of(&read))
}
