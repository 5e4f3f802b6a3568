//! Propagates the panic of a spawned stage to the task that awaits it.

use tokio::task::JoinError;

/// Returns the output of a task that was not aborted, or resumes its panic.
pub(crate) fn unwrap_join<T>(result: Result<T, JoinError>) -> T {
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
