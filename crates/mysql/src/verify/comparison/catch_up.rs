//! Waits for the target to reach a position of the source.

use std::time::Duration;

use peer_flow::error::FlowError;
use peer_replication::stream::TransactionSet;
use tokio::time::{Instant, timeout_at};

use crate::verify::comparison::args::GetApplied;

/// Time allowed for the target to reach the source's position.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(600);
/// Time after which a missing transaction is assumed to be a prepared, uncommitted XA transaction, counted from when all other
/// transactions were applied. The source task reports prepared transactions every second.
const PREPARED_AFTER: Duration = Duration::from_secs(3);

/// Waits until the target has applied every transaction in `executed`. A prepared XA transaction counts as executed, but is
/// applied only at its commit. If the job has caught up and the same transactions stay missing for `PREPARED_AFTER`, they are
/// assumed to be prepared. Their rows are not visible on the source either, so this function stops waiting for them.
pub async fn await_applied(applied_now: &GetApplied, executed: &TransactionSet) -> Result<(), FlowError> {
    let began = Instant::now();
    let mut missing = TransactionSet::default();
    let mut since = Instant::now();
    loop {
        let Some(mut changes) = applied_now() else {
            return Err(FlowError::Ended(
                "both sides were being compared, because the job no longer runs on this peer",
            ));
        };
        let applied = changes.borrow_and_update().clone();
        let executed = executed.comparable_with(&applied.executed).ok_or(FlowError::Ended(
            "both sides were being compared, because the source account cannot read the binary log position",
        ))?;
        let left = executed.subtract(&applied.executed);
        if left != missing {
            (missing, since) = (left, Instant::now());
        }
        if missing.is_empty() || applied.is_final || applied.is_caught_up && since.elapsed() >= PREPARED_AFTER {
            return Ok(());
        }
        if began.elapsed() >= APPLIED_TIMEOUT {
            return Err(FlowError::Silent { limit: APPLIED_TIMEOUT });
        }
        let limit = if applied.is_caught_up {
            since + PREPARED_AFTER
        } else {
            began + APPLIED_TIMEOUT
        };
        // The next round handles both a timeout and a sink that has ended.
        drop(timeout_at(limit, changes.changed()).await);
    }
}
