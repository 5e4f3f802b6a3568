//! Receives the parts of one source transaction. One that is too large for a group is written as its parts arrive.

use std::sync::Arc;

use peer_flow::error::FlowError;
use peer_flow::sink::{ItemReceiver, ReceivedItem};
use peer_replication::apply::ChangeTally;
use peer_replication::job::LargeTransaction;
use peer_replication::stream::{Item, TxnPart};
use peer_schema::table::SchemaId;
use tokio_util::sync::CancellationToken;

use crate::sink::applier::pipeline::ApplyPipeline;
use crate::sink::start_over::StreamHalt;

/// Adds a transaction to the group. If the stream ends before the transaction's last part, the whole transaction is
/// discarded.
///
/// Returns the table whose reset has interrupted the transaction, if any. The next stream sends that transaction again.
pub(super) async fn apply(
    pipeline: &mut ApplyPipeline<'_>,
    first: TxnPart,
    credit: u64,
    items: &mut ItemReceiver,
    stop: &CancellationToken,
) -> Result<Option<SchemaId>, StreamHalt> {
    let mut transaction = IncomingTransaction {
        pipeline,
        items,
        stop,
        due_reset: None,
    };
    transaction.receive(first, credit).await?;
    Ok(transaction.due_reset)
}

struct IncomingTransaction<'p, 'a> {
    pipeline: &'p mut ApplyPipeline<'a>,
    items: &'p mut ItemReceiver,
    stop: &'p CancellationToken,
    due_reset: Option<SchemaId>,
}

impl IncomingTransaction<'_, '_> {
    async fn receive(&mut self, first: TxnPart, credit: u64) -> Result<(), StreamHalt> {
        let limits = self.pipeline.job().limits.group_limits();
        self.pipeline.grouper().set_limits(limits);
        self.pipeline.refresh_policy().await?;
        if let Some(acknowledged) = &first.acknowledged {
            Box::pin(self.pipeline.follow_local_writes(acknowledged)).await?;
        }
        let is_whole = first.is_first && first.is_last;
        if self.pipeline.queue().has_chunks() {
            if is_whole && first.changes.is_empty() {
                // This empty transaction is committed together with the next chunk, as if the transaction had arrived before all
                // chunks in flight.
                self.pipeline.add_credit(credit);
                self.push(first)?;
                let group = self.pipeline.grouper().take();
                self.pipeline.defer_empty(group);
                return Ok(());
            }
            self.pipeline.complete_all().await?;
        }
        self.pipeline.split_group_before(&first).await?;
        if !is_whole {
            // Commit the work in flight first. This transaction may turn out to be large, and that work would not be polled while
            // the parts arrive.
            self.pipeline.commit_all().await?;
        }
        self.pipeline.add_credit(credit);
        self.push(first)?;
        while self.pipeline.grouper().is_inside_transaction() {
            if self.pipeline.grouper().is_full() {
                return Box::pin(self.large_transaction()).await;
            }
            let Some(part) = self.next_part().await? else {
                self.pipeline.grouper().abandon();
                return Ok(());
            };
            self.push(part)?;
        }
        Ok(())
    }

    fn push(&mut self, mut part: TxnPart) -> Result<(), StreamHalt> {
        if part.is_first == self.pipeline.grouper().is_inside_transaction() {
            let found = format!("part of {} (first: {})", part.gtid, part.is_first);
            return Err(FlowError::out_of_order(found, "consecutive parts of one transaction").into());
        }
        if self.pipeline.target().committer().committed().is_skipped(&part.gtid) {
            // The skipped transaction still becomes part of progress, and its skip is recorded.
            part.changes.clear();
        }
        self.pipeline.target().record_received(&part.changes);
        Ok(self.pipeline.grouper().push(part)?)
    }

    /// Returns the next part of the current transaction; `None` if the stream ends, is stopped or resets a table first.
    async fn next_part(&mut self) -> Result<Option<TxnPart>, StreamHalt> {
        // Return flow-control credit early, which is safe because the group has its own size limit. Otherwise incompressible rows
        // could exhaust the flow-control window before they fill a group, and the next part would never arrive.
        self.pipeline.grant_credit();
        loop {
            let received = tokio::select! {
                biased;
                () = self.stop.cancelled() => return Ok(None),
                received = self.items.recv() => received,
                () = self.pipeline.maintenance().due() => {
                    self.pipeline.maintain(false).await?;
                    continue;
                }
            };
            let Some(received) = received else { return Ok(None) };
            let ReceivedItem { item, credit } = received.into_item();
            self.pipeline.add_credit(credit);
            return match item {
                Item::Txn(part) => Ok(Some(part)),
                Item::Reset { table } => {
                    self.due_reset = Some(table);
                    Ok(None)
                }
                other => Err(FlowError::out_of_order(other.kind(), "the next part of a transaction").into()),
            };
        }
    }

    /// Applies the current transaction part by part, in a single target transaction.
    async fn large_transaction(&mut self) -> Result<(), StreamHalt> {
        Box::pin(self.pipeline.read_local_writes()).await?;
        self.pipeline.target().large().begin().await?;
        let meter = self.pipeline.meter();
        let mut rows = 0;
        let mut bytes = 0;
        let mut earlier_parts = ChangeTally::default();
        loop {
            if self.pipeline.grouper().is_part_full() && self.pipeline.grouper().is_inside_transaction() {
                let part = self.pipeline.grouper().take();
                rows += part.changes;
                bytes += part.bytes;
                earlier_parts.add(&part.tally);
                let gtid = part.parts.last().map(|part| part.gtid.to_string());
                meter.written(&part, self.pipeline.grouper().tables());
                self.pipeline.target().large().submit(Arc::new(part)).await?;
                meter.set_large_transaction(gtid.map(|gtid| LargeTransaction { gtid, rows, bytes }));
                self.pipeline.grant_credit();
            }
            if !self.pipeline.grouper().is_inside_transaction() {
                let mut last = self.pipeline.grouper().take();
                self.pipeline.empty().join(&mut last);
                rows += last.changes;
                let last = Arc::new(last);
                self.pipeline.target().large().commit(Arc::clone(&last)).await?;
                meter.set_large_transaction(None);
                self.pipeline.count_changes(&earlier_parts);
                self.pipeline.report_last_part(&last, rows);
                self.pipeline.grant_credit();
                return Ok(());
            }
            let Some(part) = self.next_part().await? else {
                meter.set_large_transaction(None);
                self.pipeline.grouper().abandon();
                return Ok(self.pipeline.target().large().abort().await?);
            };
            self.push(part)?;
            if self.pipeline.maintenance().is_due() {
                self.pipeline.maintain(false).await?;
            }
        }
    }
}
