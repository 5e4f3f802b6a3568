//! The one way in which a test waits for a condition.
//!
//! A wait has no time limit of its own, because a busy machine can exceed any limit that suits an idle one. It gives up when nothing
//! has advanced for `STALL_MAX`, or at the `deadline`. A promise about time is measured with `control_clock` instead.

use std::fmt::Display;
use std::time::{Duration, Instant};

use peer_replication::stream::TransactionSet;
use serde_json::Value;

/// The longest time without progress. It is three times the longest timeout of a call to a server.
pub const STALL_MAX: Duration = Duration::from_secs(180);
const DEADLINE: Duration = Duration::from_secs(600);

/// Returns the longest time that any wait may take. `PEER_TEST_DEADLINE` replaces it, in seconds.
pub fn deadline() -> Duration {
    std::env::var("PEER_TEST_DEADLINE").map_or(DEADLINE, |seconds| {
        Duration::from_secs(seconds.parse().expect("PEER_TEST_DEADLINE is a number of seconds"))
    })
}

/// What a condition has seen while it does not hold.
#[derive(Debug)]
pub struct Pending {
    /// Changes whenever something advances. `None` if the condition cannot tell, so that only the deadline applies.
    progress: Option<String>,
    /// Printed when the wait gives up.
    report: String,
}

impl Pending {
    /// Any change of `seen` counts as progress.
    pub fn seen(seen: impl Display) -> Self {
        Self {
            progress: Some(seen.to_string()),
            report: seen.to_string(),
        }
    }

    /// The progress of a job. Its lag, rates and retries do not count, because they also change while it is stuck.
    pub fn job(status: &Value) -> Self {
        const PROGRESS: [&str; 7] = [
            "/state",
            "/sink/epoch",
            "/source/peer",
            "/position/applied",
            "/copy/rows",
            "/totals/rows",
            "/transaction/rows",
        ];
        Self {
            progress: Some(format!("{:?}", PROGRESS.map(|field| status.pointer(field)))),
            report: format!("{status:#}"),
        }
    }

    /// Combines two observations. A change of either counts as progress.
    pub fn and(self, other: Self) -> Self {
        Self {
            progress: self.progress.zip(other.progress).map(|(own, other)| own + &other),
            report: format!("{}\n{}", self.report, other.report),
        }
    }
}

/// The result of a condition: an `Option`, or a `Result` if the condition can show its progress.
pub trait Observation {
    type Value;

    fn into_result(self) -> Result<Self::Value, Pending>;
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, Pending> {
        self.ok_or(Pending {
            progress: None,
            report: String::new(),
        })
    }
}

impl<T> Observation for Result<T, Pending> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}

/// Polls `condition` until it gives a value, and panics if the wait gives up.
#[track_caller]
pub fn until<O: Observation>(what: &str, condition: impl FnMut() -> O) -> O::Value {
    match try_until(what, condition) {
        Ok(value) => value,
        Err(report) => panic!("{report}"),
    }
}

/// The same for a suite that goes on after a failure. The error says what was last seen.
pub fn try_until<O: Observation>(what: &str, mut condition: impl FnMut() -> O) -> Result<O::Value, String> {
    let mut wait = Wait::new(what, deadline());
    loop {
        match condition().into_result() {
            Ok(value) => return Ok(value),
            Err(pending) => std::thread::sleep(wait.next_pause(wait.start.elapsed(), pending)?),
        }
    }
}

/// The same as `until` for an asynchronous condition.
pub async fn until_async<O: Observation>(what: &str, mut condition: impl AsyncFnMut() -> O) -> O::Value {
    let mut wait = Wait::new(what, deadline());
    loop {
        let pause = match condition().await.into_result() {
            Ok(value) => return value,
            Err(pending) => wait.next_pause(wait.start.elapsed(), pending),
        };
        tokio::time::sleep(pause.unwrap_or_else(|report| panic!("{report}"))).await;
    }
}

/// Awaits an event that needs no polling, such as a message, and panics at the deadline.
pub async fn until_ready<T>(what: &str, event: impl Future<Output = T>) -> T {
    let outcome = tokio::time::timeout(deadline(), event).await;
    outcome.unwrap_or_else(|_| panic!("waited {:?} for: {what}", deadline()))
}

/// Decides when a wait gives up.
struct Wait<'a> {
    what: &'a str,
    start: Instant,
    deadline: Duration,
    progress: Option<String>,
    /// When `progress` last changed, since `start`.
    advanced_at: Duration,
}

impl<'a> Wait<'a> {
    fn new(what: &'a str, deadline: Duration) -> Self {
        Self {
            what,
            start: Instant::now(),
            deadline,
            progress: None,
            advanced_at: Duration::ZERO,
        }
    }

    /// Returns the pause before the next poll, or the reason to give up.
    fn next_pause(&mut self, elapsed: Duration, pending: Pending) -> Result<Duration, String> {
        let Pending { progress, report } = pending;
        if progress.is_none() || progress != self.progress {
            self.progress = progress;
            self.advanced_at = elapsed;
        }
        if elapsed - self.advanced_at >= STALL_MAX {
            return Err(format!(
                "nothing advanced in {STALL_MAX:?} of waiting for: {}\n{report}",
                self.what
            ));
        }
        if elapsed >= self.deadline {
            return Err(format!("waited {:?} for: {}\n{report}", self.deadline, self.what));
        }
        // Most polls start a process or open a session, so a long wait polls less often.
        Ok((elapsed / 10).clamp(Duration::from_millis(25), Duration::from_millis(250)))
    }
}

/// A job's status says that the target has `executed`: heard of it, and has caught up with what was heard of.
pub fn has_applied(status: &Value, executed: &TransactionSet) -> bool {
    let read = status["position"]["read"]
        .as_str()
        .and_then(|text| TransactionSet::parse(text).ok());
    status["caught_up"] == true && read.is_some_and(|read| executed.is_subset_of(&read))
}

#[test]
fn wait_gives_up_when_only_the_lag_of_a_job_changes() {
    let job = |lag_ms: u64| Pending::job(&serde_json::json!({"state": "streaming", "lag_ms": lag_ms}));
    let mut wait = Wait::new("the row", DEADLINE);
    assert!(wait.next_pause(Duration::ZERO, job(1)).is_ok());
    assert!(wait.next_pause(STALL_MAX / 2, job(2)).is_ok());
    let report = wait.next_pause(STALL_MAX, job(3)).unwrap_err();
    assert!(report.contains("the row") && report.contains("\"lag_ms\": 3"), "{report}");
}

#[test]
fn wait_that_advances_lasts_until_the_deadline() {
    let mut wait = Wait::new("the row", DEADLINE);
    for seconds in 0..DEADLINE.as_secs() {
        let rows = seconds / (STALL_MAX.as_secs() - 1);
        assert!(wait.next_pause(Duration::from_secs(seconds), Pending::seen(rows)).is_ok());
    }
    assert!(wait.next_pause(DEADLINE, Pending::seen("more")).is_err());
}

#[test]
fn wait_that_cannot_see_progress_lasts_until_the_deadline() {
    let nothing = || None::<()>.into_result().unwrap_err();
    let mut wait = Wait::new("the row", DEADLINE);
    assert!(wait.next_pause(Duration::ZERO, nothing()).is_ok());
    assert!(wait.next_pause(STALL_MAX * 2, nothing()).is_ok());
    assert!(wait.next_pause(DEADLINE, nothing()).is_err());
}
