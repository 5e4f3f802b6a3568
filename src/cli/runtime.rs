//! The runtime of a command that waits: one thread, for the few things that a command does beside its questions.

use tokio::runtime::{Builder, Runtime};

use crate::commands::error::CommandError;

/// Starts it.
///
/// # Errors
/// The system gives no more timers or sockets.
pub(crate) fn command_runtime() -> Result<Runtime, CommandError> {
    Builder::new_current_thread().enable_all().build().map_err(|error| {
        CommandError::local(
            "this process",
            &error.to_string(),
            "a timer, sockets and signals",
            "see the system's limits",
        )
    })
}
