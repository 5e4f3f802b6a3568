//! The heartbeat from which the sink measures its lag. It carries the result of the latest poll of the source server, and
//! bypasses all queued items.
//!
//! Fed by `peer_mysql::stages::source_watch` and the interleave stage; feeds `actors::source::sender`.

use peer_flow::source::SourceHeartbeat;
use peer_replication::stream::TransactionSet;
use peer_replication::wire::Json;
use tokio::sync::watch;

use crate::transport::message::SourceToSink;

/// Supplies the sender with the latest heartbeat.
#[derive(Clone, Debug)]
pub struct LatestHeartbeat {
    answers: watch::Receiver<SourceHeartbeat>,
    prepared: watch::Receiver<TransactionSet>,
}

impl LatestHeartbeat {
    /// Creates heartbeats from the source's `answers`. Prepared XA transactions are excluded from the executed set. Their rows
    /// are not visible on the source yet, so they must not count as lag.
    pub const fn new(answers: watch::Receiver<SourceHeartbeat>, prepared: watch::Receiver<TransactionSet>) -> Self {
        Self { answers, prepared }
    }

    /// Waits for a new heartbeat and returns it, skipping outdated ones. If polling of the source has stopped, this never
    /// returns, and the error arrives through the item channel. Cancel-safe.
    pub async fn next(&mut self) -> SourceToSink {
        if self.answers.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let answer = self.answers.borrow_and_update().clone();
        SourceToSink::Heartbeat {
            executed: answer.executed.subtract(&self.prepared.borrow()).to_string(),
            source_now_us: answer.source_now_us,
            doubt: answer.doubt.map(Json::new),
        }
    }
}
