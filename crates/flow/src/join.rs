//! Propagates the panic of a spawned stage to the task that awaits it.

use tokio::task::{JoinError, JoinSet};

/// Returns the output of a task that was not aborted, or resumes its panic.
pub fn unwrap_join<T>(result: Result<T, JoinError>) -> T {
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Returns the result of the next task in a set, and propagates its panic. Waits forever if the set is empty.
pub async fn join_next<T: 'static>(set: &mut JoinSet<T>) -> T {
    match set.join_next().await {
        Some(Ok(result)) => result,
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Some(Err(_)) | None => std::future::pending().await,
    }
}
