//! Reads how far a target has followed a job, which decides whether it can take over.

use peer_replication::cutover::StandbyState;
use peer_replication::ddl::takeover::Attempt;
use peer_replication::ids::JobId;
use peer_replication::topology::Purpose;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::journal;
use crate::sink::ownership::{Meta, fence_row, inherited_rows, progress_store};
use crate::topology;

/// Returns the job's position as text, and the rest of its state; `None` unless the job has begun on this server.
pub(super) async fn read(session: &mut Session, meta: &Meta, job: &JobId) -> Result<Option<(String, StandbyState)>, Error> {
    if !meta.exists(session).await? {
        return Ok(None);
    }
    let sql = format!(
        "SELECT gtid_set, source_commit_us, @@GLOBAL.event_scheduler = 'ON', @@GLOBAL.log_bin AND @@GLOBAL.binlog_format = 'ROW' \
         FROM {} AND commit_seq > 0",
        meta.job_rows("progress", job)
    );
    let progress = session.first::<(String, u64, bool, bool)>(sql).await?;
    let Some(((position, commit_us, runs_events, logs_rows), fence)) = progress.zip(fence_row::read(session, meta, job).await?)
    else {
        return Ok(None);
    };
    let copy = progress_store::read_copy(session, meta, job).await?;
    let intent = journal::pending(session, meta, job).await?;
    let server = topology::probe(session, &Purpose::write(&job.name, meta.schema())).await?;
    let state = StandbyState {
        instance: fence.instance,
        commit_us,
        incomplete: copy.into_iter().filter(|row| !row.is_done).map(|row| row.table).collect(),
        unfinished_change: intent
            .filter(|intent| !matches!(intent.attempt, Attempt::Asked { .. } | Attempt::Refused { .. }))
            .map(|intent| intent.gtid),
        runs_events,
        logs_rows,
        scope: progress_store::read_json(session, meta, job, "scope").await?,
        has_inherited_rows: server.has_inherited(&job.name) || inherited_rows::read(session, meta, &job.name).await?.is_some(),
    };
    Ok(Some((position, state)))
}
