//! `peer verify --repair apply`: resynchronizes the tables that differ, and compares them again (docs/algorithms/resync.md).

use std::sync::Arc;
use std::time::Duration;

use peer_flow::error::FlowError;
use peer_mysql::verify::comparison::VerifyArgs;
use peer_replication::ids::JobId;
use peer_replication::verify::{TableResult, Verdict, VerifyReport};
use peer_schema::sql::name::TableName;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableChange;
use crate::actors::verify::findings;
use crate::actors::verify::target::ComparedTarget;

const TABLE_GONE: FlowError = FlowError::Ended("the target was being repaired, because a table has left the job");

const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// Repairs the tables for which the report of `args` shows differences, and records the result there. A row counts as repaired only
/// if the second comparison no longer finds it.
pub(super) async fn run(peer: &PeerHandle, job: &JobId, target: &ComparedTarget, mut args: VerifyArgs) -> Result<(), FlowError> {
    let report = args.report.clone();
    let first = report.borrow().clone();
    let differs =
        |result: &TableResult| Verdict::of_table(result, &first.order) == Verdict::Different || result.failure.is_some();
    let wrong: Vec<usize> = (0..args.tables.len()).filter(|at| differs(&first.tables[*at])).collect();
    if wrong.is_empty() {
        return Ok(());
    }
    let names: Vec<TableName> = wrong.iter().map(|at| args.tables[*at].name.clone()).collect();
    let resync_version = resync(peer, job, names.clone()).await?;

    let (tables, _) = target.tables(job).await?;
    let current = |name: &TableName| tables.iter().find(|table| table.name == *name).cloned().map(Into::into);
    args.tables = names.iter().map(current).collect::<Option<_>>().ok_or(TABLE_GONE)?;
    args.is_copied_again = Arc::new(|_| Box::pin(async { Ok(false) }));
    let blank = |at: &usize| TableResult {
        extra_rows: first.tables[*at].extra_rows,
        ..TableResult::default()
    };
    args.report = watch::Sender::new(VerifyReport {
        tables: wrong.iter().map(blank).collect(),
        named_chars: 0,
        ..first.clone()
    });
    let second = args.report.subscribe();
    target.compare(job, args).await?;
    report.send_modify(|report| {
        report.resync_version = resync_version;
        for (at, after) in wrong.into_iter().zip(second.borrow().tables.iter().cloned()) {
            let result = &mut report.tables[at];
            result.differences = result.differences.max(after.differences);
            result.repaired = result.differences - after.differences;
            result.rows = after.rows;
            result.is_done = after.is_done;
            result.unsettled = after.unsettled;
            result.failure = after.failure;
            result.definition_differences = after.definition_differences;
        }
    });
    Ok(())
}

/// Requests a resynchronization of these tables, and waits until it has ended. Returns the job version of the request.
async fn resync(peer: &PeerHandle, job: &JobId, tables: Vec<TableName>) -> Result<u64, FlowError> {
    const REFUSED: FlowError = FlowError::Ended("the target was being repaired, because the job's definition cannot be changed");
    const STOPPED: FlowError = FlowError::Ended("the target was being repaired, because the job no longer runs on this peer");
    let requested = peer.jobs().change(&job.name, JobTableChange::Resync(tables)).await;
    requested.map_err(|_| REFUSED)?;
    loop {
        sleep(STATUS_INTERVAL).await;
        let spec = peer.record(&job.name).and_then(|record| record.job_spec()).ok_or(STOPPED)?;
        let scope = spec.scope();
        if findings::has_copied(peer, job, &scope).await.ok_or(STOPPED)? {
            return Ok(scope.resync_version());
        }
    }
}
