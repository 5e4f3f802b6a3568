//! Owns one running flow on behalf of its actor: cancels it, aborts it if cancellation takes too long, and reports how it ended.
//!
//! A panic in the flow is treated as a retryable failure, because bad input must stop only the task, never the peer.

use std::future::Future;
use std::time::Duration;

use peer_flow::error::FlowError;
use peer_replication::diagnostic::redactable::Redactable;
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

/// How long a cancelled flow may take to finish its current commit and release the fence.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to a running flow. Dropping it aborts the flow.
pub(crate) struct FlowGuard {
    stop: CancellationToken,
    tasks: [AbortHandle; 2],
}

impl FlowGuard {
    /// Starts `flow` and calls `ended` once with its result, also after a panic.
    pub(crate) fn start<F>(stop: CancellationToken, flow: F, ended: impl FnOnce(Result<(), FlowError>) + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), FlowError>> + Send + 'static,
    {
        let flow = tokio::spawn(flow);
        let flow_abort = flow.abort_handle();
        let token = stop.clone();
        let watcher = tokio::spawn(async move {
            let abort = flow.abort_handle();
            let lingered = async {
                token.cancelled().await;
                tokio::time::sleep(STOP_TIMEOUT).await;
            };
            tokio::pin!(flow);
            let joined = tokio::select! {
                joined = &mut flow => joined,
                () = lingered => {
                    abort.abort();
                    flow.await
                }
            };
            ended(joined.unwrap_or_else(|error| {
                Err(FlowError::Died(
                    // Mark the panic message as sensitive, because it may contain row data.
                    Redactable::sensitive(error.to_string()),
                ))
            }));
        });
        Self {
            stop,
            tasks: [flow_abort, watcher.abort_handle()],
        }
    }

    /// Asks the flow to stop gracefully. The `ended` callback runs within [`STOP_TIMEOUT`].
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }
}

impl Drop for FlowGuard {
    fn drop(&mut self) {
        self.stop.cancel();
        for task in &self.tasks {
            task.abort();
        }
    }
}
