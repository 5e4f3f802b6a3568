//! Changes a target table when its copy begins, begins again, or ends. Nothing may be in flight.

use peer_replication::ids::Seq;
use peer_replication::planner::{Clearing, CopyRestart, StagingEnd, StagingStart, plan};
use peer_replication::stream::{CopyRow, ExistingRowsAction, ProgressEdit};
use peer_schema::table::{SchemaId, SourceTable};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::error::Error;
use crate::sink::committed_progress::NextProgress;
use crate::sink::committer::Committer;
use crate::sink::ddl::pending_indexes::drop_plain_indexes;
use crate::sink::ddl::runner::PlanRunner;
use crate::sink::tables::{facts, triggers};
use crate::sink::target_tables::TargetTables;

/// Prepares tables for their copy by emptying them, recreating them or creating their staging tables. If `stop` interrupts this, the
/// job's progress still records the remaining work.
pub(crate) async fn clear_tables(
    committer: &mut Committer,
    registry: &mut TargetTables,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let rows = committer.committed().get().copy.iter().enumerate();
    let due: Vec<(usize, CopyRow)> = rows
        .filter(|(_, row)| row.old_rows.needs_clearing())
        .map(|(index, row)| (index, row.clone()))
        .collect();
    if due.is_empty() {
        return Ok(());
    }
    let settings = registry.settings(committer.owner());
    let mut runner = PlanRunner::open(committer, settings).await?;
    runner.executor.stop = stop.clone();
    let mut changed = Vec::new();
    let mut remade = Vec::new();
    for (index, row) in due {
        let (position, table) = committer.committed().named(&row.table)?;
        let table = table.clone();
        let clearing = Clearing::new(&committer.committed().get().tables, &table, &row);
        let cleared = runner
            .run(committer, |settings, _, facts| plan(settings, &clearing, facts))
            .await?;
        if stop.is_cancelled() {
            break;
        }
        let table = runner
            .run(committer, |settings, _, facts| plan(settings, &StagingStart(&table), facts))
            .await?;
        let mut next = with_table(committer, position, table);
        next.copied.push((index, cleared));
        committer.commit(&[], next, 0).await?;
        info!(table = %row.table, how = ?row.old_rows, "the target table is ready for the copy");
        changed.push(position);
        if row.old_rows == ExistingRowsAction::Dropped {
            remade.push(row.table);
        }
    }
    runner.close(committer).await?;
    let (owner, session, progress) = committer.split().await?;
    registry.refresh(owner, session, &progress.get().tables, &changed).await?;
    registry.follow_progress(progress.get());
    drop_plain_indexes(&remade, committer).await
}

/// Resets a table's copy row, so that its copy restarts.
pub(crate) async fn restart(id: SchemaId, committer: &mut Committer, registry: &TargetTables) -> Result<Seq, Error> {
    let (owner, progress) = committer.owner_and_progress();
    let index = progress.copy_at(id)?;
    let event = CopyRestart {
        tables: &progress.get().tables,
        table: progress.table(id)?,
        row: &progress.get().copy[index],
    };
    let restarted = facts::consult(&mut *owner.control().await?, owner.meta(), &registry.settings(owner), &event).await?;
    let mut next = progress.next();
    next.copied.push((index, restarted.row));
    match restarted.emptied {
        Some(table) => committer.commit_deleting(&table, "TRUE", next).await,
        None => committer.commit(&[], next, 0).await,
    }
}

/// Replaces the table at this position with its complete staging table.
pub(crate) async fn end_staging(position: usize, committer: &mut Committer, registry: &TargetTables) -> Result<(), Error> {
    let staged = committer.committed().get().tables[position].clone();
    triggers::check(committer.owner(), &[staged.target_name().clone()], registry.drops_triggers()).await?;
    let settings = registry.settings(committer.owner());
    let mut runner = PlanRunner::open(committer, settings).await?;
    let table = runner
        .run(committer, |settings, _, facts| plan(settings, &StagingEnd(&staged), facts))
        .await?;
    let next = with_table(committer, position, table);
    committer.commit(&[], next, 0).await?;
    runner.close(committer).await
}

/// Returns the next progress, with `table` at this position.
fn with_table(committer: &Committer, position: usize, table: SourceTable) -> NextProgress {
    let progress = committer.committed().get();
    let mut next = committer.committed().next();
    if progress.tables[position] != table {
        let mut edit = ProgressEdit::new(progress);
        edit.tables.set(&progress.tables, Some(position), table);
        next.edit = Some(Box::new(edit));
    }
    next
}
