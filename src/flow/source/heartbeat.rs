//! The heartbeat by which the sink measures its lag: the newest answer of the source, which overtakes everything that waits to be sent.
//!
//! Fed by `mysql::stages::source_watch` and the merge stage; feeds `flow::source::sender`.

use tokio::sync::watch;

use crate::core::redactable::Redactable;
use crate::core::stream::gtid_set::GtidSet;
use crate::wire::json::Json;
use crate::wire::message::SourceToSink;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceHeartbeat {
    pub executed: GtidSet,
    /// Its clock, microseconds since the epoch.
    pub source_now_us: u64,
    /// Why this answer may not be that of the job's endpoint; `None` if it is.
    pub doubt: Option<Redactable>,
}

/// The sender's end of the heartbeat.
#[derive(Clone, Debug)]
pub struct LatestHeartbeat {
    answers: watch::Receiver<SourceHeartbeat>,
    prepared: watch::Receiver<GtidSet>,
}

impl LatestHeartbeat {
    /// Creates heartbeats from the source's `answers`. Transactions that are `prepared` are left out: their rows are not visible
    /// on the source yet, so the target does not lack them.
    pub const fn new(answers: watch::Receiver<SourceHeartbeat>, prepared: watch::Receiver<GtidSet>) -> Self {
        Self { answers, prepared }
    }

    /// Returns the next heartbeat; only the newest counts. If the source is no longer polled this waits for ever, and the reason
    /// arrives through the item channel. Cancel-safe.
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
