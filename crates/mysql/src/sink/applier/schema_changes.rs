//! Applies changes to the definitions of tables, and to the job's selection of tables. Nothing may be in flight.

use peer_flow::error::FlowError;
use peer_replication::ddl::takeover::ApprovalReason;
use peer_replication::ddl::{DdlAction, DdlOutcome};
use peer_replication::diagnostic::ErrorCode;
use peer_replication::ids::Seq;
use peer_replication::job::skip::ddl_without_effect;
use peer_replication::planner::{DdlMode, DdlRequest};
use peer_replication::redactable;
use peer_replication::scope::DetachedKey;
use peer_replication::stream::{CopyRow, Ddl, ListEdit, Resumption, ScopeChange, TransactionSet};
use peer_schema::table::SourceTable;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::error::Error;
use crate::sink::applier::pipeline::ApplyPipeline;
use crate::sink::start_over::{StreamHalt, WriteHalt};

/// Runs a schema change, commits it, and lets the source continue.
pub(super) async fn change_schema(
    pipeline: &mut ApplyPipeline<'_>,
    ddl: &Ddl,
    stop: &CancellationToken,
) -> Result<(), StreamHalt> {
    pipeline.commit_empty().await?;
    pipeline.target().table_manager().reread_secret().await?;
    build_indexes(pipeline, &|row| ddl.needs_indexes(row)).await?;
    if !finish_rebuild(pipeline, ddl, stop).await? {
        return Ok(());
    }
    // Read the policy from this stream's job definition, which may have changed since the target was acquired.
    let sink = pipeline
        .job()
        .spec
        .require_mysql("on_ddl")
        .map_err(Error::unsuitable_because)?;
    let action = if ddl.is_preparatory() {
        DdlAction::Apply
    } else {
        sink.on_ddl.action(ddl.kind)
    };
    let (seq, tables) = match action {
        _ if pipeline.target().is_looped_back(&ddl.origin) => run_schema_change(pipeline, ddl, DdlMode::Returning, None).await?,
        _ if pipeline.target().committer().committed().is_skipped(&ddl.gtid) => skip_schema_change(pipeline, ddl).await?,
        DdlAction::Skip => run_schema_change(pipeline, ddl, DdlMode::Skip, None).await?,
        DdlAction::Apply => run_schema_change(pipeline, ddl, DdlMode::Apply, None).await?,
        DdlAction::Pause => run_schema_change(pipeline, ddl, DdlMode::Apply, Some(ApprovalReason::Policy)).await?,
    };
    info!(gtid = %ddl.gtid, seq = seq.0, "schema changed");
    pipeline.target().online_changes().remove_stale().await?;
    pipeline.target().clear_tables(stop).await?;
    pipeline.target().conflict_state().forget_tables();
    pipeline
        .refresh_tables(&tables.changed().map(|(at, _)| at).collect::<Vec<_>>())
        .await?;
    pipeline.meter().set_activity(None);
    pipeline.meter().schema_changed(ddl);
    pipeline.report_scope();
    let mut added = TransactionSet::default();
    if pipeline.progress().executed.contains(&ddl.gtid) {
        added.add(&ddl.gtid);
    }
    pipeline.meter().started(&added, &pipeline.progress().copy);
    let position = pipeline.progress().position.clone();
    pipeline.report_commit(&added, usize::from(!ddl.has_rows()), 0, Some(&position));
    if !stop.is_cancelled() {
        pipeline.report().resume(Resumption::new(pipeline.progress(), tables));
    }
    Ok(())
}

/// Starts the resynchronization of the tables that have a `DetachedKey`. The stream must end afterwards.
pub(super) async fn resync_detached_children(pipeline: &mut ApplyPipeline<'_>) -> Result<(), StreamHalt> {
    pipeline.commit_all().await?;
    pipeline.commit_empty().await?;
    let keys = DetachedKey::all(&pipeline.progress().tables);
    let children: Vec<_> = keys.iter().map(|key| key.child.clone()).collect();
    let edit = DdlOutcome::of_resync(pipeline.progress(), &children);
    let changed: Vec<usize> = edit.tables.changed().map(|(at, _)| at).collect();
    let committer = pipeline.target().committer();
    let mut next = committer.committed().next();
    next.edit = Some(Box::new(edit));
    committer.commit(&[], next, 0).await?;
    for table in &children {
        info!(%table, "resynchronizing a table whose foreign key refers to the old table of an online schema change");
    }
    pipeline.refresh_tables(&changed).await?;
    pipeline
        .meter()
        .started(&TransactionSet::default(), &pipeline.progress().copy);
    pipeline.report_commit(&TransactionSet::default(), 0, 0, None);
    Ok(())
}

/// Does one step of the work for the online schema changes that are running on the source.
pub(super) async fn advance_online_changes(pipeline: &mut ApplyPipeline<'_>) -> Result<(), StreamHalt> {
    pipeline.commit_all().await?;
    let request = request(pipeline, DdlMode::Apply, None);
    let event_count = pipeline.job().event_count;
    pipeline.target().online_changes().advance(request, event_count).await?;
    maintain_if_due(pipeline).await
}

