//! Gives a call of the client library a time limit, and its error a context.
//!
//! Shared by `cluster` and `producer`.

use std::time::Duration;

use krafka::KrafkaError;
use tokio::time::timeout;

use crate::kafka::client::error::ClientError;

/// The time for a call with its retries: three requests.
pub(super) const CALL_TIME_MAX: Duration = Duration::from_secs(30);
/// The time for tidying up, which the broker otherwise does later by itself (a guess).
pub(super) const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
/// The first pause before a retry: about the time in which a broker completes the transaction before.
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
    outcome.map_err(|_| KrafkaError::timeout(format!("it was not done within {} s", limit.as_secs())))?
}
