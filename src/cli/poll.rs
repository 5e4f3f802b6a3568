//! The polling loop of the commands that follow a job, a comparison or a cutover.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::commands::error::CommandError;

/// Runs `step` until it breaks, with `interval` in between. Transient errors, as during a restart, are ignored until no step has
/// succeeded for `outage_max`.
///
/// # Errors
/// The first error of `step` that is not ignored.
pub(crate) async fn poll<T>(
    interval: Duration,
    outage_max: Duration,
    mut step: impl AsyncFnMut() -> Result<ControlFlow<T>, CommandError>,
) -> Result<T, CommandError> {
    let mut succeeded_at = Instant::now();
    loop {
        match step().await {
            Ok(ControlFlow::Break(outcome)) => return Ok(outcome),
            Ok(ControlFlow::Continue(())) => succeeded_at = Instant::now(),
            Err(error) if error.kind.is_transient() && succeeded_at.elapsed() < outage_max => {}
            Err(error) => return Err(error),
        }
        sleep(interval).await;
    }
}

/// Returns `None` if the user presses Ctrl-C before `work` ends.
pub(crate) async fn until_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => None,
        outcome = work => Some(outcome),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_transient_errors_are_retried_until_the_outage_limit() {
        for (error, seconds) in [
            (CommandError::not_ready("peer", "starting"), 5),
            (CommandError::unknown_peer("a"), 0),
        ] {
            let began = Instant::now();
            let outcome = poll::<()>(Duration::from_secs(1), Duration::from_secs(5), async || Err(error.clone())).await;
            assert!(outcome.is_err());
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }
}
