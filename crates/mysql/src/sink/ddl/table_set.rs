//! Applies a job's first start, or a change in its set of tables, to the target (docs/algorithms/copy.md#scope).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use peer_replication::diagnostic::Severity;
use peer_replication::ids::Seq;
use peer_replication::planner::{Notice, TableSetChange, plan};
use peer_replication::stream::{CopyPlan, Progress, ScopeChange};
use peer_schema::sql::name::TableName;
use tracing::info;

use crate::error::Error;
use crate::preflight;
use crate::schema::cascades;
use crate::sink::committed_progress::NextProgress;
use crate::sink::committer::Committer;
use crate::sink::ddl::pending_indexes::drop_plain_indexes;
use crate::sink::ddl::runner::PlanRunner;
use crate::sink::ownership::notices;
use crate::sink::tables::triggers;
use crate::sink::target_tables::{TargetTables, unknown_table};

/// Prepares the tables, then commits `first`, the job's first progress, with a copy row for each table of `copy`. `created` counts
/// the tables that exist so far.
pub(crate) async fn start(
    first: Progress,
    copy: &[CopyPlan],
    committer: &mut Committer,
    registry: &mut TargetTables,
    created: Arc<AtomicUsize>,
) -> Result<Seq, Error> {
    set_source(&first.source_uuid, committer).await?;
    let mut change = TableSetChange::start(first, copy).map_err(|plan| unknown_table(plan.table))?;
    let runner = prepare(&mut change, committer, registry, created).await?;
    let (mut progress, _) = change.finish();
    let tables = &progress.tables;
    // The source task has checked the keys without knowing which generated columns this target stores as ordinary ones.
    let unchecked = tables
        .iter()
        .filter(|table| table.has_unlogged_cascades() && !table.state.plain_columns.is_empty());
    if let Some(error) = cascades::unsupported(unchecked, tables, |_| true).pop() {
        return Err(error);
    }
    registry.register_all(committer.owner(), tables).await?;
    let names: Vec<TableName> = tables.iter().map(|table| table.name.clone()).collect();
    progress.seq = committer.committed().get().seq.next();
    let seq = committer.commit(&[], NextProgress::replace(progress), 0).await?;
    runner.close(committer).await?;
    drop_plain_indexes(&names, committer).await?;
    Ok(seq)
}

/// Prepares the tables, then commits the change, which is the last item of the current stream.
pub(crate) async fn update(
    scope: &ScopeChange,
    restarts: u64,
    committer: &mut Committer,
    registry: &mut TargetTables,
) -> Result<Seq, Error> {
    let settings = registry.settings(committer.owner());
    let mut change =
        TableSetChange::update(&settings, committer.committed().get().clone(), scope, restarts).map_err(Error::stopped)?;
    let names: Vec<TableName> = committer
        .committed()
        .get()
        .tables
        .iter()
        .map(|table| table.name.clone())
        .collect();
    let mut inside = Vec::new();
    if let Some(restart) = &scope.restart {
        set_source(&restart.source_uuid, committer).await?;
        let owner = committer.owner();
        inside.push(format!("DELETE FROM {}", owner.meta().job_rows("ddl_journal", owner.job())));
    }
    let mut runner = prepare(&mut change, committer, registry, Arc::default()).await?;
    inside.extend(settle_lost_rows(scope, committer).await?);
    let (mut progress, abandoned) = change.finish();
    let made = progress
        .copy
        .iter()
        .filter(|row| row.old_rows.is_none() && scope.affects(&row.table));
    let made: Vec<TableName> = made.map(|row| row.table.clone()).collect();
    progress.seq = progress.seq.next();
    let seq = committer.commit(&inside, NextProgress::replace(progress), 0).await?;
    runner
        .run(committer, |settings, _, facts| plan(settings, &abandoned, facts))
        .await?;
    runner.close(committer).await?;
    let (owner, session, progress) = committer.split().await?;
    registry
        .follow_scope(owner, session, (&names, &progress.get().tables), scope)
        .await?;
    registry.follow_progress(progress.get());
    drop_plain_indexes(&made, committer).await?;
    info!(
        copied = scope.copied.len(),
        leaving = scope.leaving.len(),
        "tables of the job changed"
    );
    Ok(seq)
}

/// Completes `change`, and returns the runner that holds its locks.
async fn prepare(
    change: &mut TableSetChange,
    committer: &mut Committer,
    registry: &TargetTables,
    created: Arc<AtomicUsize>,
) -> Result<PlanRunner, Error> {
    let names: Vec<TableName> = change
        .affected_tables()
        .iter()
        .map(|table| table.target_name().clone())
        .collect();
    for name in &names {
        registry.protected().check_writable(name).map_err(Error::unsuitable_because)?;
    }
    triggers::require_privilege(committer.owner(), &names).await?;
    let settings = registry.settings(committer.owner());
    let mut runner = PlanRunner::open(committer, settings).await?;
    runner.executor.created = Arc::clone(&created);
    while !change.is_complete() {
        committer.keep_alive()?;
        let prepared = runner
            .run(committer, |settings, _, facts| plan(settings, change, facts))
            .await?;
        change.advance(prepared);
        created.fetch_max(change.prepared_count(), Ordering::Relaxed);
    }
    Ok(runner)
}

/// Fails if the source is the target. Each table would then be its own target, and every change would loop.
async fn set_source(source_uuid: &str, committer: &mut Committer) -> Result<(), Error> {
    let (owner, session, _) = committer.split().await?;
    let finding = preflight::check_pair(source_uuid, owner.server_uuid());
    if finding.severity == Severity::Fail {
        return Err(Error::unsuitable_because(finding));
    }
    owner.set_source(source_uuid);
    session.session().set_origin(owner.origin().clone());
    Ok(())
}

/// Returns the statements that delete the notices of lost rows for the tables that the change copies or gives up.
async fn settle_lost_rows(change: &ScopeChange, committer: &mut Committer) -> Result<Vec<String>, Error> {
    let owner = committer.owner();
    let lost = notices::read(Notice::LostRows, &mut *owner.control().await?, owner.meta(), owner.job()).await?;
    let settled = lost.iter().filter(|name| change.affects(name));
    Ok(settled
        .map(|name| notices::delete_statement(Notice::LostRows, owner.meta(), owner.job(), name))
        .collect())
}
