//! How a task must react to an error.
//!
//! Every error enum of an effect layer implements `disposition()`, and supervision acts on that value alone.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Encode, Decode, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Disposition {
    /// A transient error, such as a lost connection, a deadlock or a lock wait timeout. The same peer retries after a delay.
    Retry,
    /// A server is down, offline, read-only or full. It is probed until it is back, which uses up no attempts.
    Unavailable,
    /// This peer cannot run the task but another peer might, so the task moves.
    Replace,
    /// An error that needs an operator, such as bad configuration, a missing binlog or an unsupported schema. No peer retries.
    Fatal,
    /// An owner with a newer epoch has acquired the fence, so the task stops quietly.
    Superseded,
}

impl Disposition {
    /// Whether the same request may succeed later on this peer, without a change to the job or its accounts.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Retry | Self::Unavailable)
    }

    /// Whether another peer should get its turn immediately.
    pub fn may_succeed_elsewhere(self) -> bool {
        matches!(self, Self::Replace | Self::Unavailable)
    }

    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
