//! An operator's decision about the conflicts of one source transaction (`peer resolve`). It is a register of the job's record.

use serde::{Deserialize, Serialize};

use crate::apply::conflict::OnConflict;
use crate::stream::transaction_set::TransactionId;

/// A `peer resolve` request. Only the latest is stored, because a job pauses at one transaction at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolveRequest {
    /// Sequence number of this request within the job.
    pub number: u64,
    pub gtid: TransactionId,
    /// Replaces the job's `on_conflict` for that transaction.
    pub policy: OnConflict,
    pub author: String,
}
