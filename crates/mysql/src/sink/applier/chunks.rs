//! Applies the chunks of a copy and the steps of a resynchronization, and finishes the tables that they complete.

use peer_flow::byte_channel::SizedItem;
use peer_flow::sink::{ItemReceiver, ReceivedItem};
use peer_replication::stream::{Chunk, Item, ResyncStep, StepContent, TransactionSet};
use peer_schema::table::{SchemaId, SourceTable};
use tracing::info;

use crate::schema::inspect::TABLES_PER_BATCH;
use crate::sink::applier::comparer::Comparer;
use crate::sink::applier::pipeline::ApplyPipeline;
use crate::sink::rows::chunk_rows;
use crate::sink::start_over::StreamHalt;
use crate::sink::writer::Work;

/// For a chunk up to this size, a commit of its own would cost more than its rows (an estimate).
const SMALL_CHUNK_BYTES: u64 = 32 << 10;

/// Maximum size of the small chunks that are committed together.
const BATCH_BYTES_MAX: u64 = 256 << 10;

/// Submits a chunk for parallel execution. The chunk is applied serially instead if it completes a staging table or may not
/// run in parallel, for example because recent chunks failed.
pub(super) async fn apply(
    pipeline: &mut ApplyPipeline<'_>,
    chunk: Chunk,
    credit: u64,
    items: &mut ItemReceiver,
) -> Result<(), StreamHalt> {
    if !pipeline.queue().has_chunks() {
        pipeline.commit_all().await?;
    }
    pipeline.add_credit(credit);
    pipeline.refresh_policy().await?;
    let ends_staging = chunk.is_last && pipeline.target().committer().committed().table(chunk.table)?.state.is_staged;
    if !ends_staging && pipeline.may_submit_chunk() {
        let chunks = with_following_chunks(pipeline, chunk, items).await?;
        let work = Work::Chunks(chunks, pipeline.empty().take());
        return pipeline.submit_work(work).await;
    }
    pipeline.complete_all().await?;
    // Empty transactions are committed before the chunk; `CommitQueue::apply_serially` explains why.
    pipeline.commit_empty().await?;
    pipeline.target().apply_chunk(&chunk).await?;
    if ends_staging {
        swap_staged_tables(pipeline).await?;
    }
    pipeline.report_chunk(&chunk);
    pipeline.grant_credit();
    Ok(())
}

/// Returns the chunk together with the small chunks that are waiting behind it, if it is small itself.
async fn with_following_chunks(
    pipeline: &mut ApplyPipeline<'_>,
    first: Chunk,
    items: &mut ItemReceiver,
) -> Result<Vec<Chunk>, StreamHalt> {
    if !is_batchable(pipeline, &first) {
        return Ok(vec![first]);
    }
    // Further chunks arrive while the previous batch is committed. Waiting for a large chunk would idle the other connections.
    if pipeline.queue().weight() <= BATCH_BYTES_MAX {
        pipeline.complete_all().await?;
    }
    let mut bytes = chunk_rows::weight(&first);
    let mut chunks = vec![first];
    while chunks.len() < TABLES_PER_BATCH && bytes <= BATCH_BYTES_MAX - SMALL_CHUNK_BYTES {
        let next = items.try_recv_if(|next| matches!(&next.item, Item::Chunk(chunk) if is_batchable(pipeline, chunk)));
        let Some(ReceivedItem {
            item: Item::Chunk(chunk),
            credit,
        }) = next.map(SizedItem::into_item)
        else {
            break;
        };
        pipeline.add_credit(credit);
        bytes += chunk_rows::weight(&chunk);
        chunks.push(chunk);
    }
    Ok(chunks)
}

/// Only a table's last chunk qualifies, so that a batch has no table twice.
fn is_batchable(pipeline: &ApplyPipeline<'_>, chunk: &Chunk) -> bool {
    let table = pipeline.progress().tables.get(chunk.table.0 as usize);
    chunk.is_last && table.is_some_and(|table| !table.state.is_staged) && chunk_rows::weight(chunk) <= SMALL_CHUNK_BYTES
}

pub(super) async fn resync(
    pipeline: &mut ApplyPipeline<'_>,
    comparer: &mut Comparer,
    step: &ResyncStep,
) -> Result<(), StreamHalt> {
    if pipeline.target().conflict_state().stale().is_invalidated() {
        return Ok(());
    }
    pipeline.commit_empty().await?;
    if let Some(acknowledged) = &step.acknowledged {
        pipeline.follow_local_writes(acknowledged).await?;
        pipeline.target().resolver().require_known_local_writes(step.chunk.table)?;
        pipeline.read_local_writes().await?;
    }
    pipeline.target().table_manager().prepare_row_events().await?;
    if let Some(answer) = comparer.apply(step, pipeline.target()).await? {
        pipeline.report().answer(answer);
    }
    let written = match &step.content {
        StepContent::Rows { rows, .. } => rows.len() as u64,
        StepContent::Summary(_) | StepContent::Listing { .. } => 0,
    };
    pipeline.report_copy(step.chunk.table);
    pipeline.report_commit(&TransactionSet::default(), 0, written, None);
    Ok(())
}

pub(super) async fn reset(pipeline: &mut ApplyPipeline<'_>, id: SchemaId) -> Result<(), StreamHalt> {
    pipeline.commit_empty().await?;
    pipeline.target().conflict_state().stale().forget(id);
    let at = pipeline.target().committer().committed().copy_at(id)?;
    let was_compared = pipeline.progress().copy[at].is_compared();
    pipeline.target().restart_copy(id).await?;
    if !was_compared && pipeline.target().committer().committed().resyncing(id).is_some() {
        // The source task learns from the next subscription that it must send digests.
        pipeline.target().conflict_state().stale().invalidate();
    }
    pipeline.report_copy(id);
    pipeline.report_commit(&TransactionSet::default(), 0, 0, None);
    Ok(())
}

/// Replaces live tables with their completed staging tables. Nothing may be in flight.
pub(super) async fn swap_staged_tables(pipeline: &mut ApplyPipeline<'_>) -> Result<(), StreamHalt> {
    loop {
        let progress = pipeline.progress();
        let is_done = |table: &SourceTable| progress.copy.iter().any(|row| row.is_done && row.table == table.name);
        let Some(at) = progress
            .tables
            .iter()
            .position(|table| table.state.is_staged && is_done(table))
        else {
            return Ok(());
        };
        let table = progress.tables[at].target_name().clone();
        Box::pin(pipeline.target().end_staging(at)).await?;
        pipeline.refresh_tables(&[at]).await?;
        info!(%table, "the new copy has replaced the table");
    }
}

/// Commits a finished index build, or starts the build for the next table.
pub(super) async fn build_pending_indexes(pipeline: &mut ApplyPipeline<'_>) -> Result<(), StreamHalt> {
    pipeline.commit_all().await?;
    pipeline.target().close_spare_connections().await?;
    let indexed = pipeline.target().build_pending_indexes().await?;
    pipeline.report_indexed(indexed);
    Ok(())
}