/// Copies the remaining rows into the rebuilt table that `ddl` swaps in, if there is one. Returns false if `stop` interrupts that.
async fn finish_rebuild(pipeline: &mut ApplyPipeline<'_>, ddl: &Ddl, stop: &CancellationToken) -> Result<bool, StreamHalt> {
    pipeline.target().online_changes().remove_unfit_for(ddl).await?;
    if pipeline.target().online_changes().is_unready_for(ddl) {
        pipeline
            .meter()
            .set_activity(Some("finishing the rebuild for an online schema change".into()));
    }
    while pipeline.target().online_changes().is_unready_for(ddl) {
        if stop.is_cancelled() {
            pipeline.meter().set_activity(None);
            return Ok(false);
        }
        pipeline.target().online_changes().fill_for(ddl).await?;
        maintain_if_due(pipeline).await?;
    }
    Ok(true)
}

async fn maintain_if_due(pipeline: &mut ApplyPipeline<'_>) -> Result<(), StreamHalt> {
    if pipeline.maintenance().is_due() {
        pipeline.maintain(true).await?;
    }
    Ok(())
}

/// Commits a change to the set of replicated tables. The stream ends after this item.
pub(super) async fn change_scope(pipeline: &mut ApplyPipeline<'_>, change: &ScopeChange) -> Result<(), StreamHalt> {
    pipeline.commit_empty().await?;
    pipeline.target().table_manager().reread_secret().await?;
    // Tables that leave the job get their deferred indexes now, because nothing would build them later. A table that is
    // copied again gets its indexes after the new copy, unless the index build is already due. The stale rows of an abandoned
    // table may violate its unique keys.
    let is_needed = |row: &CopyRow| {
        change.leaving.contains(&row.table) && !change.abandons(&row.table) || row.is_done && change.affects(&row.table)
    };
    build_indexes(pipeline, &is_needed).await?;
    pipeline.meter().set_activity(Some("preparing the tables".into()));
    let restarts = pipeline.job().restarts;
    pipeline.target().change_scope(change, restarts).await?;
    pipeline.meter().set_activity(None);
    pipeline
        .meter()
        .started(&TransactionSet::default(), &pipeline.progress().copy);
    pipeline.report_scope();
    pipeline.report_commit(&TransactionSet::default(), 0, 0, None);
    Ok(())
}

/// Waits until all indexes have been built for the tables that `is_needed` selects.
async fn build_indexes(
    pipeline: &mut ApplyPipeline<'_>,
    is_needed: &(dyn Fn(&CopyRow) -> bool + Sync),
) -> Result<(), StreamHalt> {
    while let Some(mut build) = pipeline.target().build_before(is_needed).await? {
        pipeline.with_heartbeats(build.ended()).await?;
        let indexed = build.commit(pipeline.target().committer()).await?;
        pipeline.report_indexed(indexed);
    }
    Ok(())
}

/// Skips a schema change at an operator's request. If later rows could not be applied without it, the job pauses instead.
async fn skip_schema_change(pipeline: &mut ApplyPipeline<'_>, ddl: &Ddl) -> Result<(Seq, ListEdit<SourceTable>), StreamHalt> {
    let reason = match ddl_without_effect(ddl, &pipeline.progress().tables) {
        Ok(left) => {
            info!(gtid = %ddl.gtid, "a schema change was skipped");
            return run_schema_change(pipeline, &left, DdlMode::Skip, None).await;
        }
        Err(reason) => reason,
    };
    let refused = |reason| Error::NotSkippable {
        gtid: ddl.gtid.to_string(),
        statement: ddl.excerpt(),
        reason,
    };
    let outcome = run_schema_change(pipeline, ddl, DdlMode::Apply, Some(ApprovalReason::Skip)).await;
    match outcome
        .as_ref()
        .err()
        .and_then(WriteHalt::error)
        .and_then(FlowError::database_error)
    {
        Some(error @ Error::Refused(_)) if error.code() == ErrorCode::DdlPaused => Err(refused(reason.into()).into()),
        Some(Error::DdlFailed { reason: answer, .. }) => {
            Err(refused(redactable!("{reason}, and the target returned {}", answer)).into())
        }
        _ => outcome,
    }
}

fn request(pipeline: &mut ApplyPipeline<'_>, mode: DdlMode, approval: Option<ApprovalReason>) -> DdlRequest {
    DdlRequest {
        mode,
        approval,
        restarts: pipeline.job().restarts,
        is_paired: pipeline.target().conflict_state().is_paired(),
        wanted: pipeline.job().spec.scope().selector(),
        counted_rows: None,
    }
}

async fn run_schema_change(
    pipeline: &mut ApplyPipeline<'_>,
    ddl: &Ddl,
    mode: DdlMode,
    approval: Option<ApprovalReason>,
) -> Result<(Seq, ListEdit<SourceTable>), StreamHalt> {
    pipeline.meter().start_statement(ddl.headline());
    let request = DdlRequest {
        counted_rows: pipeline.target().online_changes().prepare_for(ddl).await?,
        ..request(pipeline, mode, approval)
    };
    Ok(Box::pin(pipeline.target().change_schema(ddl, &request)).await?)
}
