//! Adds a timeout and error context to calls into the client library.
//!
//! Shared by `cluster` and `producer`.

use std::time::Duration;

use krafka::KrafkaError;
use tokio::time::timeout;

use crate::client::error::ClientError;

/// Timeout for a call including its retries, long enough for three requests.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for cleanup (an estimate). It can be short, because the broker eventually cleans up by itself.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial retry delay: roughly the time that a broker needs to complete the previous transaction.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(10);

pub(super) fn with_topic(topic: &str, error: KrafkaError) -> KrafkaError {
    match error {
        KrafkaError::Broker { code, message } => KrafkaError::broker(code, format!("topic `{topic}`: {message}")),
        other => other,
    }
}

pub(super) async fn call<T>(
    action: &str,
    limit: Duration,
    work: impl Future<Output = krafka::Result<T>>,
) -> Result<T, ClientError> {
    within(limit, work).await.map_err(|error| ClientError::new(action, &error))
}

pub(super) async fn within<T>(limit: Duration, work: impl Future<Output = krafka::Result<T>>) -> krafka::Result<T> {
    let outcome = timeout(limit, work).await;
    outcome.map_err(|_| KrafkaError::timeout(format!("the request did not complete within {} s", limit.as_secs())))?
}
